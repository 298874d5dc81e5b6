import OrchestraCore
import OrchestraHTTPClient
import OrchestraTestSupport
import Testing

@testable import OrchestraModels

/// Tests what real providers demand of a request: a valid history, known parameters and acceptable schemas.
@Suite(.timeLimit(.minutes(5))) struct ProviderRequestTests {
    private static let image = OrchestraModels.Attachment(data: [1, 2, 3], mediaType: "image/png")

    private static func calling(_ ids: String..., name: String = "look") -> ChatMessage {
        ChatMessage(.assistant, "", toolCalls: ids.map { ToolCall(id: $0, name: name, arguments: "{}") })
    }

    private static func result(_ id: String, _ text: String = "7") -> ChatMessage {
        ChatMessage(.tool, text, toolCallID: id)
    }

    static let histories: [[ChatMessage]] = [
        [.system("a"), .user("b"), .user("c")],
        [.assistant("Welcome."), .user("b")],
        [.user("a"), .assistant(""), .user("b"), .assistant(" "), .assistant("c"), .assistant("d"), .user("e")],
        // https://github.com/nashsu/llm_wiki/issues/45
        [.user("a"), .assistant("b"), .system("late"), ChatMessage(.developer, "later"), .user("c")],
        [.user("a"), calling("x", "x"), result("x"), result("x"), calling("x", ""), result(""), result("x")],
        // https://github.com/datapizza-labs/datapizza-ai/issues/98
        [.user("a"), calling("x"), result("x"), .user("b")],
        [.user("a"), calling("x", "y"), result("y"), .user("b"), result("orphan")],
        // https://github.com/maximhq/bifrost/issues/5097, https://github.com/openclaw/openclaw/pull/875
        [
            .user("a"), calling("functions.look:0", String(repeating: "x", count: 83), name: "no such.tool"),
            result("functions.look:0"),
        ],
        // https://github.com/OpenHands/OpenHands/issues/7700
        [.user("a"), calling("x", "y"), ChatMessage(.tool, parts: [.image(image)], toolCallID: "x"), result("y")],
    ]

    @Test(arguments: histories, ProviderProfile.all.map(\.name))
    func normalizesHistory(_ history: [ChatMessage], provider: String) throws {
        let profile = try #require(ProviderProfile.all.first { $0.name == provider })
        let messages = HistoryNormalizer.normalize(history, for: profile, provider: "p")
        #expect(messages.dropFirst().allSatisfy { $0.role != .system && $0.role != .developer })
        #expect(messages.allSatisfy { $0.role == .tool || !$0.isBlank })
        for (previous, next) in zip(messages, messages.dropFirst()) {
            #expect(previous.role != next.role || next.role == .tool)
            #expect(!profile.requiresAlternatingRoles || (previous.role, next.role) != (.tool, .user))
        }
        if profile.requiresAlternatingRoles { #expect(messages.first { $0.role != .system }?.role == .user) }
        let calls = messages.flatMap(\.toolCalls)
        #expect(calls.map(\.id) == messages.compactMap(\.toolCallID) && Set(calls.map(\.id)).count == calls.count)
        for call in calls {
            #expect(call.name.wholeMatch(of: /[A-Za-z0-9_-]{1,64}/) != nil)
            // https://github.com/nearai/ironclaw/issues/1241
            if provider == "mistral" { #expect(call.id.wholeMatch(of: /[A-Za-z0-9]{9}/) != nil) }
            if ["anthropic", "openai"].contains(provider) {
                #expect(call.id.wholeMatch(of: /[A-Za-z0-9_-]{1,40}/) != nil)
            }
        }
        if profile.api == .chatCompletions {
            #expect(messages.allSatisfy { $0.role == .user || $0.attachments.isEmpty })
        }
        let images = history.flatMap(\.attachments).count
        #expect(messages.flatMap(\.attachments).count == (profile.acceptsImages ? images : 0))
    }

    /// https://github.com/livekit/agents/pull/6420
    @Test func suppliesWhatAnotherProvidersToolCallLacks() {
        let request = ChatRequest(
            messages: [.user("a"), Self.calling("x"), Self.result("x")],
            settings: ExecutionSettings(reasoningEffort: .high))
        #expect(request.body(for: .gemini).jsonText.contains("skip_thought_signature_validator"))
        #expect(request.body(for: .deepSeek).jsonText.contains("reasoning_content"))
        #expect(request.body(for: .anthropic)["thinking"] == nil)
        #expect(
            ChatRequest(messages: [.user("a")], settings: request.settings).body(for: .anthropic)["thinking"] != nil)
    }

    @Test func neverAsksALocalServerToFetchAURL() {
        let link = OrchestraModels.Attachment(.url("http://169.254.169.254/"), mediaType: "image/*")
        let request = ChatRequest(messages: [.user("a", attachments: [link])])
        #expect(!request.body(for: .vLLM).jsonText.contains("image_url"))
        #expect(request.body(for: .openAI).jsonText.contains("image_url"))
    }

    struct Rejection: CustomTestStringConvertible, Sendable {
        /// Text that the first request contains, and the second must not.
        var testDescription: String
        var error: ScriptedServer.Step
        var profile = ProviderProfile.openAICompatible
        /// Whether later requests also avoid the text.
        var isKept = true
    }

    static let rejections = [
        Rejection(
            testDescription: #""max_tokens""#,
            error: .error(400, "Unsupported parameter: 'max_tokens'. Use 'max_completion_tokens' instead.")),
        // https://github.com/editor-code-assistant/eca/issues/231
        Rejection(
            testDescription: "max_completion_tokens",
            error: .response(
                status: 422,
                body:
                    #"{"object":"error","message":{"detail":[{"loc":["body","max_completion_tokens"],"msg":"Extra inputs are not permitted"}]}}"#
            ),
            profile: .azure),
        // https://github.com/CherryHQ/cherry-studio/issues/9214
        Rejection(
            testDescription: "stream_options",
            error: .response(status: 400, body: #"{"detail":"Extra parameters ['stream_options'] are not allowed"}"#)),
        // https://github.com/holoviz/lumen/pull/1087
        Rejection(
            testDescription: "temperature",
            error: .error(400, "Unsupported value: 'temperature' does not support 0.2 with this model."),
            profile: .openAI),
        // https://github.com/llm-exe/llm-exe/issues/662
        Rejection(testDescription: "json_schema", error: .error(400, "This response_format type is unavailable now")),
        // https://github.com/can1357/oh-my-pi/issues/7315
        Rejection(
            testDescription: "tool_choice", error: .error(400, "Thinking mode does not support this tool_choice")),
        // https://github.com/deepseek-ai/DeepSeek-V3/issues/69
        Rejection(
            testDescription: "9000",
            error: .error(400, "Invalid max_tokens value, the valid range of max_tokens is [1, 8192]")),
        // https://github.com/ogx-ai/ogx/issues/4534
        Rejection(
            testDescription: "9000",
            error: .error(
                400, "This model's maximum context length is 9001 tokens. However, you requested 9568 tokens."),
            isKept: false),
        Rejection(
            testDescription: #""role":"system""#, error: .error(500, "Jinja Exception: System role not supported")),
        Rejection(
            testDescription: "functions.look:0",
            error: .error(400, "Tool call id was functions.look:0 but must be a-z, A-Z, 0-9, with a length of 9.")),
        // https://github.com/yilewang/llm-for-zotero/issues/143
        Rejection(
            testDescription: "image_url",
            error: .error(400, "messages[1]: unknown variant `image_url`, expected `text`"),
            isKept: false),
        Rejection(
            testDescription: "reasoning.encrypted_content",
            error: .error(400, "Encrypted content is not supported with this model.", parameter: "include"),
            profile: .openAI),
    ]

    @Test(arguments: rejections)
    func learnsFromARejection(_ rejection: Rejection) async throws {
        let request = ChatRequest(
            messages: [
                .system("s"), .user("a", attachments: [Self.image]), Self.calling("functions.look:0"),
                Self.result("functions.look:0"),
            ],
            settings: ExecutionSettings(
                temperature: 0.2, maxTokens: 9_000,
                responseFormat: ["type": "json_schema", "json_schema": ["name": "a", "schema": ["type": "object"]]]),
            tools: [ToolDefinition(name: "look", description: "", parameters: ["type": "object"])],
            toolChoice: .required)
        let answer = ScriptedServer.Step.answer(for: rejection.profile, isStreamed: true)
        try await ScriptedProvider.run(rejection.profile, [rejection.error, answer, answer]) { provider async throws in
            for _ in 0..<2 { #expect(try await provider.send(request, isStreamed: true).message.content == "Hi") }
            #expect(
                provider.bodies.map { $0.jsonText.contains(rejection.testDescription) } == [
                    true, false, !rejection.isKept,
                ])
        }
    }

    @Test func doesNotLearnFromTextThatACallerWrote() async throws {
        let text = "System role not supported"
        let answer = ScriptedServer.Step.answer(for: .vLLM)
        try await ScriptedProvider.run(.vLLM, [.error(400, "Cannot read \(text)"), answer, answer]) {
            provider async throws in
            for input in [text, "Hello"] {
                _ = try await provider.send(ChatRequest(messages: [.system("s"), .user(input)]))
            }
            #expect(provider.bodies[2]["messages"]?.arrayValue?.first?["role"] == "system")
        }
    }

    /// https://github.com/can1357/oh-my-pi/issues/6379
    @Test func dropsASignatureThatHasBecomeInvalid() async throws {
        let steps: [ScriptedServer.Step] = [
            .blocks([["type": "thinking", "thinking": "Hm.", "signature": "OLD"], ["type": "text", "text": "a"]]),
            .error(400, "messages.1.content.0: Invalid `signature` in `thinking` block"), .answer(for: .anthropic),
        ]
        try await ScriptedProvider.run(.anthropic, steps) { provider async throws in
            let first = try await provider.send(ChatRequest(messages: [.user("a")])).message
            _ = try await provider.send(ChatRequest(messages: [.user("a"), first, .user("b")]))
            #expect(provider.bodies.map { $0.jsonText.contains("OLD") } == [false, true, false])
        }
    }

    @Test func switchesToTheResponsesAPIIfTheServerAsks() async throws {
        let error = ScriptedServer.Step.error(
            400, "Function tools with reasoning are not supported. Use /v1/responses instead.")
        try await ScriptedProvider.run(.azure, [error, .answer(for: .openAI)]) { provider async throws in
            #expect(try await provider.send(ChatRequest(messages: [.user("a")])).message.content == "Hi")
            #expect(provider.server.requests.map(\.target) == ["/chat/completions", "/responses"])
        }
    }

    struct Booking: Codable {
        var city: String
        var nights: Int?
    }

    @Test func followsTheRulesOfStrictMode() throws {
        var schema = JSONSchema.schema(of: Booking.self)
        var properties = try #require(schema["properties"])
        properties.set("city", ["type": "string", "minLength": 2])
        schema.set("properties", properties)
        let strict = ProviderSchema(schema, allowsStrictMode: true, for: .openAI)
        #expect(strict.isStrict && strict.json["required"] == ["city", "nights"])
        #expect(strict.json["properties"]?["city"] == ["type": "string", "description": "(minLength: 2)"])
        #expect(
            !ProviderSchema(JSONSchema.schema(of: [String: Int].self), allowsStrictMode: true, for: .openAI).isStrict)
        #expect(!ProviderSchema(schema, allowsStrictMode: false, for: .openAI).isStrict)
        // https://github.com/openswarm-ai/openswarm/issues/24, https://github.com/modelscope/ms-agent/pull/610
        let loose: JSONValue = ["$schema": "x", "type": "object", "properties": ["$schema": ["type": "array"]]]
        #expect(
            ProviderSchema(loose, allowsStrictMode: false, for: .gemini).json
                == ["type": "object", "properties": ["$schema": ["type": "array", "items": [:]]]])
    }
}
