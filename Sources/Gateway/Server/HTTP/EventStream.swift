import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraTransport
import ServiceLifecycle

/// Writes Server-Sent Events.
struct EventWriter {
    fileprivate var body: any ResponseBodyWriter

    /// Sends an event from which a client can resume.
    ///
    /// - Parameters:
    ///   - name: The event's name.
    ///   - id: The value that a reconnecting client sends as `Last-Event-ID`.
    ///   - data: A single line of JSON.
    @concurrent mutating func send(_ name: String, id: String, _ data: [UInt8]) async throws {
        var buffer = ByteBuffer()
        buffer.writeString("id: \(id)\nevent: \(name)\ndata: ")
        buffer.writeBytes(data)
        buffer.writeStaticString("\n\n")
        try await body.write(buffer)
    }

    /// Sends an event without an id. A client cannot resume from it.
    ///
    /// - Parameters:
    ///   - data: A single line of text.
    ///   - name: The event's name, or `nil` for an unnamed event.
    @concurrent mutating func send(data: String, named name: String? = nil) async throws {
        var buffer = ByteBuffer(string: name.map { "event: \($0)\ndata: " } ?? "data: ")
        buffer.reserveCapacity(minimumWritableBytes: data.utf8.count + 2)
        buffer.writeString(data)
        buffer.writeStaticString("\n\n")
        try await body.write(buffer)
    }

    /// Sends a comment that keeps the connection alive and detects a disconnected client.
    @concurrent mutating func ping() async throws { try await body.write(ByteBuffer(staticString: ": ping\n\n")) }
}

/// An event stream for the updates of one long-running operation. It sends pings while the operation runs.
struct WorkStream<Update: Sendable>: Sendable {
    /// Runs the operation and emits its updates. It is cancelled if the client disconnects. `emit` returns when the
    /// update has been sent.
    let work: @Sendable (_ emit: @escaping @Sendable (Update) async -> Void) async -> Void
    let write: @Sendable @concurrent (Update, inout EventWriter) async throws -> Void
    /// Runs if the client disconnects early or its key is revoked.
    let isAbandoned: @Sendable () async -> Void

    /// Returns the streaming response. `inputSize` is the number of input bytes that the operation keeps in memory.
    func response(_ streams: ConcurrencyLimiter, inputSize: Int, _ context: Routes.Context) throws(Problem) -> Response
    {
        try .events(streams, for: context.holder, inputSize: inputSize) { writer in
            let updates = Handover<Update?>()
            async let _ = run(updates)
            do {
                for try await item in updates.items {
                    defer { item.markHandled() }
                    // Abort the stream, so that a partial response does not look complete.
                    if context.scope.isRevoked { throw Access.unauthorized("The API key was revoked.") }
                    if let update = item.value { try await write(update, &writer) } else { try await writer.ping() }
                }
            } catch {
                await isAbandoned()
                throw error
            }
        }
    }

    private func run(_ updates: Handover<Update?>) async {
        await withTaskGroup(of: Void.self) { group in
            group.addTask {
                while !Task.isCancelled {
                    try? await Task.sleep(for: Response.pingInterval)
                    updates.enqueue(nil)
                }
            }
            await work { await updates.send($0) }
            updates.finish()
            group.cancelAll()
        }
    }
}

extension Routes.Context {
    /// Waits for long work whose response is not streamed. The wait counts as one of the gateway's streams.
    ///
    /// The response must close the connection, because watching for the client's disconnect consumes its next request.
    ///
    /// - Parameters:
    ///   - inputSize: The bytes of input that the work keeps in memory.
    ///   - abandon: Runs if the client disconnects or its key is revoked.
    /// - Throws: ``Problem`` 503 if there are too many streams, and the errors of `work`.
    func waitForResult<Value: Sendable>(
        to request: Request, _ streams: ConcurrencyLimiter, inputSize: Int,
        _ work: @escaping @Sendable () async throws -> Value, abandon: () async -> Void
    ) async throws -> Value {
        let slot = try StreamSlot(streams, holder, inputSize: inputSize)
        defer { withExtendedLifetime(slot) {} }
        audit?.write(status: "started")
        var request = request
        // The body has been consumed, including its end marker. Hummingbird traps if the client disconnects or sends
        // another request before it sees an end marker, so give it an empty body.
        request.body = RequestBody(buffer: ByteBuffer())
        do {
            return try await request.body.consumeWithCancellationOnInboundClose { _ in try await unlessRevoked(work) }
        } catch {
            if error is CancellationError && !Task.isShuttingDownGracefully || scope.isRevoked { await abandon() }
            var problem = error as? Problem ?? (error as? OrchestraError).map { Problem($0) }
            problem?.closesConnection = true
            throw problem ?? error
        }
    }

