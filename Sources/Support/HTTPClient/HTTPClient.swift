import OrchestraCore

/// An HTTP client that is based on libcurl.
///
/// One thread runs all requests. Connections are kept alive and shared between requests. Cancelling a request stops its
/// transfer immediately.
///
/// The client does not follow redirects. It reads proxy settings from the same environment variables as curl
/// (`http_proxy`, `https_proxy` and `no_proxy`), but never uses a proxy for loopback addresses. `SSL_CERT_FILE` names a
/// file that replaces the system's trusted certificates.
public final class HTTPClient: Sendable {
    /// The limits and defaults of a client.
    public struct Configuration: Sendable {
        /// The maximum size of a body that ``HTTPClient/send(_:)`` collects, in bytes.
        public var maximumResponseSize: Int
        /// The maximum number of concurrent requests. Additional requests fail immediately with `overloaded`.
        public var maximumConcurrentRequests: Int
        /// The maximum number of open connections to one host. Additional requests wait for a connection. If `nil`,
        /// only ``maximumConcurrentRequests`` applies.
        public var maximumConnectionsPerHost: Int?
        /// The number of unread bytes of a streamed body at which the client pauses the transfer.
        public var streamBufferSize: Int
        /// The `User-Agent` header of requests that do not set their own.
        public var userAgent: String

        /// Creates a configuration.
        ///
        /// - Parameters:
        ///   - maximumResponseSize: The maximum size of a collected body, in bytes. The default is 16 MiB.
        ///   - maximumConcurrentRequests: The maximum number of concurrent requests. The default is 1,024.
        ///   - maximumConnectionsPerHost: The maximum number of connections to one host. The default is no limit.
        ///   - streamBufferSize: The buffer size of a streamed body, in bytes. The default is 256 KiB.
        ///   - userAgent: The default `User-Agent` header. The default is `orchestra`.
        public init(
            maximumResponseSize: Int = 16 << 20, maximumConcurrentRequests: Int = 1024,
            maximumConnectionsPerHost: Int? = nil, streamBufferSize: Int = 256 << 10, userAgent: String = "orchestra"
        ) {
            self.maximumResponseSize = maximumResponseSize
            self.maximumConcurrentRequests = maximumConcurrentRequests
            self.maximumConnectionsPerHost = maximumConnectionsPerHost
            self.streamBufferSize = streamBufferSize
            self.userAgent = userAgent
        }
    }

    private let configuration: Configuration
    private let loop: CurlLoop

    /// Creates a client and starts its thread.
    public init(_ configuration: Configuration = Configuration()) {
        self.configuration = configuration
        loop = CurlLoop(configuration)
        loop.start()
    }

    deinit { loop.stop() }

    /// Sends a request and returns the complete response, regardless of its status code.
    ///
    /// - Throws: ``HTTPError`` if no complete response arrives. Its kind is `tooLarge` if the body exceeds
    ///   ``Configuration/maximumResponseSize``, and `cancelled` if the task is cancelled.
    public func send(_ request: HTTPRequest) async throws(HTTPError) -> HTTPResponse {
        let collector = ResponseCollector(maximumSize: configuration.maximumResponseSize)
        return try await submit(Transfer(request, receiver: collector), andAwait: collector.response)
    }

    /// Sends a request and returns as soon as the response's status and headers have arrived.
    ///
    /// The body is streamed with backpressure, so the transfer pauses when the reader falls behind. Releasing the
    /// stream cancels the request. The request's timeout covers the whole body.
    ///
    /// - Throws: ``HTTPError`` if the request fails before the headers arrive. Iterating over the body throws later
    ///   errors.
    public func stream(_ request: HTTPRequest) async throws(HTTPError) -> HTTPStream {
        try await stream(request, bufferSize: configuration.streamBufferSize)
    }

    /// Sends a request like ``stream(_:)``, but buffers at most `bufferSize` bytes of its body.
    package func stream(_ request: HTTPRequest, bufferSize: Int) async throws(HTTPError) -> HTTPStream {
        let buffer = StreamBuffer(capacity: min(bufferSize, configuration.streamBufferSize))
        let transfer = Transfer(request, receiver: buffer)
        let head = try await submit(transfer, andAwait: buffer.head)
        return HTTPStream(head: head, body: HTTPBody(StreamOwner(loop: loop, transfer: transfer, buffer: buffer)))
    }

    private func submit<Value>(
        _ transfer: Transfer, andAwait outcome: OneShot<Result<Value, HTTPError>>
    ) async throws(HTTPError) -> Value {
        let result = await withTaskCancellationHandler {
            // Submit inside the cancellation handler, so that a task that is already cancelled sends nothing.
            loop.submit(transfer)
            return await outcome.value()
        } onCancel: {
            loop.cancel(transfer)
        }
        return try result.get()
    }

    /// Cancels all requests, closes all connections and waits for the client's thread to finish.
    ///
    /// Requests in progress and later requests fail with `cancelled`.
    public func close() async {
        await withCheckedContinuation { continuation in loop.stop { continuation.resume() } }
    }
}
