import HTTPTypes
import Hummingbird
import NIOCore
public import OrchestraCore

/// An HTTP endpoint that a ``GatewayExtension`` adds to every gateway.
///
/// The gateway authenticates the caller, checks the scope and the limits, writes the audit log, and describes the route
/// in `/openapi.json`. A handler can throw an `OrchestraError`, which becomes a problem document with the status of its
/// code. Any other error becomes status 500, and only the gateway's log has its text.
public struct GatewayRoute: Sendable {
    /// An HTTP method.
    public enum Method: String, Sendable {
        /// `GET`, which is not audited.
        case get = "GET"
        /// `POST`.
        case post = "POST"
        /// `PUT`.
        case put = "PUT"
        /// `PATCH`.
        case patch = "PATCH"
        /// `DELETE`.
        case delete = "DELETE"
    }

    let method: Method
    let path: String
    var endpoint: Endpoint
    let handler: @Sendable (Request, Routes.Context, GatewayContext) async throws -> Response

    init(
        _ method: Method, path: String, endpoint: Endpoint,
        handler: @escaping @Sendable (Request, Routes.Context, GatewayContext) async throws -> Response
    ) {
        self.method = method
        self.path = path
        self.endpoint = endpoint
        self.handler = handler
    }

    /// Creates a route that reads and returns bodies of any content type.
    ///
    /// - Parameters:
    ///   - method: The HTTP method.
    ///   - path: The path, such as `/orders/{id}`. A segment in braces is a parameter.
    ///   - summary: The description in the OpenAPI document.
    ///   - scope: The scope that a caller needs.
    ///   - handler: Returns the response. The request's body is limited to 1 MiB.
    public init(
        _ method: Method, _ path: String, summary: String, scope: AccessScope,
        handler: @escaping @Sendable (GatewayRequest) async throws -> GatewayResponse
    ) {
        var endpoint = Endpoint("", summary: summary, for: scope, lifetime: .stream)
        endpoint.responseContents = [.binary]
        if method != .get, method != .delete { endpoint.requestBody = .binary }
        self.init(method, path: path, endpoint: endpoint) { request, context, gateway in
            let bodies = gateway.services.bodies
            return try await bodies.receive(request, context: context, upTo: bodies.limits.maximumInputSize) { body in
                let user = GatewayUser(context.scope, gateway.services, rateName: nil)
                return try await handler(GatewayRequest(request, context, body: Array(buffer: body), user: user))
                    .response
            }
        }
    }

    /// Returns a `GET` route with a JSON response.
    ///
    /// - Parameters:
    ///   - path: The path, such as `/orders/{id}`. A segment in braces is a parameter.
    ///   - summary: The description in the OpenAPI document.
    ///   - scope: The scope that a caller needs.
    ///   - handler: Returns the response's body. Its type determines the schema in the OpenAPI document.
    public static func get<Output: Codable & Sendable>(
        _ path: String, summary: String, scope: AccessScope,
        handler: @escaping @Sendable (GatewayRequest) async throws -> Output
    ) -> GatewayRoute {
        var route = GatewayRoute(.get, path, summary: summary, scope: scope) { try .json(await handler($0)) }
        route.endpoint.responseContents = [.json(Output.self)]
        return route
    }

    /// Returns a `POST` route with a JSON request and response. A body that does not match `Input` gets status 400.
    ///
    /// - Parameters:
    ///   - path: The path, such as `/orders/{id}/notes`. A segment in braces is a parameter.
    ///   - summary: The description in the OpenAPI document.
    ///   - scope: The scope that a caller needs.
    ///   - handler: Receives the decoded body, of up to 1 MiB, and returns the response's body. Their types determine
    ///     the schemas in the OpenAPI document.
    public static func post<Input: Decodable & Sendable, Output: Codable & Sendable>(
        _ path: String, summary: String, scope: AccessScope,
        handler: @escaping @Sendable (Input, GatewayRequest) async throws -> Output
    ) -> GatewayRoute {
        var route = GatewayRoute(.post, path, summary: summary, scope: scope) { request in
            try request.head.requireJSONContentType()
            return try .json(await handler(MessageCoding.decode(Input.self, from: request.body[...]), request))
        }
        route.endpoint.responseContents = [.json(Output.self)]
        route.endpoint.requestBody = .json(Input.self)
        route.endpoint.needsBody = true
        return route
    }

