import OrchestraModels

/// The way in which a tool call has ended, and what the model is told about it.
struct ToolResult: Codable, Sendable, Hashable {
    var outcome: ToolOutcome
    /// The tool's output if the call has succeeded. Otherwise, it is the explanation.
    var content: MessageContent
    /// The passages that the output offers to the model.
    var citations: [Citation] = []

    static func succeeded(_ content: MessageContent, citations: [Citation] = []) -> ToolResult {
        ToolResult(outcome: .succeeded, content: content, citations: citations)
    }

    static func failed(_ reason: String) -> ToolResult {
        ToolResult(outcome: .failed, content: MessageContent(reason))
    }

    static func rejected(_ reason: String) -> ToolResult {
        ToolResult(outcome: .rejected, content: MessageContent(reason))
    }

    static func rejectedByMiddleware(_ reason: String) -> ToolResult {
        .rejected("The call was not allowed. \(reason)")
    }

    static func unknown(_ reason: String) -> ToolResult {
        ToolResult(outcome: .unknown, content: "The outcome of this call is unknown. \(reason)")
    }

    static let interrupted = ToolResult(
        outcome: .interrupted, content: "The user interrupted this call. It may or may not have taken effect.")

    static let handoff = ToolResult.succeeded("The conversation was handed off to you. Continue it.")

    /// Returns the message that a model receives. Most providers have no field for the outcome, so the text states it.
    func message(answering callID: String) -> ChatMessage {
        var shown = content
        switch outcome {
        case .succeeded: break
        case .rejected: shown.text = "Rejected. \(content.text)"
        case .failed, .interrupted, .unknown: shown.text = "Error: \(content.text)"
        }
        var message = ChatMessage(.tool, parts: shown.parts, toolCallID: callID)
        message.toolOutcome = outcome
        message.citations = citations
        return message
    }
}
