/// A response whose body is still arriving.
public struct HTTPStream: Sendable {
    /// The status code and header fields.
    public let head: HTTPResponseHead
    /// The streamed body.
    public let body: HTTPBody
}

/// The body of a streamed response, as a sequence of non-empty chunks. It can be read only once.
public struct HTTPBody: AsyncSequence, Sendable {
    /// A chunk of the body.
    public typealias Element = [UInt8]
    /// The error that iteration throws.
    public typealias Failure = HTTPError

    private let owner: StreamOwner

    init(_ owner: StreamOwner) { self.owner = owner }

    /// An iterator over the chunks of a body.
    public struct AsyncIterator: AsyncIteratorProtocol {
        let owner: StreamOwner

        /// Returns the bytes that have arrived since the previous call, or `nil` when the body is complete.
        ///
        /// - Throws: ``HTTPError`` if the connection is lost, the request times out or the task is cancelled.
        public mutating func next() async throws(HTTPError) -> [UInt8]? { try await owner.next() }

        /// Returns the next chunk like ``next()``, for a caller with the given actor isolation.
        public mutating func next(
            isolation actor: isolated (any Actor)?
        ) async throws(HTTPError) -> [UInt8]? { try await owner.next() }
    }

    /// Returns an iterator over the chunks of the body.
    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(owner: owner) }
}

/// Reads a streamed body, and cancels the request when the last reference to the body is released.
final class StreamOwner: Sendable {
    private let loop: CurlLoop
    private let transfer: Transfer
    private let buffer: StreamBuffer

    init(loop: CurlLoop, transfer: Transfer, buffer: StreamBuffer) {
        self.loop = loop
        self.transfer = transfer
        self.buffer = buffer
    }

    deinit { loop.cancel(transfer) }

    func next() async throws(HTTPError) -> [UInt8]? {
        let chunk = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in buffer.read(continuation) }
        } onCancel: {
            loop.cancel(transfer)
        }
        if chunk.resumeSender { loop.resume(transfer) }
        return try chunk.result.get()
    }
}
