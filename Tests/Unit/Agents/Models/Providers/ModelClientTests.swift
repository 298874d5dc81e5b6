import OrchestraCore
import OrchestraHTTPClient
import OrchestraTestSupport
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

@Suite("The model client")
struct ModelClientTests {
    private static let answer = """
        {"model":"m-1","choices":[{"message":{"role":"assistant","content":"Hi"},"finish_reason":"stop"}],
         "usage":{"prompt_tokens":3,"completion_tokens":1}}
        """

    /// Runs `body` with a client for a server that responds with `steps`.
    private func withServer<Result>(
        _ steps: [ScriptedServer.Step], _ body: (ModelClient, ScriptedServer) async throws -> Result
    ) async throws -> Result {
        let server = try ScriptedServer(steps)
        return try await server.run { url in
            let http = HTTPClient()
            var configuration = ModelClient.Configuration(
                provider: .openAICompatible, model: "m", baseURL: url + "/v1/", apiKey: "secret")
            configuration.headers = ["OpenAI-Organization": "org", "OpenAI-Project": "proj"]
            configuration.retryPolicy.firstDelay = .milliseconds(1)
            let chat = ModelClient(configuration, http: http)
            do {
                let result = try await body(chat, server)
                await http.close()
                return result
            } catch {
                await http.close()
                throw error
            }
        }
    }

    private func error(_ steps: ScriptedServer.Step..., isStreaming: Bool = false) async throws -> (ModelError?, Int) {
        try await withServer(steps) { chat, server in
            let request = ChatRequest(messages: [.user("Hi")])
            let error = await errorOf { () async throws(ModelError) in
                isStreaming ? try await chat.stream(request) { _ in } : try await chat.complete(request)
            }
            return (error, server.requests.count)
        }
    }

    @Test("encodes the request and decodes the response")
    func complete() async throws {
        let settings = ExecutionSettings(
            temperature: 0.5, maxTokens: 9, stopSequences: ["E"], seed: 4, responseFormat: "json_object",
            other: ["user": "u"])
        let tool = ToolDefinition(name: "p-f", description: "d", parameters: ["type": "object"])
        try await withServer([.json(Self.answer)]) { chat, server in
            let call = ToolCall(id: "1", name: "p-f", arguments: "{}")
            let response = try await chat.complete(
                ChatRequest(
                    messages: [
                        .system("s"), .user("Hi\0\"\u{1F600}"), ChatMessage(.assistant, "", toolCalls: [call]),
                        ChatMessage(.tool, "r", toolCallID: "1"),
                    ], settings: settings, tools: [tool], toolChoice: .required))
            #expect(response.message == .assistant("Hi"))
            #expect(response.finishReason == .stop)
            #expect(response.model == "m-1")
            #expect(response.usage == TokenUsage(inputTokens: 3, outputTokens: 1))
            let request = try #require(server.requests.first)
            #expect(request.target == "/v1/chat/completions")
            #expect(request.headers["authorization"] == "Bearer secret")
            #expect(request.headers["openai-organization"] == "org")
            #expect(request.headers["openai-project"] == "proj")
            let expected: JSONValue = [
                "model": "m", "temperature": 0.5, "max_tokens": 9, "stop": ["E"], "seed": 4, "user": "u",
                "response_format": ["type": "json_object"], "tool_choice": "required",
                "tools": [
                    [
                        "type": "function",
                        "function": ["name": "p-f", "description": "d", "parameters": ["type": "object"]],
                    ]
                ],
                "messages": [
                    ["role": "system", "content": "s"], ["role": "user", "content": "Hi\0\"\u{1F600}"],
                    [
                        "role": "assistant", "content": nil,
                        "tool_calls": [
                            ["id": "1", "type": "function", "function": ["name": "p-f", "arguments": "{}"]]
                        ],
                    ],
                    ["role": "tool", "content": "r", "tool_call_id": "1"],
                ],
            ]
            #expect(try JSONValue(parsing: request.body) == expected)
        }
    }

