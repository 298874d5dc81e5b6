import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraModels

/// Tests what real providers send: provider data, unusual endings, usage formats and errors.
@Suite(.timeLimit(.minutes(5))) struct ProviderResponseTests {
    typealias Step = ScriptedServer.Step

    private static let question = ChatRequest(messages: [.user("Hi")])
    private static let call: JSONValue = ["id": "c1", "function": ["name": "look", "arguments": "{}"]]

    struct Reasoning: CustomTestStringConvertible, Sendable {
        var testDescription: String
        var profile: ProviderProfile
        var response: @Sendable (_ isStreamed: Bool) -> Step
        /// The JSON that the next request must contain.
        var returned: String
    }

    static let reasoningCases: [Reasoning] = [
        Reasoning(
            testDescription: "DeepSeek's reasoning_content", profile: .deepSeek,
            response: { .completion(["reasoning_content": "SECRET", "tool_calls": [call]], isStreamed: $0) },
            returned: #""reasoning_content":"SECRET""#),
        Reasoning(
            testDescription: "Gemini's thought signature", profile: .gemini,
            response: {
                var signed = call
                signed.set("extra_content", ["google": ["thought_signature": "SECRET"]])
                return .completion(["tool_calls": [signed]], isStreamed: $0)
            }, returned: #""extra_content":{"google":{"thought_signature":"SECRET"}}"#),
        Reasoning(
            testDescription: "Mistral's thinking parts", profile: .mistral,
            response: {
                let thinking: JSONValue = ["type": "thinking", "thinking": [["type": "text", "text": "SECRET"]]]
                return .completion(["content": [thinking], "tool_calls": [call]], isStreamed: $0)
            }, returned: #"{"type":"thinking","thinking":[{"type":"text","text":"SECRET"}]}"#),
        // https://github.com/agno-agi/agno/pull/8802
        Reasoning(
            testDescription: "OpenRouter's reasoning details", profile: .openRouter,
            response: {
                let fragments: JSONValue = [
                    ["type": "reasoning.text", "index": 0, "text": "SEC"],
                    ["type": "reasoning.text", "index": 0, "text": "RET", "signature": "s"],
                ]
                let whole: JSONValue = [["type": "reasoning.text", "index": 0, "text": "SECRET", "signature": "s"]]
                return .completion(["reasoning_details": $0 ? fragments : whole, "tool_calls": [call]], isStreamed: $0)
            }, returned: #""reasoning_details":[{"type":"reasoning.text","index":0,"text":"SECRET","signature":"s"}]"#),
        // https://github.com/anomalyco/opencode/pull/38614
        Reasoning(
            testDescription: "Anthropic's thinking blocks", profile: .anthropic,
            response: {
                .blocks(
                    [
                        ["type": "thinking", "thinking": "Hm.", "signature": "SECRET"],
                        ["type": "text", "text": "Wait."],
                        ["type": "redacted_thinking", "data": "SECRET"],
                        ["type": "tool_use", "id": "c1", "name": "look", "input": [:]],
                    ], isStreamed: $0)
            },
            returned: #"[{"type":"thinking","thinking":"Hm.","signature":"SECRET"},{"type":"text","text":"Wait."},"#
                + #"{"type":"redacted_thinking","data":"SECRET"},{"type":"tool_use""#),
        // https://github.com/newo-ether/Agora/issues/141
        Reasoning(
            testDescription: "OpenAI's encrypted reasoning", profile: .openAI,
            response: {
                .items(
                    [
                        ["type": "reasoning", "id": "rs", "summary": [], "encrypted_content": "SECRET"],
                        ["type": "function_call", "id": "fc", "call_id": "c1", "name": "look", "arguments": "{}"],
                    ], isStreamed: $0)
            },
            returned: #"{"type":"reasoning","id":"rs","summary":[],"encrypted_content":"SECRET"},"#
                + #"{"type":"function_call","id":"fc","call_id":"c1","name":"look","arguments":"{}"},{"type":"function_call_output""#
        ),
    ]

    @Test(arguments: reasoningCases, [false, true])
    func returnsProviderDataOnlyToItsProvider(_ example: Reasoning, isStreamed: Bool) async throws {
        let steps = [example.response(isStreamed), .answer(for: example.profile)]
        let next = try await ScriptedProvider.run(example.profile, steps) { provider async throws in
            let response = try await provider.send(Self.question, isStreamed: isStreamed)
            #expect(response.finishReason == .toolCalls && !response.message.content.contains("SECRET"))
            // The message passes through the journal.
            let message = try MessageCoding.decode(ChatMessage.self, from: MessageCoding.encode(response.message))
            let next = ChatRequest(messages: [.user("Hi"), message, ChatMessage(.tool, "7", toolCallID: "c1")])
            _ = try await provider.send(next)
            #expect(provider.bodies[1].jsonText.contains(example.returned), "\(provider.bodies[1].jsonText)")
            return next
        }
        for other in ProviderProfile.all {
            #expect(!next.body(for: other).jsonText.contains("SECRET"), "\(other.name)")
        }
    }

    @Test(arguments: ["<think>\nHm.\n</think>\n\nYes.", " <think>\nHm.\n</think>Yes."], [1, 3, 100])
    func separatesThinkTagsFromTheAnswer(_ text: String, pieceSize: Int) async throws {
        let pieces = stride(from: 0, to: text.count, by: pieceSize).map { String(text.dropFirst($0).prefix(pieceSize)) }
        let events = pieces.map { piece -> JSONValue in ["choices": [["delta": ["content": .string(piece)]]]] }
        try await ScriptedProvider.run(.vLLM, [.stream(events + [["choices": [["finish_reason": "stop"]]]])]) {
            provider async throws in
            let streamed = Recorder<String>()
            let response = try await provider.client.stream(Self.question) {
                if case .text(let text) = $0 { streamed.append(text) }
            }
            #expect(response.message.parts == [.reasoning("\nHm.\n"), .text("Yes.")])
            #expect(streamed.values.joined() == "Yes.")
        }
    }

    @Test(arguments: [("Hm.\n</think>\nYes.", "Yes."), ("Write <think> and </think>.", nil), ("<thin", nil)])
    func keepsTagsThatArePartOfTheAnswer(_ text: String, answer: String?) async throws {
        try await ScriptedProvider.run(.vLLM, [.completion(["content": .string(text)])]) { provider async throws in
            #expect(try await provider.send(Self.question).message.content == answer ?? text)
        }
    }

    static let badEndings: [(String, ProviderProfile, @Sendable (Bool) -> Step)] = [
        (
            "error", .openRouter,
            { .completion(["content": "Half", "tool_calls": [call]], finish: "error", isStreamed: $0) }
        ),
        (
            "unknown", .deepSeek,
            { .completion(["content": "Half"], finish: "insufficient_system_resource", isStreamed: $0) }
        ),
        ("empty", .gemini, { .completion(["content": nil], isStreamed: $0) }),
        ("only reasoning", .vLLM, { .completion(["content": "<think>Hm"], isStreamed: $0) }),
        ("missing call", .vLLM, { .completion(["content": "I will."], finish: "tool_calls", isStreamed: $0) }),
        ("nameless call", .vLLM, { .completion(["tool_calls": [call, ["index": 1, "id": "x"]]], isStreamed: $0) }),
        (
            "too many calls", .vLLM,
            { .completion(["tool_calls": .array(Array(repeating: call, count: 1_001))], isStreamed: $0) }
        ),
        (
            "too many blocks with calls", .anthropic,
            {
                .blocks(
                    Array(repeating: ["type": "tool_use", "name": "look", "input": [:]], count: 1_001), isStreamed: $0)
            }
        ),
        (
            "too many values", .vLLM,
            {
                let arguments = "[" + String(repeating: "0,", count: 50_000) + "0]"
                let large: JSONValue = ["function": ["name": "look", "arguments": .string(arguments)]]
                return .completion(["tool_calls": [large]], isStreamed: $0)
            }
        ),
        ("numeric content", .vLLM, { .completion(["content": 7], isStreamed: $0) }),
        ("no blocks", .anthropic, { .blocks([], isStreamed: $0) }),
        ("failed", .openAI, { .items([["type": "function_call", "name": "look"]], status: "failed", isStreamed: $0) }),
        (
            "web page", .openAI,
            { _ in .response(status: 200, headers: [("Content-Type", "text/html")], body: "<html>") }
        ),
    ]

    @Test(arguments: badEndings.indices, [false, true])
    func acceptsOnlyKnownGoodEndings(_ index: Int, isStreamed: Bool) async throws {
        let (name, profile, step) = Self.badEndings[index]
        try await ScriptedProvider.run(profile, [step(isStreamed)]) { provider async throws in
            let error = await errorOf { () async throws(ModelError) in
                try await provider.send(Self.question, isStreamed: isStreamed)
            }
            #expect(error?.isRetriable == true, "\(name): \(error as Any)")
        }
    }

    @Test(arguments: [
        (
            #"[{"id":"a","index":0,"function":{"name":"f","arguments":"{}"}},{"id":"b","index":0,"function":{"name":"f","arguments":"{}"}}]"#,
            2
        ),
        (
            #"[{"id":"","function":{"name":"f","arguments":"{}"}},{"id":"","function":{"name":"f","arguments":"{}"}}]"#,
            2
        ),
        // https://github.com/ggml-org/llama.cpp/issues/13774
        (
            #"[{"index":0,"function":{"name":"f","arguments":"{"}},{"index":0,"function":{"name":"f","arguments":"}"}}]"#,
            1
        ),
        // https://github.com/jjang-ai/vmlx/pull/244
        (#"[{"index":0,"id":"a","function":{"name":""}},{"index":0,"function":{"name":"f","arguments":"{}"}}]"#, 1),
    ])
    func assemblesStreamedCalls(_ deltas: String, count: Int) async throws {
        let events = try #require(JSONValue(parsing: deltas).arrayValue).map { delta -> JSONValue in
            ["choices": [["delta": ["tool_calls": [delta]]]]]
        }
        try await ScriptedProvider.run(.gemini, [.stream(events + [["choices": [["finish_reason": "stop"]]]])]) {
            provider async throws in
            let calls = try await provider.send(Self.question, isStreamed: true).message.toolCalls
            #expect(calls.map { $0.name + $0.arguments } == Array(repeating: "f{}", count: count))
            #expect(Set(calls.map(\.id)).count == count)
        }
    }

    @Test(arguments: [
        (#"{"prompt_tokens":100,"completion_tokens":10,"total_tokens":2110}"#, [100, 2_010, 0, 0]),
        (
            #"{"prompt_tokens":100,"completion_tokens":10,"completion_tokens_details":{"reasoning_tokens":50}}"#,
            [100, 60, 0, 0]
        ),
        (
            #"{"prompt_tokens":100,"completion_tokens":60,"completion_tokens_details":{"reasoning_tokens":50}}"#,
            [100, 60, 0, 0]
        ),
        (#"{"prompt_tokens":100,"completion_tokens":10,"prompt_cache_hit_tokens":64}"#, [100, 10, 64, 0]),
        (#"{"input_tokens":100,"output_tokens":10,"input_tokens_details":{"cached_tokens":64}}"#, [100, 10, 64, 0]),
        (
            #"{"input_tokens":6,"output_tokens":10,"cache_read_input_tokens":64,"cache_creation_input_tokens":30}"#,
            [100, 10, 64, 30]
        ),
    ])
    func readsEveryFormOfUsage(_ json: String, counts: [Int]) throws {
        let usage = try #require(TokenUsage(reported: JSONValue(parsing: json)))
        #expect([usage.inputTokens, usage.outputTokens, usage.cachedInputTokens, usage.cacheWriteTokens] == counts)
    }

    @Test func pricesCachedTokensAndEstimatesMissingCounts() throws {
        let usage = TokenUsage(inputTokens: 1_000, outputTokens: 10, cachedInputTokens: 600, cacheWriteTokens: 200)
        let prices = try #require(ModelPrices(["full=2/10/0.5/3", "short=2/10"]))
        #expect(prices.priced(usage, of: "full").cost == Money(micros: 400 + 300 + 600 + 100))
        #expect(prices.priced(usage, of: "short").cost == Money(micros: 400 + 1_200 + 500 + 100))
        for reported in [nil, TokenUsage(inputTokens: 0, outputTokens: 0), TokenUsage(inputTokens: 5, outputTokens: 0)]
        {
            let estimate = ChatResponse(message: .assistant("Yes."), finishReason: .stop, model: "m", usage: reported)
                .completeUsage(for: Self.question)
            #expect(estimate.isEstimated && estimate.inputTokens > 0 && estimate.outputTokens > 0)
        }
    }

    struct Failure: Sendable {
        var status: Int
        var body: String
        var code: ModelError.Code
        var window: Int?

        init(_ status: Int, body: String, code: ModelError.Code, window: Int? = nil) {
            self.status = status
            self.body = body
            self.code = code
            self.window = window
        }
    }

    static let failures = [
        Failure(
            400, body: #"{"error":{"message":"This model's maximum context length is 8192 tokens."}}"#,
            code: .contextLengthExceeded, window: 8_192),
        Failure(
            400, body: #"{"error":{"message":"prompt is too long: 213462 tokens > 200000 maximum"}}"#,
            code: .contextLengthExceeded,
            window: 200_000),
        Failure(
            400,
            body:
                #"[{"error":{"message":"The input token count (9) exceeds the maximum number of tokens allowed (1500)."}}]"#,
            code: .contextLengthExceeded, window: 1_500),
        Failure(
            400,
            body: #"{"object":"error","message":"Prompt is too large for model with 32768 maximum context length"}"#,
            code: .contextLengthExceeded, window: 32_768),
        Failure(
            400, body: #"{"error":{"message":"too long","type":"exceed_context_size_error","n_ctx":512}}"#,
            code: .contextLengthExceeded, window: 512),
        Failure(
            429, body: #"{"error":{"message":"Request too large for m on tokens per min (TPM): Limit 30000"}}"#,
            code: .contextLengthExceeded),
        // https://github.com/openai/codex/pull/4675
        Failure(
            200,
            body: #"{"type":"response.failed","response":{"error":{"code":"context_length_exceeded","message":"x"}}}"#,
            code: .contextLengthExceeded),
        // https://github.com/microsoft/autogen/issues/6377
        Failure(400, body: #"{"error":{"message":"Invalid 'name': string too long."}}"#, code: .invalidRequest),
        Failure(
            429, body: #"{"error":{"message":"You exceeded your current quota","code":"insufficient_quota"}}"#,
            code: .quotaExhausted),
        Failure(
            400, body: #"{"error":{"message":"Your credit balance is too low to access the Anthropic API."}}"#,
            code: .quotaExhausted),
        Failure(402, body: #"{"error":{"message":"Insufficient Balance"}}"#, code: .quotaExhausted),
        // https://github.com/diegosouzapw/OmniRoute/issues/9504
        Failure(
            429, body: #"[{"error":{"message":"You exceeded your current quota.","status":"RESOURCE_EXHAUSTED"}}]"#,
            code: .rateLimited),
        Failure(200, body: #"{"error":{"message":"Provider returned error","code":429}}"#, code: .rateLimited),
        Failure(
            200, body: #"{"type":"error","error":{"type":"overloaded_error","message":"Overloaded"}}"#,
            code: .serverError),
        Failure(
            400, body: #"{"error":{"message":"Failed to call a function.","code":"tool_use_failed"}}"#,
            code: .badResponse),
        Failure(
            400, body: #"{"error":{"message":"The response was filtered","code":"content_filter"}}"#,
            code: .contentFiltered),
        Failure(
            403, body: #"{"error":{"message":"m requires moderation on OpenAI. Your input was flagged."}}"#,
            code: .contentFiltered),
        // https://github.com/charmbracelet/crush/issues/279
        Failure(
            400, body: #"{"error":{"message":"Provider returned error","metadata":{"raw":"prompt is too long"}}}"#,
            code: .contextLengthExceeded),
        Failure(
            400, body: #"[{"error":{"message":"API key not valid. Please pass a valid API key."}}]"#,
            code: .unauthorized),
        Failure(500, body: #"{"error":{"message":"Jinja Exception: unknown role"}}"#, code: .invalidRequest),
        Failure(404, body: "Not Found", code: .badConfiguration),
    ]

    @Test(arguments: failures, [false, true])
    func classifiesErrors(_ failure: Failure, isStreamed: Bool) async throws {
        let step: Step =
            failure.status == 200 && isStreamed
            ? .events("data: \(failure.body)\n\n") : .response(status: failure.status, body: failure.body)
        try await ScriptedProvider.run(.openAICompatible, [step]) { provider async throws in
            let error = await errorOf { () async throws(ModelError) in
                try await provider.send(Self.question, isStreamed: isStreamed)
            }
            #expect(error?.code == failure.code)
            #expect(error?.isRetriable == [.rateLimited, .serverError, .badResponse].contains(failure.code))
            #expect(provider.client.contextWindow(of: "m") == failure.window)
        }
    }

    @Test func doesNotLearnAWindowThatACallerWrote() async throws {
        let text = "maximum context length is 300"
        try await ScriptedProvider.run(.openAICompatible, [.error(400, "Invalid input: \(text)")]) {
            provider async throws in
            _ = try? await provider.send(ChatRequest(messages: [.user(text)]))
            #expect(provider.client.contextWindow(of: "m") == nil)
        }
    }

    @Test(arguments: [
        ("", "first token"), (#"data: {"choices":[{"delta":{"role":"assistant"}}]}"#, "first token"),
        (#"data: {"choices":[{"delta":{"content":"Hal"}}]}"#, "further output"),
    ])
    func timesOutAStalledStream(_ event: String, missing: String) async throws {
        var profile = ProviderProfile.openAICompatible
        profile.firstTokenTimeout = event.contains("Hal") ? .seconds(600) : .milliseconds(200)
        profile.idleTimeout = .milliseconds(200)
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"
        try await ScriptedProvider.run(profile, [.stalled(event.isEmpty ? "" : "\(head)\(event)\n\n")]) {
            provider async throws in
            let error = await errorOf { () async throws(ModelError) in
                try await provider.send(Self.question, isStreamed: true)
            }
            #expect(error?.code == .timedOut && error?.isRetriable == true)
            #expect(error?.message.contains(missing) == true)
        }
    }
}
