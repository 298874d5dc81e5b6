import HTTPTypes
import Hummingbird
import Logging
import NIOCore
import OrchestraCore
import OrchestraTransport

/// Says in the log who did what through a gateway, and who was turned away. Nothing of what requests carried is in it.
///
/// Only callers with a key have a name that means something, so what others do at an open gateway is not written down.
struct AuditLog: Sendable {
    private let logger: Logger
    private let refusals = LogLimiter()

    init(_ logger: Logger) { self.logger = logger }

    /// - Parameter place: what has been made; `nil`: what the request was for.
    func done(
        _ endpoint: Endpoint, _ request: Request, _ status: HTTPResponse.Status, at place: String? = nil,
        _ context: Routes.Context
    ) {
        guard let name = context.caller.name, request.method != .get, request.method != .head else { return }
        logger.notice(
            "\(endpoint.name) by \(name)",
            metadata: [
                "at": "\(place ?? request.uri.path)", "status": "\(status.code)",
                "from": "\(context.peer)",
            ])
    }

    /// At most one line a minute for each address and reason.
    func refused(_ problem: Problem, _ endpoint: Endpoint, _ context: Routes.Context) {
        guard let suppressed = refusals.admit("\(context.peer) \(problem.code)", now: .now) else { return }
        logger.warning(
            "refused \(endpoint.name)",
            metadata: ["reason": "\(problem.detail)", "from": "\(context.peer)", "suppressed": "\(suppressed)"])
    }
}
