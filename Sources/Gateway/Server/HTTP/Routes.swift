import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraGrains
import OrchestraTransport

/// The endpoints of an HTTP port. It wraps Hummingbird's router, and lists the valid routes in 404 and 405 responses.
///
/// To add an endpoint, declare its types in `APITypes`, and register a handler. The handler's signature determines how
/// the body is decoded and checked, and what the OpenAPI document says about the request and the response.
///
/// ```swift
/// routes.post("/v1/things", Endpoint("addThing", summary: "Adds a thing.", for: .runWorkflows)) {
///     (body: API.AddThingRequest, request, context) in
///     try Reply(API.Thing(name: body.name))
/// }
/// ```
package struct Routes {
    /// The per-request state that a handler receives.
    struct Context: RequestContext {
        var coreContext: CoreRequestContextStorage
        fileprivate(set) var scope = RequestScope.publicRequest
        /// The request's audit line, or `nil` if the request is not audited.
        fileprivate(set) var audit: AuditLog.Entry?
        let channel: any Channel
        /// The memory of the request's connection that no caller's limits count.
        let memory = ConnectionMemory.Account.current

        init(source: ApplicationRequestContextSource) {
            coreContext = CoreRequestContextStorage(source: source)
            channel = source.channel
        }

        var principal: Principal { scope.principal }

        /// The address that the request came from.
        var peer: String { channel.remoteAddress?.ipAddress ?? "?" }

        /// The name under which limits count the sender's address.
        var limitedAddress: String { memory?.address ?? peer }

        /// The identity that travels with the request's work.
        var caller: Caller { principal.caller }

        /// The identity that per-caller limits apply to: the API key, the token's subject or the peer address, grouped
        /// by tenant.
        var holder: ConcurrencyLimiter.Holder {
            ConcurrencyLimiter.Holder(caller.keyID ?? caller.ownerID ?? limitedAddress, group: caller.tenant)
        }
    }

    /// A request handler. It throws a ``Problem`` or an `OrchestraError` to send an error response.
    typealias Handler = @Sendable (Request, Context) async throws -> Response
    /// A handler for a request whose body it does not need, or reads itself.
    typealias BodylessHandler<Result> = @Sendable (Request, Context) async throws -> Result
    /// A handler for a request with a JSON body. The request counts against the gateway's limits until it returns.
    typealias BodyHandler<Body, Result> = @Sendable (Body, Request, Context) async throws -> Result

    struct Known: Sendable {
        var path: RouterPath
        var endpoints: [(method: HTTPRequest.Method, endpoint: Endpoint)]
    }

    /// The maximum total size of the heads of the requests whose handlers have not returned, in bytes.
    private static let maximumHeadBytes = 256 << 20

    let router = Router(context: Context.self)
    let access: Access
    private let system: OrchestraClient
    private let audit: AuditLog?
    private let bodies: RequestBodies
    /// Limits authenticated requests until their handlers return. A request can wait for its tenant's threads after its
    /// connection has closed, where no other limit counts it.
    private let handlerLimiter: ConcurrencyLimiter
    private(set) var known: [Known] = []

    package init() {
        self.init(access: .unrestricted, system: .unconnected, audit: nil, bodies: RequestBodies(GatewayLimits()))
    }

    /// Creates an empty routing table.
    ///
    /// - Parameters:
    ///   - access: The policy that authenticates and authorizes callers.
    ///   - system: The gateway's own client, through which requests reach the cluster as their senders.
    ///   - audit: The log that records their requests, or `nil` for none.
    ///   - bodies: Reads the bodies of requests within the gateway's limits.
    init(access: Access, system: OrchestraClient, audit: AuditLog?, bodies: RequestBodies) {
        self.system = system
        self.bodies = bodies
        handlerLimiter = ConcurrencyLimiter(
            maximumCount: bodies.limits.maximumConnections, maximumBytes: Routes.maximumHeadBytes)
        self.access = access
        self.audit = audit
    }

    /// Adds a `GET` and `HEAD` endpoint.
    ///
    /// In `path`, `{name}` matches one non-empty segment. Its percent-encoded value is in `context.parameters`.
    mutating func get(_ path: RouterPath, _ endpoint: Endpoint, handler: @escaping BodylessHandler<some EndpointResult>)
    {
        on(.get, path: path, endpoint: endpoint, handler: handler)
        on(.head, path: path, endpoint: endpoint, handler: handler)
    }

    mutating func post(
        _ path: RouterPath, _ endpoint: Endpoint, handler: @escaping BodylessHandler<some EndpointResult>
    ) {
        on(.post, path: path, endpoint: endpoint, handler: handler)
    }

    mutating func post<Body: APIRequest>(
        _ path: RouterPath, _ endpoint: Endpoint, handler: @escaping BodyHandler<Body, some EndpointResult>
    ) {
        on(.post, path: path, endpoint: endpoint, handler: handler)
    }

    mutating func patch<Body: APIRequest>(
        _ path: RouterPath, _ endpoint: Endpoint, handler: @escaping BodyHandler<Body, some EndpointResult>
    ) {
        on(.patch, path: path, endpoint: endpoint, handler: handler)
    }

    mutating func delete(
        _ path: RouterPath, _ endpoint: Endpoint, handler: @escaping BodylessHandler<some EndpointResult>
    ) {
        on(.delete, path: path, endpoint: endpoint, handler: handler)
    }

    private mutating func on<Result: EndpointResult>(
        _ method: HTTPRequest.Method, path: RouterPath, endpoint: Endpoint, handler: @escaping BodylessHandler<Result>
    ) {
        var described = endpoint
        described.responseContents = Result.contents
        // A request with a body is counted when that body has arrived.
        let isCounted = endpoint.lifetime == .short && endpoint.requestBody == nil
        add(method, path: path, endpoint: described) { [bodies] request, context in
            let result =
                isCounted
                ? try await bodies.admitInTurn(context) { try await handler(request, context) }
                : try await handler(request, context)
            return try await result.response(status: endpoint.status)
        }
    }

    private mutating func on<Body: APIRequest, Result: EndpointResult>(
        _ method: HTTPRequest.Method, path: RouterPath, endpoint: Endpoint,
        handler: @escaping BodyHandler<Body, Result>
    ) {
        var described = endpoint
        if Body.self != API.Empty.self { described.requestBody = .json(Body.self) }
        // A body is required if the type cannot be decoded from a missing one.
        described.needsBody = (try? Body(body: .none)) == nil
        described.responseContents = Result.contents
        add(method, path: path, endpoint: described) { [bodies] request, context in
            let result = try await bodies.decode(request, context: context, mayBeLarge: endpoint.acceptsLargeBody) {
                body in
                try await handler(body, request, context)
            }
            return try await result.response(status: endpoint.status)
        }
    }

    /// Adds a `GET` endpoint whose response does not depend on the request. Callers do not need to import Hummingbird.
    ///
    /// `make` returns the body. If it throws, the response is the error's problem document.
    package mutating func page(
        _ path: String, contentType: String = "application/json",
        _ make: @escaping @Sendable () async throws -> [UInt8]
    ) {
        get(RouterPath(path), Endpoint(public: path)) { _, _ in
            Response.encoded(.ok, ByteBuffer(bytes: try await make()), contentType: contentType)
        }
    }

    /// Adds an endpoint whose `requestBody` and `responseContents` the caller has set.
    mutating func add(
        _ method: HTTPRequest.Method, path: RouterPath, endpoint: Endpoint, handler: @escaping Handler
    ) {
        router.on(path, method: method) { [access, system, audit, handlerLimiter] request, context in
            var context = context
            // Hummingbird stores the route here. Metrics use it as their label.
            context.coreContext.endpointPath.value = endpoint.name
            guard !endpoint.scopes.isEmpty else { return try await handler(request, context) }
            do throws(Problem) {
                let principal = try await access.authenticate(request.headers, from: context.limitedAddress)
                context.scope = RequestScope(
                    principal, access: access, system: system, timeout: endpoint.lifetime.timeout)
                // The rate limit comes first and is not audited, so that it also bounds a caller's audit lines.
                try access.checkRate(of: context.holder.name)
                context.audit = audit?.entry(for: endpoint, request: request, context: context)
                try access.check(principal, hasAnyOf: endpoint.scopes)
            } catch {
                context.audit?.write(status: "\(error.status.code)")
                audit?.logRejection(error, endpoint: endpoint, context: context)
                throw error
            }
            let headSize = request.head.memorySize
            let holder = context.caller.homeTenant == .none ? nil : context.holder
            guard handlerLimiter.acquire(bytes: headSize, for: holder) else {
                context.audit?.write(status: "503")
                throw Problem(
                    .serviceUnavailable, code: "overloaded", detail: "Too many requests are already in progress.",
                    nextStep: "Retry in a second.", retryAfter: 1)
            }
            defer { handlerLimiter.release(bytes: headSize, for: holder) }
            context.memory?.transferHead(size: headSize)
            // If the gateway crashes before it responds, this line remains.
            context.audit?.write(status: "received")
            do {
                var response = try await context.caller.homeTenant.withOwnThreads {
                    try await handler(request, context)
                }
                if let account = context.scope.blobAccount {
                    try response.countUntilSent(in: account, context: context, method: request.method)
                }
                context.audit?.write(status: "\(response.status.code)")
                return response
            } catch {
                let problem = error as? Problem ?? (error as? OrchestraError).map { Problem($0) }
                // A request that fails may still have had an effect, such as a tool call before the model's error.
                context.audit?.write(status: "\((problem?.status ?? .internalServerError).code)")
                throw error
            }
        }
        if let index = known.firstIndex(where: { $0.path == path }) {
            known[index].endpoints.append((method, endpoint))
        } else {
            known.append(Known(path: path, endpoints: [(method, endpoint)]))
        }
    }

    /// Returns the handler that routes requests and throws their errors. Do not add endpoints after this call.
    func build() -> Handler {
        let unmatched = UnmatchedRouteMiddleware(known: known)
        // Middleware that is added after all endpoints runs only if no endpoint matches.
        router.add(middleware: unmatched)
        let responder = router.buildResponder()
        return { request, context in
            let path = request.uri.path
            // The router would skip empty segments.
            guard !path.hasEmptySegment else { throw unmatched.problem(at: path) }
            return try await responder.respond(to: request, context: context)
        }
    }
}

