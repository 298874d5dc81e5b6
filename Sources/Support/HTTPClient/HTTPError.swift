/// An error that prevented a complete response. A response with an error status code is not an `HTTPError`.
public struct HTTPError: Error, Sendable, Hashable, CustomStringConvertible {
    /// The categories of errors.
    public enum Kind: Sendable, Hashable {
        /// The host name could not be resolved, or the connection failed or timed out.
        case connect
        /// The request timed out after the connection was established.
        case timedOut
        /// The connection was lost during the request or the response.
        case connectionLost
        /// The connection closed without a response.
        case emptyReply
        /// The response is larger than the client's limit.
        case tooLarge
        /// The TLS handshake or the certificate verification failed.
        case tls
        /// The client has reached its limit of concurrent requests.
        case overloaded
        /// The task was cancelled, or the client was closed.
        case cancelled
        /// The host resolves to an internal address, which the request does not allow. The request was not sent.
        case forbidden
        /// The request is invalid, for example because of a malformed URL or a header with a line break.
        case invalidRequest
        /// Any other failure.
        case other
    }

    /// The category of the error.
    public var kind: Kind
    /// The libcurl error code, or 0 if the error did not come from libcurl.
    public var curlCode: Int
    /// A description of the failure.
    public var message: String

    /// Creates an error.
    ///
    /// - Parameters:
    ///   - kind: The category of the error.
    ///   - curlCode: The libcurl error code. The default is 0, for errors that did not come from libcurl.
    ///   - message: A description of the failure.
    public init(_ kind: Kind, curlCode: Int = 0, _ message: String) {
        self.kind = kind
        self.curlCode = curlCode
        self.message = message
    }

    /// Whether a retry of the request may succeed. If the request is not idempotent, the caller must decide whether a
    /// retry is safe.
    public var isRetriable: Bool {
        switch kind {
        case .connect, .timedOut, .connectionLost, .emptyReply, .overloaded: true
        case .tooLarge, .tls, .cancelled, .forbidden, .invalidRequest, .other: false
        }
    }

    public var description: String { message }
}
