import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraGrains

extension Response {
    /// The size up to which a body counts only in its connection's memory, in bytes.
    private static let negligibleSize = 64 << 10

    /// The size above which a JSON body is encoded while it is sent, in bytes.
    static let largeBodySize = 1 << 20

    /// Counts a large body in an account, and keeps that account open until the client has read the body.
    ///
    /// - Parameters:
    ///   - context: The request's context. Its connection is closed if the client stops reading, and a streamed body is
    ///     produced on its tenant's threads.
    ///   - method: The request's method.
    /// - Throws: ``OrchestraError`` if the tenant's unread responses have used up its memory. The code is `overloaded`
    ///   for a read, and `outcomeUnknown` for a request that may have had an effect.
    mutating func countUntilSent(
        in account: BlobMemoryBudget.Account, context: Routes.Context, method: HTTPRequest.Method
    ) throws(OrchestraError) {
        // The body of a stream has no length, and counts its values when it loads them.
        if let length = body.contentLength {
            let uncounted = length - account.size
            // A wait would keep the body in memory without counting it.
            if uncounted > Response.negligibleSize, try !account.reserveIfAvailable(uncounted) {
                let error = BlobMemoryBudget.exhaustedError
                guard method != .get, method != .head else { throw error }
                throw OrchestraError(
                    .outcomeUnknown, "The request was handled, but this gateway has no memory for its response.",
                    nextStep: "Check its effect, or repeat it with the same idempotency key.", cause: error)
            }
            guard !account.isEmpty else { return }
        }
        let tenant = context.caller.homeTenant
        body = ResponseBody(contentLength: body.contentLength) {
            [body, channel = context.channel, memory = context.memory] writer in
            defer { withExtendedLifetime(account) {} }
            // Only this task uses the writer, although it moves to other threads.
            nonisolated(unsafe) let chunkedWriter = ChunkedWriter(base: writer, channel: channel, memory: memory)
            // A smaller body with a length is already complete, and must not wait behind the tenant's other requests.
            let isComplete = body.contentLength.map { $0 <= Response.largeBodySize } ?? false
            let producer = isComplete ? .none : tenant
            try await producer.withOwnThreads { try await body.write(chunkedWriter) }
        }
    }
}

/// Writes a body in small chunks, and waits until each has left the process.
///
/// A response therefore ends, and frees its account and its ``StreamSlot``, only when none of it is buffered.
private struct ChunkedWriter: ResponseBodyWriter {
    private static let chunkSize = 256 << 10
    /// The time in which the client must read a chunk. Otherwise it could keep its tenant's memory for ever.
    private static let chunkTimeout = TimeAmount.seconds(30)

    var base: any ResponseBodyWriter
    let channel: any Channel
    let memory: ConnectionMemory.Account?

    @concurrent mutating func write(_ buffer: ByteBuffer) async throws {
        var remaining = buffer
        while remaining.readableBytes > 0,
            let chunk = remaining.readSlice(length: min(remaining.readableBytes, ChunkedWriter.chunkSize))
        {
            let timeout = channel.eventLoop.scheduleTask(in: ChunkedWriter.chunkTimeout) { [channel] in
                channel.close(promise: nil)
            }
            defer { timeout.cancel() }
            // The tenant's account covers the chunk, so a slow download is not evicted.
            memory?.setTransferredOutput(size: chunk.readableBytes)
            defer { memory?.setTransferredOutput(size: 0) }
            try await base.write(chunk)
            try await channel.triggerUserOutboundEvent(ConnectionHandler.BodySent())
        }
    }

    @concurrent consuming func finish(_ trailingHeaders: HTTPFields?) async throws {
        try await base.finish(trailingHeaders)
    }
}
