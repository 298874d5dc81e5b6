import OrchestraCore
import OrchestraModels

/// The format of `POST /v1/chat/completions`.
struct ChatCompletionsAPI: CompletionAPI {
    static let eventTypes: [any APIEvent.Type] = [API.ChatCompletion.self, API.ChatCompletionFailure.self]

    let id: String
    let request: CompletionRequest
    let created: Timestamp

    static func request(from body: API.ChatCompletionRequest) throws(Problem) -> CompletionRequest {
        if let count = body.choiceCount, count != 1 {
            throw .invalid("\"n\" is \(count), but an agent returns only one answer.", "Send separate requests.")
        }
        try CompletionRequest.check(toolChoice: body.toolChoice, named: "tool_choice")
        try CompletionRequest.check(toolChoice: body.functionCall, named: "function_call")
        var request = try CompletionRequest(model: body.model, items: body.messages, format: body.responseFormat)
        request.isStreamed = body.stream ?? false
        request.isStored = body.store ?? true
        request.wantsUsage = body.streamOptions?.includeUsage ?? false
        request.includesReasoning = body.includeReasoning ?? false
        return request
    }

    func document(text: String, reasoning: String, _ usage: TokenUsage) -> API.ChatCompletion {
        let message = API.ChatCompletion.Message(content: text, reasoningContent: reasoning.isEmpty ? nil : reasoning)
        let choice = API.ChatCompletion.Choice(message: message, finishReason: "stop")
        return completion("chat.completion", choices: [choice], usage: usage)
    }

    func events(for update: CompletionUpdate) -> [CompletionEvent] {
        typealias Delta = API.ChatCompletion.Delta
        switch update {
        case .start: return [chunk(Delta(role: "assistant", content: ""))]
        case .chunk(.text(let text)): return [chunk(Delta(content: text))]
        case .chunk(.reasoning(let text)): return [chunk(Delta(reasoningContent: text))]
        case .failure(let problem):
            return [CompletionEvent(data: API.ChatCompletionFailure(error: problem.asOpenAIError).json.jsonText)]
        case .end(let usage):
            let counts = completion("chat.completion.chunk", choices: [], usage: usage)
            return [chunk(Delta(), finishReason: "stop")]
                + (request.wantsUsage ? [CompletionEvent(data: counts.json.jsonText)] : [])
                + [CompletionEvent(data: "[DONE]")]
        }
    }

    private func chunk(_ delta: API.ChatCompletion.Delta, finishReason: String? = nil) -> CompletionEvent {
        let choice = API.ChatCompletion.Choice(delta: delta, finishReason: finishReason)
        return CompletionEvent(data: completion("chat.completion.chunk", choices: [choice], usage: nil).json.jsonText)
    }

    private func completion(_ kind: String, choices: [API.ChatCompletion.Choice], usage: TokenUsage?)
        -> API.ChatCompletion
    {
        let counts = usage.map { usage in
            API.ChatCompletion.Usage(
                promptTokens: usage.inputTokens, completionTokens: usage.outputTokens, totalTokens: usage.totalTokens,
                promptDetails: API.InputTokenDetails(cachedTokens: usage.cachedInputTokens),
                completionDetails: API.OutputTokenDetails(reasoningTokens: usage.reasoningTokens))
        }
        return API.ChatCompletion(
            id: id, object: kind, created: Int(created.millisecondsSinceEpoch / 1_000), model: request.model,
            choices: choices, usage: counts)
    }
}
