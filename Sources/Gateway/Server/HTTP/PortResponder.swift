import HTTPTypes
import Hummingbird
import Logging
import NIOHTTP1
import OrchestraCore
import OrchestraTransport

/// Handles every request on a port. It calls the endpoint, converts errors to problem documents, and records metrics.
struct PortResponder: HTTPResponder {
    typealias Context = Routes.Context

    let answer: Routes.Handler
    let browsers: OriginPolicy
    /// Whether a connection may have more than one request.
    let keepsConnections: Bool
    /// The request metrics, or `nil` if the port records none.
    let metrics: GatewayMetrics?
    /// Whether callers see the details of internal errors, which can contain the addresses of silos and models.
    let revealsInternalErrors: Bool
    let logger: Logger
    private let hidden = LogLimiter()

    init(
        answer: @escaping Routes.Handler, browsers: OriginPolicy, keepsConnections: Bool, metrics: GatewayMetrics?,
        revealsInternalErrors: Bool, logger: Logger
    ) {
        self.answer = answer
        self.browsers = browsers
        self.keepsConnections = keepsConnections
        self.metrics = metrics
        self.revealsInternalErrors = revealsInternalErrors
        self.logger = logger
    }

    func respond(to request: Request, context: Context) async throws -> Response {
        var response = try await handle(request, context: context)
        // The HTTP decoder stops after a request for another protocol, so a later request would get no response.
        let asksForUpgrade = request.method == .connect || request.headers.contains(.upgrade)
        let refusesUpgrade = asksForUpgrade && response.status != .switchingProtocols
        if !keepsConnections || refusesUpgrade { response.headers[.connection] = "close" }
        return request.method == .head ? response.createHeadResponse() : response
    }

    private func handle(_ request: Request, context: Context) async throws -> Response {
        let start = ContinuousClock.now
        var response: Response
        // This check precedes every comparison with a text of the request, even with its path.
        guard !PortResponder.hasLongRunOfMarks(request) else {
            let detail = "The URL or a header has more than 30 combining marks in a row."
            return Problem.invalid(detail, "Remove them.").response(path: "/")
        }
        do {
            try browsers.check(request)
            if let preflight = browsers.preflight(request) { return preflight }
            response = try await answer(request, context)
        } catch let problem as Problem {
            response = forCaller(problem, request: request, context: context).response(path: request.uri.path)
        } catch let error as OrchestraError {
            response = forCaller(Problem(error), request: request, context: context).response(path: request.uri.path)
        } catch is CancellationError {
            response = Problem(
                .serviceUnavailable, code: "unavailable", detail: "This gateway is shutting down.",
                nextStep: "Use another gateway.",
                retryAfter: 1
            ).response(path: request.uri.path)
        } catch let error as HTTPParserError {
            // The rest of the request is not valid HTTP. The server responds with 400 and closes the connection.
            throw error
        } catch {
            // Usually the connection broke during the body, so the client never reads this response.
            logger.warning("A request failed", metadata: ["path": "\(request.uri.path)", "error": "\(error)"])
            response = Problem(
                .internalServerError, code: "internalError", detail: "The request failed because of an internal error."
            )
            .response(path: request.uri.path)
        }
        metrics?.record(route: context.endpointPath ?? "none", status: response.status.code, took: .now - start)
        browsers.allow(request, &response)
        return response
    }

    private static func hasLongRunOfMarks(_ request: Request) -> Bool {
        func isHostile(_ text: String?) -> Bool {
            text.map { !CombiningMarks.limited(in: $0).hasSameBytes(as: $0) } ?? false
        }
        return isHostile(request.head.path) || isHostile(request.head.authority)
            || request.headers.contains { isHostile($0.value) }
    }

    /// Returns a problem in the form that the caller receives.
    private func forCaller(_ problem: Problem, request: Request, context: Context) -> Problem {
        var problem = redacted(problem, request)
        // An OpenAI client may call an endpoint that Orchestra does not have, such as /v1/embeddings.
        let isUnmatched = problem.isUnmatchedRoute && request.uri.path.hasPrefix("/v1/")
        if ChatEndpoint.endpoints.contains(context.endpointPath ?? "") || isUnmatched {
            problem.isForOpenAIClient = true
        }
        return problem
    }

    private func redacted(_ problem: Problem, _ request: Request) -> Problem {
        guard !revealsInternalErrors, problem.isInternal else { return problem }
        if let suppressed = hidden.admit(problem.code, now: .now) {
            logger.warning(
                "A request failed",
                metadata: ["path": "\(request.uri.path)", "error": "\(problem.detail)", "suppressed": "\(suppressed)"])
        }
        var problem = problem
        problem.detail = "The cluster cannot handle this request right now."
        problem.nextStep = "Retry in a moment. See the gateway's log for details."
        return problem
    }
}
