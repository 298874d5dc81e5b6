import OrchestraCore
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests the encoding of requests to Anthropic's API and the decoding of its responses.
@Suite struct AnthropicMessagesTests {
    @Test func mergesMessagesIntoAlternatingTurns() throws {
        let call = ToolCall(id: "1", name: "count", arguments: #"{"counter":"a"}"#)
        let broken = ToolCall(id: "2", name: "count", arguments: "{")
        let request = ChatRequest(
            messages: [
                .system("You are a clerk."), .user("Hello"), .assistant(" \n"), .user("there"),
                ChatMessage(.assistant, "", toolCalls: [call, broken]), ChatMessage(.tool, "7", toolCallID: "1"),
                ChatMessage(.tool, "Error", toolCallID: "2"), .user("So?"),
            ], settings: ExecutionSettings(stopSequences: ["END"]),
            tools: [ToolDefinition(name: "count", description: "Counts.", parameters: ["type": "object"])],
            toolChoice: .none)
        var profile = ProviderProfile.anthropic
        profile.marksCachedPrefix = false
        let body = request.body(for: profile, isStreamed: true)
        #expect(
            body == [
                "model": "m", "max_tokens": 8_192, "stream": true,
                "system": [["type": "text", "text": "You are a clerk."]],
                "stop_sequences": ["END"], "tool_choice": ["type": "none"],
                "tools": [["name": "count", "description": "Counts.", "input_schema": ["type": "object"]]],
                "messages": [
                    [
                        "role": "user",
                        "content": [["type": "text", "text": "Hello"], ["type": "text", "text": "there"]],
                    ],
                    [
                        "role": "assistant",
                        "content": [
                            ["type": "tool_use", "id": "1", "name": "count", "input": ["counter": "a"]],
                            ["type": "tool_use", "id": "2", "name": "count", "input": [:]],
                        ],
                    ],
                    [
                        "role": "user",
                        "content": [
                            ["type": "tool_result", "tool_use_id": "1", "content": "7"],
                            ["type": "tool_result", "tool_use_id": "2", "content": "Error"],
                            ["type": "text", "text": "So?"],
                        ],
                    ],
                ],
            ])
    }

    private func decode(_ body: String) throws -> ChatResponse {
        var format = MessagesFormat(provider: "p")
        try format.receive(document: JSONValue(parsing: body))
        return try format.finish().checked(requestedModel: "claude")
    }

    @Test func marksTheInstructionsAndTheLastMessageForCaching() {
        let body = ChatRequest(messages: [.system("s"), .user("a"), .assistant("b"), .user("c")]).body(for: .anthropic)
        let blocks =
            (body["system"]?.arrayValue ?? [])
            + (body["messages"]?.arrayValue ?? []).flatMap { $0["content"]?.arrayValue ?? [] }
        #expect(blocks.filter { $0["cache_control"] == ["type": "ephemeral"] }.map { $0["text"] } == ["s", "c"])
    }

    @Test func decodesResponseWithToolCalls() throws {
        let body = """
            {"type": "message", "model": "claude-x", "role": "assistant", "stop_reason": "tool_use",
             "content": [{"type": "text", "text": "Let me see."}, {"type": "tool_use", "id": "1", "name": "count", "input": {"a": 1}}],
             "usage": {"input_tokens": 5, "cache_read_input_tokens": 10, "output_tokens": 3}}
            """
        let response = try decode(body)
        #expect(response.message.content == "Let me see.")
        #expect(response.message.toolCalls == [ToolCall(id: "1", name: "count", arguments: #"{"a":1}"#)])
        #expect(response.finishReason == .toolCalls)
        #expect(response.usage == TokenUsage(inputTokens: 15, outputTokens: 3, cachedInputTokens: 10))
        #expect(throws: ModelError.self) { try decode("{}") }
    }

    @Test func assemblesStreamedResponse() throws {
        let events = [
            #"{"type":"message_start","message":{"model":"claude-x","usage":{"input_tokens":5,"output_tokens":1}}}"#,
            #"{"type":"content_block_start","index":0,"content_block":{"type":"text","text":""}}"#,
            #"{"type":"ping"}"#,
            #"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":"Let "}}"#,
            #"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":"me"}}"#,
            #"{"type":"content_block_start","index":1,"content_block":{"type":"tool_use","id":"1","name":"count","input":{}}}"#,
            #"{"type":"content_block_delta","index":1,"delta":{"type":"input_json_delta","partial_json":"{\"a\""}}"#,
            #"{"type":"content_block_delta","index":1,"delta":{"type":"input_json_delta","partial_json":":1}"}}"#,
        ]
        var stream = MessagesFormat(provider: "p")
        let chunks = try events.flatMap { try stream.receive(event: JSONValue(parsing: $0)) }
        #expect(chunks == [.text(""), .text("Let "), .text("me")])
        #expect(throws: ModelError.self, "The stream is incomplete.") {
            try stream.finish().checked(requestedModel: "")
        }
        _ = try stream.receive(event: [
            "type": "message_delta", "delta": ["stop_reason": "tool_use"], "usage": ["output_tokens": 9],
        ])
        _ = try stream.receive(event: ["type": "message_stop"])
        let response = try stream.finish().checked(requestedModel: "claude")
        #expect(response.message.toolCalls == [ToolCall(id: "1", name: "count", arguments: #"{"a":1}"#)])
        #expect(response.usage == TokenUsage(inputTokens: 5, outputTokens: 9))
    }
}
