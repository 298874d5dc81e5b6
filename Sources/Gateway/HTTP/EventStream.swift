import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraTransport

/// Writes Server-Sent Events.
struct EventWriter {
    fileprivate var body: any ResponseBodyWriter

    /// - Parameters:
    ///   - id: what a client that was cut off sends as `Last-Event-ID`.
    ///   - data: JSON on one line.
    @concurrent mutating func send(_ name: String, id: String, _ data: [UInt8]) async throws {
        var buffer = ByteBuffer()
        buffer.writeString("id: \(id)\nevent: \(name)\ndata: ")
        buffer.writeBytes(data)
        buffer.writeStaticString("\n\n")
        try await body.write(buffer)
    }

    /// An event that nobody comes back for: it has no id.
    ///
    /// - Parameters:
    ///   - data: one line.
    ///   - name: `nil`: it has none.
    @concurrent mutating func send(data: String, named name: String? = nil) async throws {
        try await body.write(ByteBuffer(string: (name.map { "event: \($0)\n" } ?? "") + "data: \(data)\n\n"))
    }

    /// Keeps the connection alive, and finds out whether it still is.
    @concurrent mutating func ping() async throws { try await body.write(ByteBuffer(staticString: ": ping\n\n")) }
}

/// A stream of what comes of one piece of work, kept alive while that takes its time.
struct WorkStream<Update: Sendable>: Sendable {
    /// Does the work and tells what comes of it. Cancelled when the client has gone.
    let work: @Sendable (_ tell: @escaping @Sendable (Update) -> Void) async -> Void
    let write: @Sendable @concurrent (Update, inout EventWriter) async throws -> Void
    /// The client has hung up before the end, or its key was revoked.
    let isAbandoned: @Sendable () async -> Void

    func response(_ streams: WorkGauge, _ context: Routes.Context) throws(Problem) -> Response {
        try .events(streams, for: context.principal) { writer in
            let (updates, continuation) = AsyncStream.makeStream(of: Update?.self)
            async let _ = run(continuation)
            do {
                for await item in updates {
                    // Half an answer must not look like a whole one.
                    if context.isRevoked() { throw Access.unauthorized("the key was revoked") }
                    if let item { try await write(item, &writer) } else { try await writer.ping() }
                }
            } catch {
                await isAbandoned()
                throw error
            }
        }
    }

    private func run(_ updates: AsyncStream<Update?>.Continuation) async {
        await withTaskGroup(of: Void.self) { group in
            group.addTask {
                while !Task.isCancelled {
                    try? await Task.sleep(for: Response.pingInterval)
                    updates.yield(nil)
                }
            }
            await work { updates.yield($0) }
            updates.finish()
            group.cancelAll()
        }
    }
}

extension Routes.Context {
    /// Does work whose answer comes as a whole, as long as the caller's key is not revoked. That is looked at as often as by a
    /// ``WorkStream``.
    ///
    /// - Throws: what `work` throws; a ``Problem`` once the key is revoked.
    func unlessRevoked<Value: Sendable>(_ work: @escaping @Sendable () async throws -> Value) async throws -> Value {
        let problem = Access.unauthorized("the key was revoked")
        do {
            return try await withThrowingTaskGroup(of: Value?.self) { group in
                defer { group.cancelAll() }
                group.addTask { try await work() }
                group.addTask {
                    while !isRevoked() { try await Task.sleep(for: Response.pingInterval) }
                    return nil
                }
                guard let value = try await group.next() ?? nil, !isRevoked() else { throw problem }
                return value
            }
        } catch {
            throw isRevoked() ? problem : error
        }
    }
}

extension Response {
    /// How long a stream may be silent.
    static let pingInterval = Duration.seconds(15)

    /// - Parameters:
    ///   - streams: those of a port.
    ///   - name: who asks for one.
    ///   - write: returns at the stream's end. A `CancellationError` is one, too: the gateway is shutting down, and the client goes on
    ///     at another one.
    static func events(
        _ streams: WorkGauge, for name: String,
        _ write: @escaping @Sendable @concurrent (inout EventWriter) async throws -> Void
    ) throws(Problem) -> Response {
        guard streams.acquire(for: name) else {
            throw Problem(
                .serviceUnavailable, "overloaded", "this gateway has \(streams.count) event streams",
                nextStep: "close some, or ask another gateway", retryAfter: 5)
        }
        let place = StreamPlace(streams, name)
        var response = Response(status: .ok)
        response.headers[.contentType] = "text/event-stream"
        response.headers[.cacheControl] = "no-store"
        response.headers[.xContentTypeOptions] = "nosniff"
        // Proxies would else keep events back until they have many.
        response.headers[HTTPField.Name("X-Accel-Buffering")!] = "no"
        response.body = ResponseBody { body in
            defer { withExtendedLifetime(place) {} }
            var writer = EventWriter(body: body)
            do {
                // So that the client knows at once that it is heard.
                try await writer.ping()
                try await write(&writer)
            } catch is CancellationError {}
            try await writer.body.finish(nil)
        }
        return response
    }
}

/// Gives back one of the streams that a port may have when nobody holds it: a response may be dropped before its body is written.
private final class StreamPlace: Sendable {
    private let streams: WorkGauge
    private let name: String

    init(_ streams: WorkGauge, _ name: String) { (self.streams, self.name) = (streams, name) }

    deinit { streams.release(for: name) }
}
