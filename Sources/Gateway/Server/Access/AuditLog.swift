import HTTPTypes
import Hummingbird
import Logging
import NIOCore
import OrchestraCore
import OrchestraGrains
import OrchestraTransport
import Synchronization

/// Logs what authenticated callers do through a gateway, and which requests were rejected. It never logs a request's
/// content.
///
/// Anonymous callers of an open gateway have no identity to record. Silos log the decisions, resets and forks of all
/// callers.
struct AuditLog: Sendable {
    /// The facts that an endpoint adds to the audit line of one request.
    final class Entry: Sendable {
        private let logger: Logger
        private let action: String
        private let caller: Caller
        private let facts: Mutex<(workflow: String?, details: Logger.Metadata)>

        fileprivate init(_ logger: Logger, action: String, caller: Caller, details: Logger.Metadata) {
            self.logger = logger
            self.action = action
            self.caller = caller
            facts = Mutex((nil, details))
        }

        /// Records the workflow that the request starts or changes, and further fields of the line.
        func note(workflow: String? = nil, _ details: [String: String] = [:]) {
            facts.withLock { facts in
                facts.workflow = workflow ?? facts.workflow
                for (name, value) in details { facts.details[name] = "\(value.truncated(toBytes: 700))" }
            }
        }

        /// Writes one line. Each request is logged before its work begins, in case the gateway crashes, and again with
        /// its result.
        ///
        /// - Parameter status: The HTTP status, `received` or `started`.
        func write(status: String) {
            let (workflow, details) = facts.withLock { $0 }
            logger.audit(action, by: caller, workflow: workflow, details.merging(["status": "\(status)"]) { $1 })
        }
    }

    private let logger: Logger
    private let rejections = LogLimiter()

    init(_ logger: Logger) { self.logger = logger }

    /// Returns the entry for a request, or `nil` if the request only reads or its caller is anonymous.
    func entry(for endpoint: Endpoint, request: Request, context: Routes.Context) -> Entry? {
        guard context.caller.user != nil, request.method != .get, request.method != .head else { return nil }
        return Entry(
            logger, action: endpoint.name, caller: context.caller,
            details: ["at": "\(request.uri.path.truncated(toBytes: 2_000))", "from": "\(context.peer)"])
    }

    /// Logs a rejected request, at most once a minute for each address and error code.
    func logRejection(_ problem: Problem, endpoint: Endpoint, context: Routes.Context) {
        guard let suppressed = rejections.admit("\(context.peer) \(problem.code)", now: .now) else { return }
        logger.warning(
            "Rejected a request to \(endpoint.name)",
            metadata: ["reason": "\(problem.detail)", "from": "\(context.peer)", "suppressed": "\(suppressed)"])
    }
}
