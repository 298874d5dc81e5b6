import OrchestraCore
import OrchestraHTTPClient
import Synchronization

/// Sends one HTTP request to a model server and decodes the response, within the first-token and idle timeouts.
final class ResponseReader: Sendable {
    typealias Receiver = @Sendable (ResponseChunk) async throws -> Void

    /// The maximum size of a response or of the text of a stream, in bytes.
    private static let maximumSize = 16 << 20
    /// The maximum size of a stream, in bytes. Each token arrives in an envelope of several hundred bytes.
    private static let maximumStreamSize = 128 << 20
    /// The number of bytes that can arrive while the reader waits for memory. No budget counts them.
    private static let bufferSize = 16 << 10

    private struct Progress {
        /// The instant at which the current wait times out, or `nil` if no timeout is running.
        var deadline: ContinuousClock.Instant?
        var hasToken = false
        var hasDelivered = false
    }

    private let profile: ProviderProfile
    private let provider: String
    private let receive: Receiver?
    private let progress = Mutex(Progress())

    /// Creates a reader for one attempt. Pass `nil` as `receive` if the request is not streamed.
    init(profile: ProviderProfile, provider: String, receive: Receiver?) {
        self.profile = profile
        self.provider = provider
        self.receive = receive
    }

    /// Whether the receiver has been given a chunk. The request can then no longer be retried without its knowledge.
    var hasDelivered: Bool { progress.withLock { $0.hasDelivered } }

    /// Sends the request.
    ///
    /// - Throws: ``ServerError``, `HTTPError`, ``ModelError``, or an error of the receiver.
    func read(_ request: HTTPRequest, _ http: HTTPClient) async throws -> DecodedResponse {
        // A response that is not streamed starts only when it is complete, so only the total timeout applies until
        // then.
        if receive != nil { progress.withLock { $0.deadline = .now + profile.firstTokenTimeout } }
        return try await withThrowingTaskGroup(of: DecodedResponse.self) { group in
            defer { group.cancelAll() }
            group.addTask { try await self.decode(http.stream(request, bufferSize: ResponseReader.bufferSize)) }
            group.addTask { throw try await self.timeout() }
            guard let response = try await group.next() else { throw CancellationError() }
            return response
        }
    }

    /// Sends a request whose response is one JSON document, within the request's own timeout.
    ///
    /// - Throws: ``ServerError``, `HTTPError` or ``ModelError``.
    static func document(of request: HTTPRequest, _ http: HTTPClient) async throws -> JSONValue {
        let response = try await http.send(request)
        guard response.status == 200 else { throw ServerError(response.head, body: response.body) }
        return try parse(response.body, name: "The response")
    }

    /// Waits until a timeout expires, and returns its error.
    private func timeout() async throws -> ModelError {
        while true {
            let (deadline, hasToken) = progress.withLock { ($0.deadline, $0.hasToken) }
            if let deadline, deadline <= .now {
                let (limit, event, setting) =
                    hasToken
                    ? (profile.idleTimeout, "further output", "idle")
                    : (profile.firstTokenTimeout, "first token", "first")
                return ModelError(
                    .timedOut, "The model sent no \(event) within \(limit).",
                    nextStep: "Raise model.NAME.timeout.\(setting) if the model needs more time.", isRetriable: true)
            }
            // A token resets the deadline to the idle timeout, which can make it earlier, so check at least that often.
            let nextCheck = ContinuousClock.now + profile.idleTimeout
            try await Task.sleep(until: min(deadline ?? nextCheck, nextCheck))
        }
    }

    private func noteToken() {
        progress.withLock {
            $0.deadline = .now + profile.idleTimeout
            $0.hasToken = true
        }
    }