    @Test("replaces malformed arguments of earlier tool calls")
    func malformedArguments() throws {
        let calls = ["{\"a\":", "7", "", #"{"a":1}"#].map { ToolCall(id: "1", name: "f", arguments: $0) }
        let request = ChatRequest(messages: [ChatMessage(.assistant, "", toolCalls: calls)])
        let body = request.body(for: .groq)
        let sent = body["messages"]?.arrayValue?.first?["tool_calls"]?.arrayValue ?? []
        #expect(sent.map { $0["function"]?["arguments"] } == ["{}", "{}", "{}", #"{"a":1}"#])
    }

    @Test(
        "uses the token limit parameter that the provider supports",
        arguments: [
            (ProviderProfile.openAI, "max_output_tokens"), (.azure, "max_completion_tokens"),
            (.anthropic, "max_tokens"),
            (.ollama, "max_tokens"),
        ])
    func tokenLimitParameter(_ profile: ProviderProfile, _ name: String) {
        let body = ChatRequest(messages: [.user("Hi")], settings: ExecutionSettings(maxTokens: 99)).body(for: profile)
        #expect(body.objectValue?.filter { $0.key.hasPrefix("max") } == [name: 99])
    }

    /// libcurl automatically resends a request if a reused connection closes without a response.
    @Test("does not resend a request whose retries are disabled")
    func sentOnce() async throws {
        try await withServer([.json(Self.answer), .raw([]), .json(Self.answer)]) { chat, server in
            var request = ChatRequest(messages: [.user("Hi")])
            _ = try await chat.complete(request)
            request.isSentOnce = true
            let once = request
            let error = await errorOf { () async throws(ModelError) in try await chat.complete(once) }
            #expect(error?.code == .connectionFailed)
            #expect(server.requests.count == 2)
        }
    }

    @Test("retries after the delay that the server requests")
    func retryAfter() async throws {
        let limited = ScriptedServer.Step.response(
            status: 429, headers: [("retry-after-ms", "150")], body: #"{"error":{"message":"slow down","code":429}}"#)
        let started = ContinuousClock.now
        let requests = try await withServer([limited, .response(status: 503, body: ""), .json(Self.answer)]) {
            chat, server in
            _ = try await chat.complete(ChatRequest(messages: [.user("Hi")]))
            return server.requests.count
        }
        #expect(requests == 3)
        #expect(started.duration(to: .now) >= .milliseconds(150))
    }

    @Test("stops retrying after three attempts, for a long delay, or if the server forbids it")
    func retryLimits() async throws {
        let busy = ScriptedServer.Step.response(status: 500, body: #"{"error":"busy"}"#)
        let (error, count) = try await error(busy, busy, busy, busy)
        #expect(count == 3)
        #expect(error?.code == .serverError)
        #expect(error?.isRetriable == true)
        #expect(error?.message == "The model server returned status 500: busy (after 3 attempts)")
        let slow = ScriptedServer.Step.response(status: 429, headers: [("Retry-After", "500")], body: "")
        let (limited, attempts) = try await self.error(slow, busy)
        #expect(attempts == 1)
        #expect(limited?.code == .rateLimited)
        let stop = ScriptedServer.Step.response(status: 500, headers: [("x-should-retry", "false")], body: "")
        #expect(try await self.error(stop, busy).1 == 1)
        let retry = ScriptedServer.Step.response(status: 400, headers: [("x-should-retry", "true")], body: "")
        #expect(try await self.error(retry, retry, retry).1 == 3)
    }

    @Test("errors include the server's message and a next step")
    func errors() async throws {
        let refused = ScriptedServer.Step.response(
            status: 401,
            body: #"{"error":{"message":"bad key","type":"invalid_request_error","code":"invalid_api_key"}}"#)
        let (unauthorized, count) = try await error(refused)
        #expect(count == 1)
        #expect(unauthorized?.code == .unauthorized)
        #expect(unauthorized?.message.contains("bad key") == false, "Providers repeat parts of the rejected key.")
        #expect(unauthorized?.nextStep?.contains("OPENAI_API_KEY") == true)
        let long = ScriptedServer.Step.response(
            status: 400, body: #"{"error":{"message":"too long","type":"exceed_context_size_error","code":400}}"#)
        #expect(try await error(long).0?.code == .contextLengthExceeded)
        let bodies = [
            #"{"object":"error","message":"This model's maximum context length is 9 tokens.","type":"BadRequestError","code":400}"#,
            #"{"error":{"message":"This model's maximum context length is 9 tokens.","type":"BadRequestError","code":400}}"#,
            #"{"type":"error","error":{"type":"invalid_request_error","message":"input length and `max_tokens` exceed context limit: 9"}}"#,
        ]
        for body in bodies {
            #expect(try await error(.response(status: 400, body: body)).0?.code == .contextLengthExceeded)
        }
        let quota = ScriptedServer.Step.response(
            status: 429, body: #"{"error":{"message":"no money","code":"insufficient_quota"}}"#)
        #expect(try await error(quota).1 == 1)
        #expect(try await error(.json("{}"), .json("[]"), .json("no")).0?.code == .badResponse)
        #expect(
            try await error(.json(#"{"error":{"message":"inner","code":400}}"#)).0?.message
                == "The model server reported an error: inner")
    }

    @Test("retries if the server is unreachable or closes the connection")
    func connection() async throws {
        let (error, count) = try await error(
            .raw([]), .raw(["HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{\"cho"]), .raw([]))
        #expect(count == 3)
        #expect(error?.code == .connectionFailed)
        #expect(error?.isRetriable == true)
        let http = HTTPClient()
        var configuration = ModelClient.Configuration(provider: .ollama, model: "m", baseURL: "http://127.0.0.1:1/v1")
        configuration.retryPolicy.firstDelay = .milliseconds(1)
        let nowhere = ModelClient(configuration, http: http)
        let refused = await errorOf { () async throws(ModelError) in
            try await nowhere.complete(ChatRequest(messages: [.user("Hi")]))
        }
        #expect(refused?.code == .connectionFailed)
        await http.close()
    }

    @Test("a deadline limits retry delays and requests")
    func deadline() async throws {
        let slow = ScriptedServer.Step.response(status: 429, headers: [("Retry-After", "60")], body: "")
        let started = ContinuousClock.now
        try await withServer([slow, .json(Self.answer)]) { chat, server in
            let error = await errorOf { () async throws(ModelError) in
                try await chat.complete(ChatRequest(messages: [.user("Hi")], timeLeft: .seconds(10)))
            }
            #expect(error?.code == .rateLimited)
            #expect(server.requests.count == 1)
        }
        #expect(started.duration(to: .now) < .seconds(30))
    }

    @Test("streams chunks and returns the complete response", arguments: [1, 3, 1000])
    func stream(pieceSize: Int) async throws {
        let events = """
            : a comment\r
            data: {"model":"m-2","choices":[{"delta":{"role":"assistant","content":"Grüß"}}]}\r
            \r
            event: x
            data: {"choices":[{"delta":{"content":" dich 😀"},"finish_reason":null}]}

            data:{"choices":[{"delta":{},"finish_reason":"length"}]}

            data: {"choices":[],"usage":{"prompt_tokens":5,"completion_tokens":2}}

            data: [DONE]

            """
        try await withServer([.events(events, pieceSize: pieceSize)]) { chat, server in
            let pieces = Recorder<ResponseChunk>()
            let response = try await chat.stream(ChatRequest(messages: [.user("Hi")])) { pieces.append($0) }
            #expect(pieces.values == [.text("Grüß"), .text(" dich 😀")])
            #expect(response.message.content == "Grüß dich 😀")
            #expect(response.finishReason == .length)
            #expect(response.model == "m-2")
            #expect(response.usage == TokenUsage(inputTokens: 5, outputTokens: 2))
            let body = try JSONValue(parsing: server.requests[0].body)
            #expect(body["stream"] == true)
            #expect(body["stream_options"] == ["include_usage": true])
        }
    }

    @Test("tool calls of a stream are merged by index")
    func streamedTools() async throws {
        func delta(_ calls: String) -> String { "data: {\"choices\":[{\"delta\":{\"tool_calls\":[\(calls)]}}]}\n\n" }
        let events =
            delta(#"{"index":0,"id":"a","function":{"name":"p-f","arguments":""}}"#)
            + delta(#"{"index":1,"id":"b","function":{"name":"p-g","arguments":"{\"y\""}}"#)
            + delta(#"{"index":0,"function":{"arguments":"{\"x\":1}"}},{"index":1,"function":{"arguments":":2}"}}"#)
            + "data: {\"choices\":[{\"delta\":{},\"finish_reason\":\"tool_calls\"}]}\n\ndata: [DONE]\n\n"
        try await withServer([.events(events)]) { chat, _ in
            let response = try await chat.stream(ChatRequest(messages: [.user("Hi")])) { _ in }
            #expect(response.finishReason == .toolCalls)
            #expect(
                response.message.toolCalls == [
                    ToolCall(id: "a", name: "p-f", arguments: #"{"x":1}"#),
                    ToolCall(id: "b", name: "p-g", arguments: #"{"y":2}"#),
                ])
        }
    }

    @Test("separates streamed calls that share an index, and treats a refusal as text")
    func streamedToolsWithoutIndex() throws {
        var stream = ChatCompletionsFormat(provider: "p")
        func receive(_ choice: String) throws -> [ResponseChunk] {
            try stream.receive(event: JSONValue(parsing: #"{"choices":[\#(choice)]}"#))
        }
        #expect(try receive(#"{"delta":{"content":null,"refusal":"No, "}}"#) == [.text("No, ")])
        #expect(try receive(#"{"delta":{"refusal":"thanks."}}"#) == [.text("thanks.")])
        for (id, name) in [("a", "f"), ("b", "g")] {
            let call = #"{"index":0,"id":"\#(id)","function":{"name":"\#(name)","arguments":"{"}}"#
            _ = try receive(#"{"delta":{"tool_calls":[\#(call)]}}"#)
            _ = try receive(#"{"delta":{"tool_calls":[{"index":0,"id":"\#(id)","function":{"arguments":"}"}}]}}"#)
        }
        _ = try receive(#"{"delta":{},"finish_reason":"tool_calls"}"#)
        let calls = [ToolCall(id: "a", name: "f", arguments: "{}"), ToolCall(id: "b", name: "g", arguments: "{}")]
        #expect(
            try stream.finish().checked(requestedModel: "m").message
                == ChatMessage(.assistant, "No, thanks.", toolCalls: calls))
    }

    @Test("an interrupted stream fails, and is retried only before its first text")
    func cutStream() async throws {
        let text = "data: {\"choices\":[{\"delta\":{\"content\":\"Hal\"}}]}\n\n"
        let done = "data: [DONE]\n\n"
        let (cut, count) = try await error(.events(text, isWhole: false), isStreaming: true)
        #expect(count == 1)
        #expect(cut?.code == .connectionFailed)
        let (unfinished, _) = try await error(.events(text + done), isStreaming: true)
        #expect(unfinished?.code == .connectionFailed)
        let early = ScriptedServer.Step.events(": hello\n\n", isWhole: false)
        #expect(try await error(early, early, early, isStreaming: true).1 == 3)
    }

    @Test("reports an error event in a stream")
    func errorInStream() async throws {
        let event = "data: {\"error\":{\"message\":\"gone\",\"code\":429}}\n\n"
        let (error, count) = try await error(
            .events(event), .events(event), .response(status: 401, body: "{\"error\":\"no\"}"), isStreaming: true)
        #expect(count == 3)
        #expect(error?.code == .unauthorized)
        let (broken, _) = try await self.error(.events("data: {oops\n\n"), isStreaming: true)
        #expect(broken?.message.contains("A stream event is not JSON") == false)
    }

    @Test("runs the tool loop over HTTP")
    func toolLoop() async throws {
        let calls = """
            {"choices":[{"message":{"content":null,"tool_calls":[{"id":"c1","type":"function",
             "function":{"name":"text_upper","arguments":"{\\"input\\":\\"abc\\"}"}}]},"finish_reason":"tool_calls"}]}
            """
        try await withServer([.json(calls), .json(Self.answer)]) { chat, server in
            var kernel = Kernel(chatCompletion: chat)
            kernel.add(try textPlugin())
            let result = try await kernel.invokePrompt(
                "Shout", settings: ExecutionSettings(functionChoice: FunctionChoice(.auto)))
            #expect(result.text == "Hi")
            let messages = try JSONValue(parsing: server.requests[1].body)["messages"]?.arrayValue
            #expect(messages?.last == ["role": "tool", "content": "ABC", "tool_call_id": "c1"])
        }
    }

    @Test("returns a long retry delay in the error instead of waiting")
    func longRetryDelay() async throws {
        let busy = ScriptedServer.Step.response(status: 429, headers: [("retry-after", "60")], body: "")
        try await ScriptedServer([busy]).run { url in
            let http = HTTPClient()
            let chat = try ModelCatalog(environment: ["OPENAI_BASE_URL": url], http: http).defaultModel
            let error = await errorOf { () async throws(ModelError) in
                try await chat.complete(ChatRequest(messages: [.user("Hi")], timeLeft: .seconds(300)))
            }
            #expect((error?.code, error?.isRetriable, error?.retryAfter) == (.rateLimited, true, .seconds(60)))
            await http.close()
        }
    }
}
