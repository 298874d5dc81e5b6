import OrchestraCore

/// OpenAI's Chat Completions API, with the variations of the servers that imitate it.
struct ChatCompletionsFormat: WireFormat {
    static let path = "/chat/completions"

    private struct PartialCall {
        var index: Int?
        var call = ToolCall(id: "", name: "", arguments: "")
    }

    /// The member of the provider data that names where the reasoning text belongs in a request.
    private static let reasoningPlace = "reasoningPlace"

    private let provider: String
    private var response = DecodedResponse()
    private var calls: [PartialCall] = []
    private var thinkTags = ThinkTagParser()
    private var providerData: JSONValue = [:]
    /// OpenRouter's blocks of signed or encrypted reasoning.
    private var reasoningDetails: [JSONValue] = []
    /// The size of the tool calls and of the reasoning details, in bytes.
    private var otherSize = 0
    var isDone: Bool { false }
    var size: Int { response.text.utf8.count + response.reasoning.utf8.count + otherSize }

    init(provider: String) { self.provider = provider }

    // MARK: Requests

    static func body(of request: WireRequest) -> JSONValue {
        let settings = request.settings
        let profile = request.profile
        let tools = request.tools.map { tool, schema -> JSONValue in
            var function: JSONValue = [
                "name": .string(tool.name), "description": .string(tool.description), "parameters": schema.json,
            ]
            if schema.isStrict { function.set("strict", true) }
            return ["type": "function", "function": function]
        }
        // OpenRouter passes the mark to the one provider that needs it.
        let isMarked = profile.marksCachedPrefix && request.model.hasPrefix("anthropic/")
        return request.body([
            "messages": .array(request.messages.map { message($0, profile) }),
            "max_tokens": request.maxTokens.map(JSONValue.integer),
            "seed": settings.seed.map { .integer(Int($0)) },
            "stop": .nonEmpty(settings.stopSequences.map(JSONValue.string)),
            "reasoning_effort": settings.reasoningEffort.map { .string($0.rawValue) },
            "response_format": request.responseFormat,
            "tools": .nonEmpty(tools),
            "tool_choice": tools.isEmpty ? .none : .string(request.toolChoice.rawValue),
            "stream_options": request.isStreamed ? ["include_usage": true] : .none,
            "cache_control": isMarked ? ["type": "ephemeral"] : .none,
        ])
    }

    private static func message(_ message: ChatMessage, _ profile: ProviderProfile) -> JSONValue {
        var json: JSONValue = ["role": .string(message.role.rawValue), "content": content(of: message)]
        if let name = message.name { json.set("name", .string(name)) }
        if let id = message.toolCallID { json.set("tool_call_id", .string(id)) }
        for (name, value) in message.providerData?.value?.objectValue?.sorted(by: { $0.key < $1.key }) ?? [] {
            if name != reasoningPlace {
                json.set(name, value)
            } else if value != "content" {
                json.set(value.text, .string(message.reasoning))
            } else {
                let thinking: JSONValue = ["type": "thinking", "thinking": [textPart(message.reasoning)]]
                json.set("content", .array([thinking] + (message.content.isEmpty ? [] : [textPart(message.content)])))
            }
        }
        guard !message.toolCalls.isEmpty else { return json }
        // An empty string counts as missing at some servers.
        if profile.requiresReasoningContent, json["reasoning_content"] == nil { json.set("reasoning_content", " ") }
        let calls = message.toolCalls.enumerated().map { index, call in
            var json: JSONValue = [
                "id": .string(call.id), "type": "function",
                "function": ["name": .string(call.name), "arguments": .string(call.arguments)],
            ]
            if let extra = call.providerData?.value {
                json.set("extra_content", extra)
            } else if profile.requiresThoughtSignature, index == 0 {
                // Google documents this value for calls that Gemini did not make.
                json.set("extra_content", ["google": ["thought_signature": "skip_thought_signature_validator"]])
            }
            return json
        }
        json.set("tool_calls", .array(calls))
        return json
    }

    private static func textPart(_ text: String) -> JSONValue { ["type": "text", "text": .string(text)] }

    private static func content(of message: ChatMessage) -> JSONValue {
        guard !message.attachments.isEmpty else {
            // Send `null` for a message that has only tool calls, because some servers reject an empty string.
            return message.content.isEmpty && !message.toolCalls.isEmpty ? .null : .string(message.content)
        }
        return .array(
            message.parts.compactMap { part -> JSONValue? in
                switch part {
                case .text(let text): textPart(text)
                case .image(let image): ["type": "image_url", "image_url": ["url": .string(image.url)]]
                case .file(let file):
                    [
                        "type": "file",
                        "file": ["filename": .string(file.name ?? "document.pdf"), "file_data": .string(file.url)],
                    ]
                case .reasoning: .none
                }
            })
    }

    // MARK: Responses

    mutating func receive(document: JSONValue) throws(ModelError) {
        guard let choice = document["choices"]?.arrayValue?.first else {
            throw DecodedResponse.bad("The response has no choices.")
        }
        // The document is complete, so a missing finish reason does not indicate an interruption.
        response.finishReason = "stop"
        readEnvelope(document, choice)
        // Gemini sends no message if its filter has blocked the response.
        _ = try read(choice["message"] ?? [:], isComplete: true)
    }

    mutating func receive(event: JSONValue) throws(ModelError) -> [ResponseChunk] {
        let choice = event["choices"]?.arrayValue?.first
        readEnvelope(event, choice)
        return try read(choice?["delta"] ?? [:], isComplete: false)
    }