    private func decode(_ response: HTTPStream) async throws -> DecodedResponse {
        guard response.head.status == 200 else {
            throw ServerError(response.head, body: try await bytes(of: response.body, upTo: ResponseMemory.allowance))
        }
        var format = profile.api.format.init(provider: provider)
        let type = response.head.header("content-type")?.lowercased() ?? ""
        // Some servers ignore whether the request asks for a stream.
        guard type.hasPrefix("text/event-stream") || receive != nil && !type.hasPrefix("application/json") else {
            let body = try await bytes(of: response.body, upTo: ResponseReader.maximumSize)
            guard body.count <= ResponseReader.maximumSize else { throw ResponseReader.tooLarge }
            try await waitForMemory(size: body.withUnsafeBytes(JSONMeasurement.decodedSize(of:)))
            try format.receive(document: ResponseReader.parse(body, name: "The response"))
            return format.finish()
        }
        var events = ServerSentEvents()
        var size = 0
        var isDone = false
        var chunks = response.body.makeAsyncIterator()
        while !isDone {
            let chunk = try await chunks.next()
            size += chunk?.count ?? 0
            guard size <= ResponseReader.maximumStreamSize else { throw ResponseReader.tooLarge }
            for data in try chunk.map({ try events.append($0) }) ?? events.finish() where !isDone && !data.isEmpty {
                isDone = data.starts(with: "[DONE]".utf8)
                if isDone { break }
                let event = try ResponseReader.parse(data, name: "A stream event")
                try await deliver(format.receive(event: event), isToken: ResponseReader.hasOutput(event))
                isDone = format.isDone
            }
            guard format.size <= ResponseReader.maximumSize else { throw ResponseReader.tooLarge }
            isDone = isDone || chunk == nil
            if !isDone { try await waitForMemory(size: format.size + events.bufferedSize) }
        }
        let decoded = format.finish()
        let length = decoded.toolCalls.reduce(decoded.text.utf8.count) {
            $0 + $1.id.utf8.count + $1.name.utf8.count + $1.arguments.utf8.count
        }
        guard length + decoded.reasoning.utf8.count <= ResponseReader.maximumSize else { throw ResponseReader.tooLarge }
        return decoded
    }

    /// Counts the response against the worker's memory. The transfer pauses while there is no room.
    ///
    /// - Parameter size: The size of the response so far, in bytes.
    private func waitForMemory(size: Int) async throws {
        guard size > ResponseMemory.allowance, let memory = ResponseMemory.current else { return }
        // The time of this wait is not the model's.
        let deadline = progress.withLock { $0.deadline.take() }
        let start = ContinuousClock.now
        guard try await memory.waitForRoom(size - ResponseMemory.allowance) else {
            throw ModelError(
                .overloaded, "The worker had no memory left for the rest of the response.",
                nextStep: "If this happens often, raise blobs.memory.bytes.", cause: ResponseMemory.Dropped(),
                isRetriable: true)
        }
        progress.withLock { $0.deadline = deadline?.advanced(by: start.duration(to: .now)) }
    }

    /// Returns whether an event shows progress. Keep-alive events and the opening of a response do not.
    private static func hasOutput(_ event: JSONValue) -> Bool {
        if let type = event["type"]?.stringValue, event["choices"] == nil {
            return !["ping", "keepalive", "message_start", "response.created", "response.in_progress"].contains(type)
        }
        let choice = event["choices"]?.arrayValue?.first
        let members = choice?["delta"]?.objectValue ?? [:]
        return choice?["finish_reason"]?.stringValue != nil
            || members.contains { $0.key != "role" && ![.null, "", []].contains($0.value) }
    }

    func deliver(_ chunks: [ResponseChunk], isToken: Bool = false) async throws {
        for chunk in chunks where chunk != .text("") && chunk != .reasoning("") {
            guard let receive else { break }
            // The time that the receiver takes is not the model's.
            progress.withLock {
                $0.deadline = nil
                $0.hasDelivered = true
            }
            try await receive(chunk)
            noteToken()
        }
        if isToken { noteToken() }
    }

    private func bytes(of body: HTTPBody, upTo limit: Int) async throws -> [UInt8] {
        var bytes: [UInt8] = []
        for try await chunk in body {
            bytes += chunk
            // Some servers send white space to keep the connection open.
            if chunk.contains(where: { $0 > 0x20 }) { noteToken() }
            if bytes.count > limit { break }
            try await waitForMemory(size: bytes.count)
        }
        return bytes
    }

    private static func parse(_ bytes: [UInt8], name: String) throws -> JSONValue {
        let document: JSONValue
        do throws(JSONParseError) {
            document = try JSONValue(parsing: bytes)
        } catch {
            throw ModelError(.badResponse, "\(name) is not JSON: \(error)", cause: error, isRetriable: true)
        }
        if let error = ServerError(in: document) { throw error }
        return document
    }

    private static let tooLarge = ModelError(
        .badResponse, "The response is too large.", nextStep: "Set maxTokens in the agent's settings.")
}
