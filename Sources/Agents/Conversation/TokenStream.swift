import OrchestraCore
import OrchestraGrains
import OrchestraModels
import Synchronization

/// Buffers a model's response for subscribers while the model generates it and its tools run.
///
/// The buffer exists only in memory, and a model request never waits for it.
struct TokenStream: BufferingGrain, BuiltInGrain, Codable {
    static let type: GrainType = "conversation-speech"
    static let access = AccessPolicy<Self>([.query(Read.self, if: { try $0.authorizeRead($1) })])

    var chunk: Chunk?
    /// The requester ids of the users for whom the buffered response is generated.
    var readers: Set<String> = []

    /// The streamed text of one model response, or a part of that text.
    struct Chunk: Codable, Sendable {
        /// The index that the response will have in the transcript.
        var entryIndex: Int
        /// Identifies the attempt. A later attempt, for example after a worker crash, has a greater value.
        var attempt: Int64
        var text: String
        var reasoning = ""
        /// The tool calls of the response. They are set only when the response is complete.
        var calls: [ToolCall]?
        /// The run of the conversation. A deleted conversation's response can remain when its id is used again.
        var run = ""
    }

    /// A position in a response: the number of bytes of text and of reasoning that precede it.
    struct Position: Codable, Sendable, Equatable {
        var text = 0
        var reasoning = 0
    }

    /// Appends text to the response.
    ///
    /// The reply is the end of the buffer, which is before the end of the sent text if the grain lost its state. The
    /// reply is `nil` if a later attempt has started.
    struct Append: GrainCommand {
        typealias Reply = Position?
        /// The new text. If it has tool calls, the response is complete and the chunk contains all of it.
        var chunk: Chunk
        var start = Position()
    }

    /// Frees the text of an attempt whose response is complete. Subscribers receive the rest from the transcript.
    struct Release: GrainCommand {
        typealias Reply = Bool
        var attempt: Int64
    }

    /// Returns the buffered response. If it belongs to the given attempt, the part before `start` is omitted.
    struct Read: GrainQuery {
        typealias Reply = Chunk?
        var attempt: Int64
        var start: Position
    }

    var bufferSize: Int { chunk?.contentSize ?? 0 }

    static let handlers = Handlers<Self> {
        Command(Append.self) { stream, command, turn in
            // Order responses by run and transcript index first, because attempt ids depend on the workers' clocks.
            let new = command.chunk
            if let other = stream.chunk,
                (other.run, other.entryIndex, other.attempt) > (new.run, new.entryIndex, new.attempt)
            {
                return nil
            }
            if stream.chunk?.attempt != new.attempt {
                stream.readers = turn.caller.requesters
                stream.chunk = Chunk(entryIndex: new.entryIndex, attempt: new.attempt, text: "", run: new.run)
            }
            if new.calls != nil {
                stream.chunk = new
            } else if stream.chunk?.end == command.start {
                stream.chunk?.append(new)
            }
            return stream.chunk?.end
        }
        Command(Release.self) { stream, command, _ in
            guard stream.chunk?.attempt == command.attempt else { return false }
            stream.chunk?.text = ""
            stream.chunk?.reasoning = ""
            return true
        }
        Query(Read.self) { stream, query, _ in
            stream.chunk?.attempt == query.attempt ? stream.chunk?.suffix(from: query.start) : stream.chunk
        }
    }

    /// Lets a user read a response that is generated for them, or every response if they may read all workflows.
    private func authorizeRead(_ request: AccessRequest) throws(OrchestraError) {
        if chunk == nil || request.caller.requesterID.map(readers.contains) == true { return }
        try request.require(anyOf: .tenantReaders)
    }
}

extension TokenStream.Chunk {
    var end: TokenStream.Position { TokenStream.Position(text: text.utf8.count, reasoning: reasoning.utf8.count) }
    var isEmpty: Bool { text.isEmpty && reasoning.isEmpty && calls == nil }

    /// The approximate memory of the chunk, in bytes.
    var contentSize: Int {
        let callSizes = (calls ?? []).map {
            MemoryLayout<ToolCall>.stride + $0.id.utf8.count + $0.name.utf8.count + $0.arguments.utf8.count
        }
        return callSizes.reduce(MemoryLayout<Self>.stride + text.utf8.count + reasoning.utf8.count, +)
    }

    mutating func append(_ next: TokenStream.Chunk) {
        text += next.text
        reasoning += next.reasoning
        calls = next.calls
    }

    func suffix(from start: TokenStream.Position) -> TokenStream.Chunk {
        var rest = self
        rest.text = String(decoding: text.utf8.dropFirst(start.text), as: UTF8.self)
        rest.reasoning = String(decoding: reasoning.utf8.dropFirst(start.reasoning), as: UTF8.self)
        return rest
    }
}

/// Publishes a model's output to a ``TokenStream``. Text that arrives during a send is batched into the next send.
final class TokenPublisher: Sendable {
    private let stream: GrainReference<TokenStream>
    /// Everything that the model has generated so far.
    private let output: Mutex<TokenStream.Chunk>
    private let wakeUps = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

    init(_ stream: GrainReference<TokenStream>, entryIndex: Int, run: String) {
        self.stream = stream
        let attempt = Timestamp.now.millisecondsSinceEpoch << 10 + Int64.random(in: 0..<1_024)
        output = Mutex(TokenStream.Chunk(entryIndex: entryIndex, attempt: attempt, text: "", run: run))
    }

    func append(_ chunk: ResponseChunk) {
        output.withLock { output in
            switch chunk {
            case .text(let piece): output.text += piece
            case .reasoning(let piece): output.reasoning += piece
            }
        }
        wakeUps.continuation.yield()
    }

    /// Publishes the complete response, including its tool calls.
    func end(with message: ChatMessage) async {
        var chunk = output.withLock { $0 }
        chunk.text = message.content
        chunk.reasoning = message.reasoning
        chunk.calls = message.toolCalls
        // If this fails, subscribers receive the response from the transcript.
        _ = try? await stream.send(TokenStream.Append(chunk: chunk), timeout: .milliseconds(500))
    }

    /// Frees the published text, which the silo would otherwise keep until the grain has been idle for minutes.
    func release() async {
        let attempt = output.withLock { $0.attempt }
        _ = try? await stream.send(TokenStream.Release(attempt: attempt), timeout: .milliseconds(500))
    }

    /// Publishes text until the task is cancelled. Subscribers receive any remaining text from the transcript.
    func run() async {
        var sent = TokenStream.Position()
        for await _ in wakeUps.stream {
            let (rest, end) = output.withLock { ($0.suffix(from: sent), $0.end) }
            guard !rest.isEmpty else { continue }
            do throws(OrchestraError) {
                guard
                    let known = try await stream.send(
                        TokenStream.Append(chunk: rest, start: sent), timeout: .seconds(2))
                else { return }
                if known != end { wakeUps.continuation.yield() }
                sent = known
            } catch {
                // The grain's silo is unavailable. Send all of the text again with the next chunk.
                sent = TokenStream.Position()
            }
        }
    }
}
