import OrchestraCore
import OrchestraModels

/// The format of `POST /v1/chat/completions`.
struct ChatCompletionsAPI: CompletionAPI {
    let id: String
    let request: CompletionRequest
    let created: Timestamp

    static func request(from body: JSONValue) throws(Problem) -> CompletionRequest {
        if let count = body["n"]?.integerValue, count != 1 {
            throw .invalid("\"n\" is \(count), but an agent returns only one answer.", "Send separate requests.")
        }
        return try CompletionRequest(body, items: body["messages"]?.arrayValue ?? [], format: body["response_format"])
    }

    func document(text: String, reasoning: String, _ usage: TokenUsage) -> JSONValue {
        var message: JSONValue = ["role": "assistant", "content": .string(text), "refusal": nil]
        if !reasoning.isEmpty { message.set("reasoning_content", .string(reasoning)) }
        let choice: JSONValue = ["index": 0, "message": message, "logprobs": nil, "finish_reason": "stop"]
        return object("chat.completion", [("choices", [choice]), ("usage", json(usage))])
    }

    func events(for update: CompletionUpdate) -> [CompletionEvent] {
        switch update {
        case .start: return [chunk(["role": "assistant", "content": ""])]
        case .chunk(.text(let text)): return [chunk(["content": .string(text)])]
        case .chunk(.reasoning(let text)): return [chunk(["reasoning_content": .string(text)])]
        case .failure(let problem): return [CompletionEvent(data: problem.asOpenAIError.jsonText)]
        case .end(let usage):
            let counts = object("chat.completion.chunk", [("choices", []), ("usage", json(usage))])
            return [chunk([:], finishReason: "stop")]
                + (request.wantsUsage ? [CompletionEvent(data: counts.jsonText)] : [])
                + [CompletionEvent(data: "[DONE]")]
        }
    }

    private func chunk(_ delta: JSONValue, finishReason: JSONValue = .null) -> CompletionEvent {
        let choice: JSONValue = ["index": 0, "delta": delta, "logprobs": nil, "finish_reason": finishReason]
        return CompletionEvent(data: object("chat.completion.chunk", [("choices", [choice])]).jsonText)
    }

    private func object(_ kind: String, _ members: [JSONValue.Member]) -> JSONValue {
        .object(
            [
                ("id", .string(id)), ("object", .string(kind)),
                ("created", .integer(Int(created.millisecondsSinceEpoch / 1_000))), ("model", .string(request.model)),
            ] + members)
    }

    private func json(_ usage: TokenUsage) -> JSONValue {
        [
            "prompt_tokens": .integer(usage.inputTokens), "completion_tokens": .integer(usage.outputTokens),
            "total_tokens": .integer(usage.totalTokens),
            "prompt_tokens_details": ["cached_tokens": .integer(usage.cachedInputTokens)],
            "completion_tokens_details": ["reasoning_tokens": .integer(usage.reasoningTokens)],
        ]
    }
}