    /// Runs work until it finishes or the caller's key is revoked. It checks the key as often as ``WorkStream`` does.
    ///
    /// - Throws: The errors of `work`, or ``Problem`` 401 if the key is revoked.
    private func unlessRevoked<Value: Sendable>(_ work: @escaping @Sendable () async throws -> Value) async throws
        -> Value
    {
        let problem = Access.unauthorized("The API key was revoked.")
        do {
            return try await withThrowingTaskGroup(of: Value?.self) { group in
                defer { group.cancelAll() }
                group.addTask { try await work() }
                group.addTask {
                    while !scope.isRevoked { try await Task.sleep(for: Response.pingInterval) }
                    return nil
                }
                guard let value = try await group.next() ?? nil, !scope.isRevoked else { throw problem }
                return value
            }
        } catch {
            throw scope.isRevoked ? problem : error
        }
    }
}

extension Response {
    /// The maximum time between two writes to a stream.
    static let pingInterval = Duration.seconds(15)

    /// Returns a response that streams Server-Sent Events.
    ///
    /// - Parameters:
    ///   - streams: The port's stream limit.
    ///   - holder: The caller whose share of the stream limit is used.
    ///   - inputSize: The bytes of input that the stream keeps in memory.
    ///   - write: Writes the events, and returns when the stream ends. A `CancellationError` also ends the stream
    ///     normally. It means that the gateway is shutting down, and the client can resume at another gateway.
    static func events(
        _ streams: ConcurrencyLimiter, for holder: ConcurrencyLimiter.Holder, inputSize: Int = 0,
        _ write: @escaping @Sendable @concurrent (inout EventWriter) async throws -> Void
    ) throws(Problem) -> Response {
        let slot = try StreamSlot(streams, holder, inputSize: inputSize)
        var response = Response(status: .ok)
        response.headers[.contentType] = "text/event-stream"
        response.headers[.cacheControl] = "no-store"
        response.headers[.xContentTypeOptions] = "nosniff"
        // Without this header, proxies buffer the events.
        response.headers[HTTPField.Name("X-Accel-Buffering")!] = "no"
        response.body = ResponseBody { body in
            defer { withExtendedLifetime(slot) {} }
            var writer = EventWriter(body: body)
            do {
                // Ping first, so that the client sees immediately that the stream is open.
                try await writer.ping()
                try await write(&writer)
            } catch is CancellationError {}
            try await writer.body.finish(nil)
        }
        return response
    }
}

/// A reservation against a port's stream limit. It is released in `deinit`, because a response may be dropped before
/// its body is written.
final class StreamSlot: Sendable {
    /// The size that a stream which follows a conversation adds to its input, in bytes. It covers the tasks of the
    /// stream's polls.
    static let listenerSize = 2 * bytesPerSlot

    /// Each multiple of this input size counts as one more stream, which bounds the total memory of all streams.
    private static let bytesPerSlot = 64 << 10

    private let streams: ConcurrencyLimiter
    private let holder: ConcurrencyLimiter.Holder
    private let count: Int

    /// - Throws: ``Problem`` 503 if the stream limit is reached.
    convenience init(_ streams: ConcurrencyLimiter, _ holder: ConcurrencyLimiter.Holder, inputSize: Int) throws(Problem)
    {
        try self.init(streams, holder, count: 1 + inputSize / StreamSlot.bytesPerSlot)
    }

    /// - Throws: ``Problem`` 503 if the stream limit is reached.
    init(_ streams: ConcurrencyLimiter, _ holder: ConcurrencyLimiter.Holder, count: Int) throws(Problem) {
        guard streams.acquire(count, for: holder) else {
            throw Problem(
                .serviceUnavailable, code: "overloaded",
                detail: "This gateway has \(streams.count) streams and responses in progress.",
                nextStep: "Close some, or use another gateway.", retryAfter: 5)
        }
        self.streams = streams
        self.holder = holder
        self.count = count
    }

    deinit { streams.release(count, for: holder) }
}
