/// A request for ``HTTPClient`` to send.
public struct HTTPRequest: Sendable {
    /// The request method in uppercase, such as `GET` or `POST`.
    public var method: String
    /// An absolute `http` or `https` URL.
    public var url: String
    /// The header fields, in the order in which they are sent. A name may occur more than once.
    public var headers: [(name: String, value: String)]
    /// The request body.
    public var body: [UInt8]
    /// The timeout for connecting, including name resolution and the TLS handshake.
    public var connectTimeout: Duration
    /// The timeout for the whole request, including the response body.
    public var timeout: Duration
    /// Whether the request must use a new HTTP/1.1 connection, which ends with the request. The default is `false`.
    ///
    /// If a reused connection closes before the response arrives, libcurl resends the request even if the server has
    /// already processed it. A new connection prevents that.
    ///
    /// Also set it for a server that you do not trust. Such a server can keep the client's thread busy, which delays
    /// the client's other requests. With its own connection, it cannot do so for longer than ``timeout`` and a second.
    public var needsNewConnection = false
    /// Whether the request may be sent to loopback, private and link-local addresses. The default is `true`.
    ///
    /// Set it to `false` to prevent server-side request forgery. The request then uses no proxy.
    public var allowsInternalAddresses = true
    /// The credentials with which the request is signed for S3, or `nil` to send it unsigned.
    package var awsSignature: AWSSignature?

    /// The inputs of AWS Signature Version 4.
    package struct AWSSignature: Sendable {
        var region: String
        var accessKey: String
        var secretKey: String

        package init(region: String, accessKey: String, secretKey: String) {
            self.region = region
            self.accessKey = accessKey
            self.secretKey = secretKey
        }
    }

    /// Creates a request.
    ///
    /// - Parameters:
    ///   - method: The request method. The default is `GET`.
    ///   - url: An absolute `http` or `https` URL.
    ///   - headers: The header fields, in order.
    ///   - body: The request body. It is sent if it is not empty, or if the method is `POST`, `PUT` or `PATCH`.
    ///   - connectTimeout: The timeout for connecting. The default is 5 seconds.
    ///   - timeout: The timeout for the whole request. The default is 30 seconds.
    public init(
        method: String = "GET", url: String, headers: [(name: String, value: String)] = [], body: [UInt8] = [],
        connectTimeout: Duration = .seconds(5), timeout: Duration = .seconds(30)
    ) {
        self.method = method
        self.url = url
        self.headers = headers
        self.body = body
        self.connectTimeout = connectTimeout
        self.timeout = timeout
    }
}

/// The status code and header fields of a response.
public struct HTTPResponseHead: Sendable {
    /// The HTTP status code.
    public var status: Int
    /// The header fields, in the order in which they arrived.
    public var headers: [(name: String, value: String)]

    /// Creates a response head from a status code and header fields.
    public init(status: Int, headers: [(name: String, value: String)]) {
        self.status = status
        self.headers = headers
    }

    /// Returns the first value of a header field, or `nil` if the field is absent.
    ///
    /// - Parameter name: The field name, which is compared case-insensitively.
    public func header(_ name: String) -> String? {
        let wanted = name.lowercased()
        return headers.first { $0.name.lowercased() == wanted }?.value
    }
}

/// A complete HTTP response.
public struct HTTPResponse: Sendable {
    /// The status code and header fields.
    public var head: HTTPResponseHead
    /// The response body.
    public var body: [UInt8]

    /// The HTTP status code.
    public var status: Int { head.status }
    /// The header fields, in the order in which they arrived.
    public var headers: [(name: String, value: String)] { head.headers }

    /// Creates a response from its head and body.
    public init(head: HTTPResponseHead, body: [UInt8]) {
        self.head = head
        self.body = body
    }

    /// Returns the first value of a header field, or `nil` if the field is absent.
    ///
    /// - Parameter name: The field name, which is compared case-insensitively.
    public func header(_ name: String) -> String? { head.header(name) }
}
