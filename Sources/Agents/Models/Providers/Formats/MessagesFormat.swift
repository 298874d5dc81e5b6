import OrchestraCore

/// Anthropic's Messages API.
struct MessagesFormat: WireFormat {
    static let path = "/v1/messages"

    /// The limit on output tokens if the request has none. The API requires a value.
    private static let defaultMaxTokens = 8_192
    private static let thinkingBudgets: [ReasoningEffort: Int] = [.low: 2_048, .medium: 8_192, .high: 16_384]
    private static let minimumThinkingBudget = 1_024

    /// A content block and the deltas that have arrived for its members.
    private struct Block {
        var json: JSONValue
        var deltas: [String: String] = [:]
    }

    private let provider: String
    private var response = DecodedResponse()
    private var blocks: [Int: Block] = [:]
    private(set) var size = 0
    private var usage: JSONValue = [:]
    private(set) var isDone = false

    init(provider: String) { self.provider = provider }

    // MARK: Requests

    static func body(of request: WireRequest) -> JSONValue {
        let settings = request.settings
        let profile = request.profile
        var system = request.messages.filter { $0.role == .system }.flatMap(blocks)
        var turns: [(role: JSONValue, content: [JSONValue])] = []
        for message in request.messages where message.role != .system {
            // Tool results belong at the start of a user turn.
            let role: JSONValue = message.role == .assistant ? "assistant" : "user"
            if turns.last?.role != role { turns.append((role, [])) }
            turns[turns.count - 1].content += blocks(of: message)
        }
        if profile.marksCachedPrefix {
            // The first mark caches the tools and instructions for all conversations, and the second this conversation.
            markLast(&system)
            if turns.last?.role == "user" { markLast(&turns[turns.count - 1].content) }
        }
        let tools = request.tools.map { tool, schema in
            var json: JSONValue = [
                "name": .string(tool.name), "description": .string(tool.description), "input_schema": schema.json,
            ]
            if schema.isStrict { json.set("strict", true) }
            return json
        }
        let choices: [ToolChoice: JSONValue] = [.auto: "auto", .required: "any", .none: "none"]
        let budget = settings.reasoningEffort.flatMap { thinkingBudgets[$0] } ?? 0
        let maxTokens = request.maxTokens ?? min(defaultMaxTokens + budget, profile.maximumOutputTokens ?? .max)
        var body = request.body([
            "max_tokens": .integer(maxTokens),
            "system": .nonEmpty(system),
            "messages": .array(turns.map { ["role": $0.role, "content": .array($0.content)] }),
            "stop_sequences": .nonEmpty(settings.stopSequences.map(JSONValue.string)),
            "tools": .nonEmpty(tools),
            "tool_choice": tools.isEmpty ? .none : ["type": choices[request.toolChoice] ?? "auto"],
        ])
        if let effort = settings.reasoningEffort, profile.usesAdaptiveThinking {
            body.set("thinking", ["type": "adaptive"])
            body.set("output_config", ["effort": .string(effort.rawValue)])
        } else if min(budget, maxTokens / 2) >= minimumThinkingBudget {
            body.set("thinking", ["type": "enabled", "budget_tokens": .integer(min(budget, maxTokens / 2))])
        }
        if body["thinking"]?["type"] == "enabled", !allowsThinking(request) { body.set("thinking", .none) }
        if let type = body["thinking"]?["type"], type != "disabled" {
            for name in ["temperature", "top_p"] { body.set(name, .none) }
        }
        return body
    }

    /// Returns whether thinking may be enabled. The API rejects it with a forced tool call, and in a tool loop that
    /// did not start with a signed thinking block, for example because another provider started the loop.
    private static func allowsThinking(_ request: WireRequest) -> Bool {
        let loop = request.messages.reversed().prefix { $0.role != .user }
        guard request.toolChoice != .required else { return false }
        return loop.last.map { $0.providerData != nil } ?? true
    }

    private static func markLast(_ blocks: inout [JSONValue]) {
        if !blocks.isEmpty { blocks[blocks.count - 1].set("cache_control", ["type": "ephemeral"]) }
    }

    private static func blocks(of message: ChatMessage) -> [JSONValue] {
        switch message.role {
        case .system, .developer, .user: return message.parts.compactMap(block)
        case .tool:
            let content: JSONValue =
                message.attachments.isEmpty ? .string(message.content) : .array(message.parts.compactMap(block))
            return [["type": "tool_result", "tool_use_id": .string(message.toolCallID), "content": content]]
        case .assistant:
            return message.replayedItems(textOf: text, isCall: { $0["type"] == "tool_use" }) { text in
                ["type": "text", "text": .string(text)]
            } call: { call, _ in
                [
                    "type": "tool_use", "id": .string(call.id), "name": .string(call.name),
                    "input": (try? JSONValue(parsing: call.arguments)) ?? [:],
                ]
            }
        }
    }

