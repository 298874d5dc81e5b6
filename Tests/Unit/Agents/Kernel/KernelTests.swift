import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

@Suite("The kernel")
struct KernelTests {
    struct Order: Codable, FunctionValue, Equatable {
        var item: String
        var count: Int
    }

    @Test("typed parameters accept JSON and text")
    func typedParameters() async throws {
        let plugin = try KernelPlugin(
            "p",
            functions: [
                KernelFunction(
                    "add", "Adds.", first: FunctionParameter("a", as: Int.self),
                    second: FunctionParameter("b", as: Double.self, default: 0.5),
                    third: FunctionParameter("loud", as: Bool?.self),
                    fourth: FunctionParameter("order", as: Order?.self)
                ) { a, b, loud, order in
                    "\(Double(a) + b) \(loud.map(String.init) ?? "-") \(order?.item ?? "-")"
                }
            ])
        var kernel = Kernel()
        kernel.add(plugin)
        #expect(try await kernel.invoke("p", "add", arguments: ["A": "2"]).text == "2.5 - -")
        #expect(
            try await kernel.invoke(
                "P", "ADD", arguments: ["a": 2, "b": "1", "Loud": "TRUE", "order": ["item": "tea", "count": 2]]
            ).text == "3.0 true tea")
        let missing = await errorOf { () async throws(KernelError) in try await kernel.invoke("p", "add") }
        #expect(missing?.message == "The required argument a of p.add is missing.")
        let wrong = await errorOf { () async throws(KernelError) in
            try await kernel.invoke("p", "add", arguments: ["a": "two"])
        }
        #expect(
            wrong?.message == "The argument a of p.add is invalid: expected a whole number, got a string: \"two\"")
        let schema = try #require(plugin.function(named: "add")?.argumentsSchema)
        #expect(schema["required"] == ["a"])
        #expect(schema["properties"]?["b"] == ["type": "number", "default": 0.5])
    }

    @Test("function errors are wrapped once and marked as retriable")
    func functionErrors() async throws {
        struct Broken: Error {}
        var kernel = Kernel()
        kernel.add(
            try KernelPlugin(
                "p",
                functions: [
                    KernelFunction("odd", "") { (_: FunctionContext) -> String in throw Broken() },
                    KernelFunction("nested", "") { (context: FunctionContext) in
                        try await context.kernel.invoke("p", "odd").text
                    },
                    KernelFunction("loop", "") { (context: FunctionContext) -> String in
                        try await context.kernel.invoke("p", "loop").text
                    },
                ]))
        let odd = await errorOf { () async throws(KernelError) in try await kernel.invoke("p", "odd") }
        #expect(odd?.code == .functionFailed)
        #expect(odd?.isRetriable == true)
        let nested = await errorOf { () async throws(KernelError) in try await kernel.invoke("p", "nested") }
        #expect(nested?.message == "p.odd failed: Broken()")
        let loop = await errorOf { () async throws(KernelError) in try await kernel.invoke("p", "loop") }
        #expect(loop?.message.contains("more than 16 deep") == true)
    }

    @Test("middleware runs in order, changes arguments and results, and replaces or rejects calls")
    func middleware() async throws {
        var kernel = Kernel()
        kernel.add(try textPlugin())
        let log = Recorder<String>()
        for name in ["first", "second"] {
            kernel.middleware.append(
                .toolCall(name) { call, _ in
                    log.append("\(name) before \(call.name)")
                    return .change(call.arguments.replacing(#""}"#, with: #"\#(name)"}"#))
                })
        }
        kernel.middleware.append(.toolResult("mark") { _, result, _ in .change("\(result.text)!") })
        #expect(try await kernel.invoke("text", "upper", arguments: ["input": "a"]).text == "AFIRSTSECOND!")
        #expect(log.values == ["first before text-upper", "second before text-upper"])
        kernel.middleware.insert(.toolCall("cache") { _, _ in .respond("cached") }, at: 0)
        #expect(try await kernel.invoke("text", "upper", arguments: ["input": "a"]).text == "cached")
        for decision in [
            Middleware.Decision<String>.reject("No."), .requireApproval(approvers: "a", timeout: .hours(1)),
        ] {
            kernel.middleware = [.toolCall("stop") { _, _ in decision }]
            let error = await errorOf { [kernel] () async throws(KernelError) in
                try await kernel.invoke("text", "upper")
            }
            #expect(error?.code == .rejected)
        }
    }

    @Test("a change by input middleware reaches the model and clears the raw input")
    func inputMiddleware() async throws {
        let chat = ScriptedChat(.text("a"), .text("b"))
        var kernel = Kernel(chatCompletion: chat)
        _ = try await kernel.invokePrompt("Say {{$input}}", ["input": "secret"])
        kernel.middleware = [
            .input("redact") { prompt, _ in .change(MessageContent(prompt.text.replacing("secret", with: "***"))) },
            .output("shout") { text, _ in .change(text.uppercased()) },
        ]
        let pieces = Recorder<String>()
        #expect(try await kernel.invokePrompt("Say {{$input}}", ["input": "secret"]) { pieces.append($0) }.text == "B")
        #expect(pieces.values == ["B"], "Unchecked text is never streamed.")
        #expect(chat.requests.map(\.input) == ["secret", nil])
        #expect(chat.requests.map { $0.messages.map(\.content) } == [["Say secret"], ["Say ***"]])
    }

    @Test("applies default values and rejects missing required arguments")
    func inputVariables() async throws {
        let chat = ScriptedChat(.text("ok"))
        var kernel = Kernel(chatCompletion: chat)
        let prompt = try PromptFunction(
            template: "{{$input}} in {{$language}}",
            configuration: PromptConfiguration(inputVariables: [
                .init(name: "input", isRequired: true), .init(name: "language", defaultValue: "French"),
            ]))
        kernel.add(try KernelPlugin("p", functions: [KernelFunction("translate", prompt: prompt)]))
        _ = try await kernel.invoke("p", "translate", arguments: ["input": "hi"])
        #expect(chat.requests.first?.messages == [.user("hi in French")])
        let error = await errorOf { () async throws(KernelError) in try await kernel.invoke("p", "translate") }
        #expect(error?.code == .badArgument)
    }

    @Test("an expired deadline prevents the model request")
    func deadline() async throws {
        let chat = ScriptedChat(.text("ok"))
        var kernel = Kernel(chatCompletion: chat)
        kernel.deadline = ContinuousClock.now - .seconds(1)
        let error = await errorOf { () async throws(KernelError) in try await kernel.invokePrompt("Hi") }
        #expect(error?.code == .deadlineExceeded)
        #expect(chat.requests.isEmpty)
    }

    @Test("a prompt fails if the kernel has no model")
    func noModel() async {
        let error = await errorOf { () async throws(KernelError) in try await Kernel().invokePrompt("Hi") }
        #expect(error?.code == .noChatCompletion)
    }

    @Test("names are validated and are case-insensitive")
    func names() async throws {
        #expect(throws: KernelError.self) { try KernelPlugin("a-b", functions: []) }
        var kernel = Kernel()
        kernel.add(try KernelPlugin("A", functions: [KernelFunction("f", "") { (_: FunctionContext) in "1" }]))
        kernel.add(try KernelPlugin("a", functions: [KernelFunction("F", "") { (_: FunctionContext) in "2" }]))
        #expect(kernel.plugins.count == 1)
        #expect(try await kernel.invoke("A", "F").text == "2")
        let error = await errorOf { () async throws(KernelError) in try await kernel.invoke("b", "f") }
        #expect(error?.description == "functionNotFound: There is no plugin b. (Available: A.)")
    }
}
