import OrchestraAgents
import OrchestraModels

/// Formats the events of a team's members for a terminal, which can stream only one of them at a time.
///
/// The first member that writes is streamed. The others appear with their complete messages.
struct MemberOutput {
    /// The id of the answer whose text is on the current line.
    private var streaming: String?
    /// The answers whose text has been streamed without a gap, and those that have had a gap.
    private var shown: Set<String> = []
    private var interrupted: Set<String> = []

    /// Returns the text to print before any other output for an event.
    mutating func text(for event: ConversationEvent) -> String? {
        guard case .member(let name, let id, let inner) = event else { return endLine() }
        switch inner {
        case .text(let piece):
            guard streaming ?? id == id, !interrupted.contains(id) else {
                interrupted.insert(id)
                return nil
            }
            shown.insert(id)
            return (exchange(&streaming, with: id) == nil ? "  [\(name)] " : "") + piece
        case .calling(let calls):
            let start = endLine(finishing: id) ?? ""
            shown.remove(id)
            interrupted.remove(id)
            return start + calls.map { "  [\(name)] \($0.name) \($0.arguments)\n" }.joined()
        case .message(let message) where message.role == .tool:
            return (endLine() ?? "") + "  [\(name)] → \(message.content.prefix(500))\n"
        case .message(let message) where message.toolCalls.isEmpty:
            let isComplete = shown.remove(id) != nil && interrupted.remove(id) == nil
            if isComplete { return streaming == id ? endLine(finishing: id) : nil }
            return (endLine() ?? "") + "  [\(name)] \(message.content)\n"
        case .restarted:
            interrupted.insert(id)
            return streaming == id ? endLine() : nil
        default: return nil
        }
    }

    /// Ends the streamed line. Unless its answer is finished, the complete message is printed later.
    private mutating func endLine(finishing finished: String? = nil) -> String? {
        guard let id = streaming.take() else { return nil }
        if id != finished { interrupted.insert(id) }
        return "\n"
    }
}