/// Handles requests that match no endpoint. It throws 405 with `Allow` for a wrong method, and 404 for an unknown path.
private struct UnmatchedRouteMiddleware: RouterMiddleware {
    typealias Context = Routes.Context

    let known: [Routes.Known]

    func handle(
        _ request: Request, context: Context, next: @concurrent (Request, Context) async throws -> Response
    ) async throws -> Response {
        let path = request.uri.path
        let segments = path.split(separator: "/")
        let match = known.first { route in
            route.path.count == segments.count && zip(route.path, segments).allSatisfy { $0 ~= $1 }
        }
        guard let match else { throw problem(at: path) }
        let allowed = match.endpoints.map(\.method.rawValue).sorted()
        var problem = Problem(
            .methodNotAllowed, code: "methodNotAllowed",
            detail: "\(request.method.rawValue) is not allowed for \(path).",
            nextStep: "Use \(allowed.joined(separator: " or ")).")
        problem.allow = allowed.joined(separator: ", ")
        problem.isUnmatchedRoute = true
        throw problem
    }

    func problem(at path: String) -> Problem {
        let paths = known.map { route in
            let methods = route.endpoints.map(\.method).filter { $0 != .head }.map(\.rawValue)
            return "\(methods.joined(separator: " and ")) \(route.path)"
        }
        var problem = Problem(
            .notFound, code: "notFound", detail: "There is no endpoint at \(path).",
            nextStep: "The endpoints are \(paths.joined(separator: ", ")).")
        problem.isUnmatchedRoute = true
        return problem
    }
}

extension String {
    /// Whether the path contains `//`, or ends with `/` and is not the root.
    fileprivate var hasEmptySegment: Bool {
        var previous: UInt8 = 0
        for byte in utf8 {
            if byte == UInt8(ascii: "/"), previous == byte { return true }
            previous = byte
        }
        return previous == UInt8(ascii: "/") && utf8.count > 1
    }
}
