import OrchestraCore

/// OpenAI's Responses API.
///
/// Requests set `store` to `false`, so that the journal is the only record of the conversation. The output items of a
/// response, including its encrypted reasoning, are therefore kept as provider data and repeated in later requests.
struct ResponsesFormat: WireFormat {
    static let path = "/responses"

    private let provider: String
    private var response = DecodedResponse()
    private var items: [JSONValue] = []
    private(set) var isDone = false
    private(set) var size = 0

    init(provider: String) { self.provider = provider }

    // MARK: Requests

    static func body(of request: WireRequest) -> JSONValue {
        let tools = request.tools.map { tool, schema -> JSONValue in
            [
                "type": "function", "name": .string(tool.name), "description": .string(tool.description),
                "parameters": schema.json, "strict": .bool(schema.isStrict),
            ]
        }
        var format = request.responseFormat
        if var description = format?["json_schema"] {
            description.set("type", "json_schema")
            format = description
        }
        var reasoning = request.settings.reasoningEffort.map { effort -> JSONValue in
            ["effort": .string(effort.rawValue)]
        }
        if !request.profile.unsupportedParameters.contains("reasoning.summary") { reasoning?.set("summary", "auto") }
        return request.body([
            "instructions": request.messages.first { $0.role == .system }.map { .string($0.content) },
            "input": .array(request.messages.flatMap(items)),
            // The API rejects a lower limit.
            "max_output_tokens": request.maxTokens.map { .integer(max($0, 16)) },
            "reasoning": reasoning,
            "text": format.map { ["format": $0] },
            "tools": .nonEmpty(tools),
            "tool_choice": tools.isEmpty ? .none : .string(request.toolChoice.rawValue),
            "store": false,
            "include": ["reasoning.encrypted_content"],
        ])
    }

    private static func items(of message: ChatMessage) -> [JSONValue] {
        switch message.role {
        case .system, .developer: return []
        case .user: return [["role": "user", "content": content(of: message)]]
        case .tool:
            return [
                [
                    "type": "function_call_output", "call_id": .string(message.toolCallID),
                    "output": content(of: message),
                ]
            ]
        case .assistant:
            return message.replayedItems(textOf: text, isCall: { $0["type"] == "function_call" }) { text in
                ["role": "assistant", "content": .string(text)]
            } call: { call, original in
                var item = original ?? ["type": "function_call"]
                item.set("call_id", .string(call.id))
                item.set("name", .string(call.name))
                item.set("arguments", .string(call.arguments))
                return item
            }
        }
    }

    private static func content(of message: ChatMessage) -> JSONValue {
        guard !message.attachments.isEmpty else { return .string(message.content) }
        return .array(
            message.parts.compactMap { part -> JSONValue? in
                switch part {
                case .text(let text): ["type": "input_text", "text": .string(text)]
                case .image(let image): ["type": "input_image", "image_url": .string(image.url), "detail": "auto"]
                case .file(let file):
                    [
                        "type": "input_file", "filename": .string(file.name ?? "document.pdf"),
                        "file_data": .string(file.url),
                    ]
                case .reasoning: .none
                }
            })
    }

    /// Returns the text of a message item, or `nil` for any other item.
    private static func text(of item: JSONValue) -> String? {
        guard item["role"] == "assistant" || item["type"] == "message" else { return nil }
        let parts = item["content"]?.arrayValue?.compactMap { ($0["text"] ?? $0["refusal"])?.stringValue }
        return item["content"]?.stringValue ?? parts?.joined() ?? ""
    }

    // MARK: Responses

    mutating func receive(document: JSONValue) throws(ModelError) {
        guard let status = document["status"]?.stringValue else {
            throw DecodedResponse.bad("The response has no status.")
        }
        response.finishReason =
            status == "incomplete" ? document["incomplete_details"]?["reason"]?.text ?? status : status
        response.model = document["model"]?.stringValue
        response.usage = TokenUsage(reported: document["usage"])
        // Prefer the streamed items, because the final event can lack their encrypted content.
        items += (document["output"]?.arrayValue ?? []).dropFirst(items.count)
        isDone = true
    }

    mutating func receive(event: JSONValue) throws(ModelError) -> [ResponseChunk] {
        let delta = event["delta"]?.stringValue ?? ""
        switch event["type"]?.stringValue {
        case "response.output_text.delta", "response.refusal.delta": return [.text(delta)]
        case "response.reasoning_summary_text.delta", "response.reasoning_text.delta": return [.reasoning(delta)]
        case "response.output_item.done":
            let item = event["item"] ?? [:]
            items.append(item)
            size += JSONMeasurement.decodedSize(ofText: item.jsonText)
        case "response.completed", "response.incomplete", "response.failed":
            try receive(document: event["response"] ?? [:])
        default: break
        }
        return []
    }

    func finish() -> DecodedResponse {
        var response = response
        response.text = items.compactMap(ResponsesFormat.text).joined()
        var isReplayable = true
        for item in items {
            if item["type"] == "reasoning" {
                let parts = (item["summary"]?.arrayValue ?? []) + (item["content"]?.arrayValue ?? [])
                response.reasoning += parts.compactMap { $0["text"]?.stringValue }.joined()
                // Without its content, the item refers to data that the server did not store.
                if item["encrypted_content"]?.stringValue == nil, item["content"]?.arrayValue?.isEmpty != false {
                    isReplayable = false
                }
            } else if item["type"] == "function_call" {
                response.toolCalls.append(
                    ToolCall(
                        id: item["call_id"]?.stringValue ?? "", name: item["name"]?.stringValue ?? "",
                        arguments: item["arguments"]?.text ?? ""))
            }
            if item["status"] == "incomplete", response.finishReason == "completed" { response.finishReason = "length" }
        }
        if isReplayable {
            response.providerData = ProviderData(provider: provider, json: JSONValue.array(items).jsonText)
        }
        return response
    }
}
