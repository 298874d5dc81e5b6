import OrchestraCore
import OrchestraModels

/// The format of `POST /v1/responses`. The output is one message, because the agent runs its tools itself.
struct ResponsesAPI: CompletionAPI {
    /// The author's name of the user message that holds a request's instructions.
    static let instructionsAuthor = "instructions"

    private let id: String
    private let request: CompletionRequest
    private let created: Timestamp
    /// The text that has been streamed so far.
    private var text = ""
    private var sequenceNumber = 0

    init(id: String, request: CompletionRequest, created: Timestamp) {
        self.id = id
        self.request = request
        self.created = created
    }

    static func request(from body: JSONValue) throws(Problem) -> CompletionRequest {
        for name in ["background", "conversation", "prompt"] where ![.null, false].contains(body[name] ?? .null) {
            throw .invalid("\"\(name)\" is not supported.", "Remove it. To continue a chat, send previous_response_id.")
        }
        let input =
            body["input"]?.stringValue.map { [["role": "user", "content": .string($0)]] } ?? body["input"]?.arrayValue
        var request = try CompletionRequest(body, items: input ?? [], format: body["text"]?["format"])
        if let instructions = body["instructions"]?.stringValue, !instructions.isEmpty {
            request.messages.insert(ChatMessage(.user, instructions, name: instructionsAuthor), at: 0)
        }
        request.previousResponse = body["previous_response_id"]?.stringValue
        request.includesReasoning = false
        return request
    }

    func document(text: String, reasoning: String, _ usage: TokenUsage) -> JSONValue {
        var response = response("completed", output: [message(text)])
        response.set(
            "usage",
            [
                "input_tokens": .integer(usage.inputTokens),
                "input_tokens_details": [
                    "cached_tokens": .integer(usage.cachedInputTokens),
                    "cache_write_tokens": .integer(usage.cacheWriteTokens),
                ],
                "output_tokens": .integer(usage.outputTokens),
                "output_tokens_details": ["reasoning_tokens": .integer(usage.reasoningTokens)],
                "total_tokens": .integer(usage.totalTokens),
            ])
        return response
    }

    mutating func events(for update: CompletionUpdate) -> [CompletionEvent] {
        let place: [JSONValue.Member] = [("item_id", messageID), ("output_index", 0), ("content_index", 0)]
        switch update {
        case .start:
            let response = response("in_progress", output: [])
            return [
                event("response.created", [("response", response)]),
                event("response.in_progress", [("response", response)]),
                event("response.output_item.added", [("output_index", 0), ("item", message(nil))]),
                event("response.content_part.added", place + [("part", part(""))]),
            ]
        case .chunk(.reasoning): return []
        case .chunk(.text(let piece)):
            text += piece
            return [event("response.output_text.delta", place + [("delta", .string(piece)), ("logprobs", [])])]
        case .end(let usage):
            return [
                event("response.output_text.done", place + [("text", .string(text)), ("logprobs", [])]),
                event("response.content_part.done", place + [("part", part(text))]),
                event("response.output_item.done", [("output_index", 0), ("item", message(text))]),
                event("response.completed", [("response", document(text: text, reasoning: "", usage))]),
            ]
        case .failure(let problem):
            let error = problem.asOpenAIError["error"] ?? .null
            var response = response("failed", output: [])
            response.set("error", ["code": "server_error", "message": error["message"] ?? .null])
            // OpenAI's clients raise an exception only for an event that has an `error` member.
            return [event("response.failed", [("response", response), ("error", error)])]
        }
    }

    private var messageID: JSONValue { .string("msg_\(id)") }

    private mutating func event(_ type: String, _ members: [JSONValue.Member]) -> CompletionEvent {
        defer { sequenceNumber += 1 }
        let json = JSONValue.object([("type", .string(type)), ("sequence_number", .integer(sequenceNumber))] + members)
        return CompletionEvent(name: type, data: json.jsonText)
    }

    private func response(_ status: JSONValue, output: [JSONValue]) -> JSONValue {
        [
            "id": .string(id), "object": "response",
            "created_at": .integer(Int(created.millisecondsSinceEpoch / 1_000)),
            "status": status, "model": .string(request.model), "output": .array(output), "error": nil,
            "incomplete_details": nil, "previous_response_id": .string(request.previousResponse),
            "parallel_tool_calls": true, "tool_choice": "auto", "tools": [], "usage": nil,
        ]
    }

    /// Returns the output message. Pass `nil` for a message that has just started.
    private func message(_ text: String?) -> JSONValue {
        [
            "id": messageID, "type": "message", "role": "assistant",
            "status": text == nil ? "in_progress" : "completed",
            "content": .array(text.map { [part($0)] } ?? []),
        ]
    }

    private func part(_ text: String) -> JSONValue {
        ["type": "output_text", "text": .string(text), "annotations": []]
    }
}