    private static func block(_ part: ContentPart) -> JSONValue? {
        func source(_ attachment: Attachment) -> JSONValue {
            guard let data = attachment.base64 else { return ["type": "url", "url": .string(attachment.url)] }
            return ["type": "base64", "media_type": .string(attachment.mediaType), "data": .string(data)]
        }
        switch part {
        // The API rejects text blocks that contain only white space.
        case .text(let text): return text.allSatisfy(\.isWhitespace) ? .none : ["type": "text", "text": .string(text)]
        case .image(let image): return ["type": "image", "source": source(image)]
        case .file(let file): return ["type": "document", "source": source(file)]
        case .reasoning: return .none
        }
    }

    private static func text(of block: JSONValue) -> String? {
        block["type"] == "text" ? block["text"]?.stringValue ?? "" : nil
    }

    // MARK: Responses

    mutating func receive(document: JSONValue) throws(ModelError) {
        guard let content = document["content"]?.arrayValue, let reason = document["stop_reason"]?.stringValue else {
            throw DecodedResponse.bad("The response has no content or stop_reason.")
        }
        for (index, block) in content.enumerated() { blocks[index] = Block(json: block) }
        response.finishReason = reason
        response.model = document["model"]?.stringValue
        merge(usage: document["usage"])
    }

    mutating func receive(event: JSONValue) throws(ModelError) -> [ResponseChunk] {
        let index = event["index"]?.integerValue ?? 0
        switch event["type"]?.stringValue {
        case "message_start":
            response.model = event["message"]?["model"]?.stringValue
            merge(usage: event["message"]?["usage"])
        case "content_block_start":
            let json = event["content_block"] ?? [:]
            blocks[index] = Block(json: json)
            size += JSONMeasurement.decodedSize(ofText: json.jsonText)
            return MessagesFormat.chunks(in: json)
        case "content_block_delta":
            guard blocks[index] != nil else {
                throw DecodedResponse.bad("The stream continues a block that never started.")
            }
            for name in ["text", "thinking", "signature", "partial_json"] {
                guard let piece = event["delta"]?[name]?.stringValue else { continue }
                blocks[index]?.deltas[name, default: ""] += piece
                size += piece.utf8.count
            }
            return MessagesFormat.chunks(in: event["delta"])
        case "message_delta":
            response.finishReason = event["delta"]?["stop_reason"]?.stringValue ?? response.finishReason
            merge(usage: event["usage"])
        case "message_stop": isDone = true
        default: break
        }
        return []
    }

    private static func chunks(in value: JSONValue?) -> [ResponseChunk] {
        [
            value?["thinking"]?.stringValue.map(ResponseChunk.reasoning),
            value?["text"]?.stringValue.map(ResponseChunk.text),
        ]
        .compactMap(\.self)
    }

    /// Updates the counts, which are cumulative. Some servers report the input tokens only in the last event.
    private mutating func merge(usage update: JSONValue?) {
        for (name, count) in update?.objectValue ?? [:] where count.integerValue ?? 0 > 0 { usage.set(name, count) }
    }

    func finish() -> DecodedResponse {
        var response = response
        var content = [JSONValue]()
        for (_, block) in blocks.sorted(by: { $0.key < $1.key }) {
            var json = block.json
            for (name, pieces) in block.deltas where name != "partial_json" {
                json.set(name, .string((json[name]?.stringValue ?? "") + pieces))
            }
            content.append(json)
            response.append(MessagesFormat.chunks(in: json))
            guard json["type"] == "tool_use" else { continue }
            let streamed = block.deltas["partial_json"] ?? ""
            response.toolCalls.append(
                ToolCall(
                    id: json["id"]?.stringValue ?? "", name: json["name"]?.stringValue ?? "",
                    arguments: streamed.isEmpty ? (json["input"] ?? [:]).jsonText : streamed))
        }
        if content.contains(where: { $0["type"] == "thinking" || $0["type"] == "redacted_thinking" }) {
            response.providerData = ProviderData(provider: provider, json: JSONValue.array(content).jsonText)
        }
        response.usage = usage == [:] ? nil : TokenUsage(reported: usage)
        return response
    }
}
