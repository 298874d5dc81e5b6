import OrchestraAgents
import OrchestraCore
import OrchestraWorkflows

extension ResetPreview {
    /// The preview as `workflow reset --dry-run` prints it.
    var consoleText: String {
        var lines: [String] = []
        if !decisions.isEmpty { lines.append("Earlier decisions:") }
        lines += decisions.map { "  \($0.consoleText.asConsoleField)" }
        lines.append(effects.isEmpty ? "No step with a side effect runs again." : "Side effects that could repeat:")
        for effect in effects {
            lines.append("  \(effect.workflowID) \(effect.kind) \(effect.target): \(effect.input)".asConsoleField)
        }
        if isIncomplete { lines.append("  The run has more steps than this list shows.") }
        return lines.joined(separator: "\n")
    }
}