    /// Registers the route.
    ///
    /// - Parameter builtIn: The paths of the gateway's own endpoints.
    func add(to routes: inout Routes, builtIn: [String], _ gateway: GatewayContext) throws(OrchestraError) {
        guard path.wholeMatch(of: /\/[A-Za-z0-9._-]+(\/([A-Za-z0-9._-]+|\{[A-Za-z0-9]+\}))*/) != nil else {
            throw OrchestraError(
                .badConfiguration, "\"\(path)\" is not a valid path.", nextStep: "Use a path such as /orders/{id}.")
        }
        func root(_ path: String) -> [Substring] {
            Array(path.split(separator: "/").prefix(path.hasPrefix("/v1/") ? 2 : 1))
        }
        func shape(_ path: String) -> String { path.replacing(/\{[^}]*\}/, with: "{}") }
        let method = HTTPRequest.Method(method.rawValue) ?? .get
        let isTaken = routes.known.contains { known in
            shape("\(known.path)") == shape(path)
                && ("\(known.path)" != path || known.endpoints.contains { $0.method == method })
        }
        guard !isTaken, !path.hasPrefix("/v1/{"), !builtIn.contains(where: { root($0) == root(path) }) else {
            throw OrchestraError(
                .badConfiguration, "The route \(method) \(path) conflicts with another endpoint.",
                nextStep: "Use a path such as /\(gateway.name)/orders.")
        }
        var endpoint = endpoint
        endpoint.name =
            "\(gateway.name).\(method.rawValue.lowercased())"
            + path.filter { !"{}".contains($0) }.replacing("/", with: ".")
        routes.add(method, path: RouterPath(path), endpoint: endpoint) { [handler] request, context in
            try await handler(request, context, gateway)
        }
    }
}

/// An authenticated request to a ``GatewayRoute``.
public struct GatewayRequest: Sendable {
    /// The sender of the request.
    public let user: GatewayUser
    /// The request's body.
    public let body: [UInt8]
    fileprivate let head: Request
    private let parameters: Parameters

    fileprivate init(_ request: Request, _ context: Routes.Context, body: [UInt8], user: GatewayUser) {
        self.user = user
        self.body = body
        head = request
        parameters = context.parameters
    }

    /// Returns a percent-decoded parameter of the path.
    ///
    /// - Parameter name: The name between the braces in the route's path.
    /// - Throws: `OrchestraError` with `invalidArgument` if the path has no such parameter or it is not valid UTF-8.
    public func parameter(_ name: String) throws(OrchestraError) -> String {
        guard let value = parameters.get(name)?.percentDecoded else {
            throw OrchestraError(.invalidArgument, "The path parameter \"\(name)\" is missing or malformed.")
        }
        return value
    }

    /// Returns a parameter of the query string, or `nil` if it is absent.
    public func query(_ name: String) -> String? { head.uri.queryParameters[name[...]].map(String.init) }

    /// Returns the value of a header, or `nil` if it is absent. The name is not case-sensitive.
    public func header(_ name: String) -> String? { HTTPField.Name(name).flatMap { head.headers[$0] } }
}

/// The response of a ``GatewayRoute``.
public struct GatewayResponse: Sendable {
    /// The HTTP status code, from 200 to 599.
    public var status: Int
    /// The media type of the body.
    public var contentType: String
    /// Additional header fields.
    public var headers: [String: String] = [:]
    /// The body.
    public var body: [UInt8]

    /// Creates a response.
    ///
    /// - Parameters:
    ///   - status: The HTTP status code. The default is 200.
    ///   - contentType: The media type of the body. The default is plain text.
    ///   - body: The body. The default is empty.
    public init(status: Int = 200, contentType: String = "text/plain; charset=utf-8", body: [UInt8] = []) {
        self.status = status
        self.contentType = contentType
        self.body = body
    }

    /// Returns a response with a JSON body, in which a `Timestamp` is an RFC 3339 string.
    ///
    /// - Parameters:
    ///   - value: The body.
    ///   - status: The HTTP status code. The default is 200.
    /// - Throws: `OrchestraError` with `invalidArgument` if the value cannot be encoded.
    public static func json(_ value: some Encodable, status: Int = 200) throws(OrchestraError) -> GatewayResponse {
        GatewayResponse(status: status, contentType: "application/json", body: try JSONValue(encoding: value).jsonBytes)
    }

    var response: Response {
        let status = (200...599).contains(status) ? HTTPResponse.Status(code: status) : .internalServerError
        var response = Response.encoded(status, ByteBuffer(bytes: body), contentType: contentType)
        for (name, value) in headers {
            if let name = HTTPField.Name(name) { response.headers[name] = value }
        }
        return response
    }
}
