import OrchestraCore

/// Estimates token counts without a tokenizer.
package enum TokenEstimate {
    /// The assumed number of bytes per token. English text has about four, so most estimates are a little high.
    package static let bytesPerToken = 3
    /// The assumed size of an image or a document, in bytes of text. Providers charge for pixels and pages instead.
    fileprivate static let attachmentBytes = 4_800
}

extension ChatMessage {
    /// The approximate size of the message in a prompt, in bytes.
    package var promptBytes: Int {
        let calls = toolCalls.reduce(0) { $0 + $1.name.utf8.count + $1.arguments.utf8.count + 20 }
        return parts.reduce(calls + 20) { sum, part in
            switch part {
            case .text(let text), .reasoning(let text): sum + text.utf8.count
            case .image, .file: sum + TokenEstimate.attachmentBytes
            }
        }
    }
}

extension ChatRequest {
    /// The approximate size of the messages and the tool definitions, in bytes.
    package var promptBytes: Int {
        messages.reduce(0) { $0 + $1.promptBytes }
            + tools.reduce(0) {
                $0 + $1.name.utf8.count + $1.description.utf8.count + $1.parameters.jsonBytes.count + 50
            }
    }

    /// An upper bound on the request's input tokens, based on at most one token per byte.
    package var maximumInputTokens: Int { tokensRead ?? promptBytes }
}

extension ChatResponse {
    /// Returns the usage with an estimate for each count that the server did not report.
    package func completeUsage(for request: ChatRequest) -> TokenUsage {
        let bytesPerToken = request.isLimited ? 1 : TokenEstimate.bytesPerToken
        var usage = usage ?? TokenUsage(inputTokens: 0, outputTokens: 0)
        if usage.inputTokens == 0 {
            usage.inputTokens = min(request.promptBytes / bytesPerToken, request.maximumInputTokens)
            usage.isEstimated = true
        }
        if usage.outputTokens == 0, self.usage == nil || !message.parts.isEmpty || !message.toolCalls.isEmpty {
            usage.outputTokens = message.promptBytes / bytesPerToken
            usage.isEstimated = true
        }
        return usage
    }
}