    private mutating func readEnvelope(_ document: JSONValue, _ choice: JSONValue?) {
        if response.model?.isEmpty != false { response.model = document["model"]?.stringValue }
        let places = [document["usage"], document["x_groq"]?["usage"], choice?["usage"]]
        response.usage =
            places.lazy.compactMap(TokenUsage.init(reported:)).first { $0.totalTokens > 0 } ?? response.usage
        // A later chunk must not turn a failed or truncated response into a complete one.
        guard let reason = choice?["finish_reason"]?.stringValue, !reason.isEmpty,
            [nil, "stop", "tool_calls"].contains(response.finishReason)
        else { return }
        response.finishReason = reason
    }

    /// Reads a complete message or one delta.
    private mutating func read(_ message: JSONValue, isComplete: Bool) throws(ModelError) -> [ResponseChunk] {
        var chunks: [ResponseChunk] = []
        // Some servers send the same text in both fields.
        if let field = ["reasoning_content", "reasoning"].first(where: { message[$0]?.stringValue?.isEmpty == false }) {
            providerData.set(Self.reasoningPlace, .string(field))
            chunks.append(.reasoning(message[field]?.text ?? ""))
        }
        for detail in message["reasoning_details"]?.arrayValue ?? [] { merge(detail: detail, isComplete: isComplete) }
        if let extra = message["extra_content"], extra != .null { providerData.set("extra_content", extra) }
        switch message["content"] ?? .null {
        case .null: break
        case .string(let text): chunks += thinkTags.append(text)
        case .array(let parts):
            for part in parts {
                if let thinking = part["thinking"] {
                    providerData.set(Self.reasoningPlace, "content")
                    let pieces = thinking.arrayValue?.compactMap { $0["text"]?.stringValue }
                    chunks.append(.reasoning(pieces?.joined() ?? thinking.text))
                } else if let text = part.stringValue ?? (part["text"] ?? part["refusal"])?.stringValue {
                    chunks += thinkTags.append(text)
                }
            }
        case let other: throw DecodedResponse.bad("The content of the response is \(other.kind).")
        }
        if let refusal = message["refusal"]?.stringValue, !refusal.isEmpty { chunks.append(.text(refusal)) }
        let toolCalls = message["tool_calls"] ?? .null
        guard toolCalls == .null || toolCalls.arrayValue != nil else {
            throw DecodedResponse.bad("The tool calls of the response are \(toolCalls.kind).")
        }
        for call in toolCalls.arrayValue ?? [] {
            merge(call: call, isComplete: isComplete)
            // Stop early, because each delta searches the earlier calls.
            guard calls.count <= DecodedResponse.maximumToolCalls else { throw DecodedResponse.tooManyToolCalls }
        }
        response.append(chunks)
        return chunks
    }

    private mutating func merge(detail: JSONValue, isComplete: Bool) {
        for name in ["text", "summary", "data"] { otherSize += detail[name]?.stringValue?.utf8.count ?? 0 }
        guard !isComplete, var last = reasoningDetails.last, last["type"] == detail["type"],
            last["index"] == detail["index"], detail["data"] == nil, case .object(let members) = detail
        else { return reasoningDetails.append(detail) }
        for (name, value) in members where value != .null && value != "" {
            let isText = ["text", "summary"].contains(name)
            last.set(name, isText ? .string((last[name]?.stringValue ?? "") + value.text) : value)
        }
        reasoningDetails[reasoningDetails.count - 1] = last
    }

    private mutating func merge(call delta: JSONValue, isComplete: Bool) {
        let index = delta["index"]?.integerValue
        let id = delta["id"]?.stringValue ?? ""
        let name = delta["function"]?["name"]?.stringValue ?? ""
        // The API specifies a string, but some servers send a JSON object.
        let arguments = delta["function"]?["arguments"].map { $0 == .null ? "" : $0.text } ?? ""
        var place = isComplete ? nil : calls.lastIndex { index == nil || $0.index == index }
        // Some servers give all calls the same index or none. Others repeat the id and the name in every delta.
        if let known = place.map({ calls[$0].call }), !name.isEmpty, !known.name.isEmpty {
            let hasOtherID = !id.isEmpty && !known.id.isEmpty && id != known.id
            let startsOver = arguments.hasPrefix("{") && (try? JSONValue(parsing: known.arguments)) != nil
            if hasOtherID || name != known.name || startsOver { place = nil }
        }
        if place == nil { calls.append(PartialCall(index: index)) }
        let position = place ?? calls.count - 1
        if calls[position].call.id.isEmpty { calls[position].call.id = id }
        if calls[position].call.name.isEmpty { calls[position].call.name = name }
        calls[position].call.arguments += arguments
        otherSize += id.utf8.count + name.utf8.count + arguments.utf8.count
        if let extra = delta["extra_content"], extra != .null {
            calls[position].call.providerData = ProviderData(provider: provider, json: extra.jsonText)
        }
    }

    func finish() -> DecodedResponse {
        var response = response
        var data = providerData
        response.append(thinkTags.remainder)
        if response.reasoning.isEmpty, let (reasoning, answer) = ThinkTagParser.splitUnopened(response.text) {
            response.reasoning = reasoning
            response.text = answer
        }
        response.toolCalls = calls.map(\.call)
        if !reasoningDetails.isEmpty { data.set("reasoning_details", .array(reasoningDetails)) }
        if data != [:] { response.providerData = ProviderData(provider: provider, json: data.jsonText) }
        return response
    }
}

extension DecodedResponse {
    mutating func append(_ chunks: [ResponseChunk]) {
        for chunk in chunks {
            switch chunk {
            case .text(let piece): text += piece
            case .reasoning(let piece): reasoning += piece
            }
        }
    }
}

extension JSONValue {
    /// Returns an array, or `nil` if it would be empty.
    static func nonEmpty(_ elements: [JSONValue]) -> JSONValue? { elements.isEmpty ? .none : .array(elements) }
}
