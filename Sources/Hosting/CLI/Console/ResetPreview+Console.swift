import OrchestraAgents
import OrchestraCore
import OrchestraWorkflows

extension ResetPreview {
    /// The number of characters of an input or a request that a line shows.
    private static let excerptLength = 120

    /// The preview as `workflow reset --dry-run` prints it.
    var consoleText: String {
        var lines: [String] = []
        if !decisions.isEmpty { lines.append("Earlier decisions:") }
        for past in decisions {
            let verdict = past.decision.resolution?.rawValue ?? (past.decision.isApproved ? "approved" : "rejected")
            let approver = past.decision.isTimedOut ? "timeout" : past.decision.decidedBy ?? "anonymous"
            let details = ResetPreview.excerpt(past.decision.edited ?? past.details)
            let edited = past.decision.edited == nil ? "" : " (edited)"
            lines.append("  \(past.id) \(verdict) by \(approver): \(past.title) \(details)\(edited)")
        }
        lines.append(effects.isEmpty ? "No step with a side effect runs again." : "Side effects that could repeat:")
        for effect in effects {
            lines.append(
                "  \(effect.workflowID) \(effect.kind) \(effect.target): \(ResetPreview.excerpt(effect.input))")
        }
        if isIncomplete { lines.append("  The run has more steps than this list shows.") }
        return lines.joined(separator: "\n")
    }

    private static func excerpt(_ text: String) -> String {
        text.prefix(excerptLength).split(whereSeparator: \.isNewline).joined(separator: " ")
    }
}
