package import Logging
package import OrchestraCore

extension Logger {
    /// Writes an audit line, whatever the log level is. The line has no content of the request.
    ///
    /// - Parameters:
    ///   - action: The operation, such as `trigger` or `decide`.
    ///   - caller: The identity that asked for it.
    ///   - workflow: The id of the workflow, if the operation has one.
    ///   - details: Further fields.
    package func audit(_ action: String, by caller: Caller, workflow: String?, _ details: Metadata = [:]) {
        var logger = self
        logger.logLevel = Swift.min(logLevel, .notice)
        let fields: Metadata = [
            "audit": "true", "action": "\(action)", "tenant": "\(caller.visiting(workflow ?? "").tenant ?? "-")",
            "user": "\(caller.user ?? "-")", "key": "\(caller.keyID ?? "-")", "workflow": "\(workflow ?? "-")",
        ]
        logger.notice("\(action) by \(caller.user ?? "anonymous")", metadata: fields.merging(details) { $1 })
    }
}
