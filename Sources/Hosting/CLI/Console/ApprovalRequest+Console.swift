import OrchestraCore
import OrchestraWorkflows

extension ApprovalRequest {
    /// The whole request, as an approver sees it on the command line.
    var consoleText: String {
        var fields = [("Title", title), ("Details", details)]
        if case .unknownOutcome(let error) = kind { fields.append(("Error", error)) }
        fields += [
            ("Requester", requester ?? "anonymous"),
            ("Contributors", contributors.joined(separator: ", ")),
            ("Approvers", approvers),
            ("Step", step),
            ("Deadline", deadline.rfc3339),
        ]
        fields += pastDecisions.map { ("Earlier decision", $0.consoleText) }
        let lines = fields.filter { !$0.1.isEmpty }.map { name, value in "  \(name): \(value.asConsoleField)" }
        return (["Request \(shellArgument)"] + lines).joined(separator: "\n")
    }

    /// The request's id in a form that can be pasted into a shell.
    var shellArgument: String { id.shellQuoted.asConsoleField }
}

extension PastDecision {
    /// The decision, its approver and its subject.
    var consoleText: String {
        let verdict = decision.resolution?.rawValue ?? (decision.isApproved ? "approved" : "rejected")
        let approver = decision.isTimedOut ? "timeout" : decision.decidedBy ?? "anonymous"
        let subject = decision.edited.map { "\($0) (edited)" } ?? details
        return "\(id) \(verdict) by \(approver): \(title) \(subject)"
    }
}

extension String {
    /// The untrusted text with all its characters visible. Its further lines are marked, so that they cannot pass for
    /// the command's own output.
    var asConsoleField: String {
        escapingInvisibleCharacters.split(separator: "\n", omittingEmptySubsequences: false)
            .joined(separator: "\n    | ")
    }
}
