import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraModels

/// Tests that conversations survive full context windows, failed turns and failed models.
@Suite(.timeLimit(.minutes(5))) struct ConversationRecoveryTests {
    /// A model with a window of 2,000 tokens. A closure provides its responses, except for summaries.
    struct SmallModel: ChatCompletion {
        /// The ways in which servers deal with a full window.
        enum Overflow: CaseIterable {
            /// The window is known in advance, and exceeding it would silently lose text.
            case known
            case error
            /// The response ends with `length` shortly before the prompt is too long.
            case cutOff
        }

        let providerName = "test"
        let defaultModel = "small"
        let requests = Recorder<ChatRequest>()
        var overflow = Overflow.error
        var answer: @Sendable (ChatRequest) throws(ModelError) -> ChatMessage

        func contextWindow(of model: String) -> Int? { overflow == .known ? 2_000 : nil }

        func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
            requests.append(request)
            let tokens = request.promptBytes / 4
            guard tokens <= 2_000 else {
                #expect(overflow != .known, "The conversation was not compacted in time.")
                throw ModelError(.contextLengthExceeded, "too long")
            }
            let isSummary = request.messages[0].content.hasPrefix("Summarize")
            let isCutOff = overflow == .cutOff && tokens > 1_500 && !isSummary
            return ChatResponse(
                message: isSummary ? .assistant("A summary.") : isCutOff ? .assistant("Hal") : try answer(request),
                finishReason: isCutOff ? .length : .stop, model: request.settings.model ?? defaultModel,
                usage: TokenUsage(inputTokens: tokens, outputTokens: 5))
        }

        /// The text of the latest request, without the instructions.
        var lastPrompt: String {
            requests.values.last?.messages.dropFirst().map(\.content).joined(separator: "|") ?? ""
        }
    }

    struct Read: Tool {
        static let description = "Reads a page."
        var page: Int
        var size: Int

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) async throws -> String { String(repeating: "word ", count: size / 5) }
    }

    static let desk = Agent("desk", instructions: "Help.", tools: [.tool(Read.self)], limits: AgentLimits(maxTurns: 50))

    @Test(arguments: SmallModel.Overflow.allCases)
    func compactsALongConversation(_ overflow: SmallModel.Overflow) async throws {
        let model = SmallModel(overflow: overflow) { _ in .assistant("Noted.") }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        for number in 1...15 {
            #expect(try await chat.send("Part \(number): " + String(repeating: "late ", count: 200)) == "Noted.")
        }
        #expect(model.lastPrompt.contains("A summary.") && model.lastPrompt.contains("Part 15"))
        #expect(try await chat.messages().count == 30, "People still see every message.")
    }

    @Test(arguments: [(SmallModel.Overflow.known, 1_500), (.error, 1_500), (.cutOff, 1_500), (.error, 2_000_000)])
    func compactsWithinOneToolLoop(_ overflow: SmallModel.Overflow, resultSize: Int) async throws {
        let pages = Recorder<Int>()
        let count = resultSize > 2_000 ? 1 : 12
        let model = SmallModel(overflow: overflow) { request in
            #expect(request.messages.contains(.user("Read the book.")))
            guard pages.values.count < count else { return .assistant("Done.") }
            pages.append(pages.values.count)
            return .calling("read", #"{"page":\#(pages.values.count),"size":\#(resultSize)}"#)
        }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        #expect(try await chat.send("Read the book.") == "Done.")
        #expect(model.lastPrompt.contains("A summary.") && model.requests.values.count < 40)
    }

    @Test(arguments: [ModelError.Code.contentFiltered, .invalidRequest, .contextLengthExceeded, .badResponse])
    func leavesABadTurnBehind(_ code: ModelError.Code) async throws {
        let model = SmallModel { request throws(ModelError) in
            guard !request.messages.contains(where: { $0.content.contains("poison") }) else {
                throw ModelError(code, "no")
            }
            return .assistant("Fine.")
        }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        await #expect(throws: OrchestraError.self) { try await chat.send("poison") }
        // A failure that may be transient gets a second chance with the next message.
        if code == .badResponse { await #expect(throws: OrchestraError.self) { try await chat.send("again") } }
        for _ in 0..<2 { #expect(try await chat.send("sorry") == "Fine.") }
    }

    @Test func recoversIfTheProviderRefusesAnEarlierMessage() async throws {
        let strictness = Recorder<Bool>()
        let model = ScriptedModel { request in
            let isRefused = !strictness.values.isEmpty && request.messages.contains { $0.content.contains("poison") }
            guard !isRefused else { throw ModelError(.contentFiltered, "no") }
            return "Fine."
        }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        _ = try await chat.send("This is poison.")
        strictness.append(true)
        await #expect(throws: OrchestraError.self) { try await chat.send("Hello") }
        #expect(try await chat.send("Hello?") == "Fine.")
    }

    @Test func keepsATurnThatFailedForAnotherReason() async throws {
        let model = SmallModel { request throws(ModelError) in
            guard request.messages.count > 2 else { throw ModelError(.quotaExhausted, "no credit") }
            return .assistant("Fine.")
        }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        await #expect(throws: OrchestraError.self) { try await chat.send("Where is order 17?") }
        #expect(try await chat.send("Try again.") == "Fine.")
        #expect(model.lastPrompt == "Where is order 17?|Try again.")
    }

    @Test func remembersTheToolCallsOfAnOmittedTurn() async throws {
        let model = SmallModel { request throws(ModelError) in
            guard !request.messages.contains(where: { $0.role == .tool }) else {
                throw ModelError(.contentFiltered, "no")
            }
            return request.messages.count == 2 ? .calling("read", #"{"page":1,"size":10}"#) : .assistant("Fine.")
        }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        await #expect(throws: OrchestraError.self) { try await chat.send("Read.") }
        #expect(try await chat.send("And?") == "Fine.")
        #expect(model.lastPrompt.contains(#"read {"page":1"#) && !model.lastPrompt.contains("word"))
    }

    @Test(arguments: [
        (ModelError.Code.serverError, true), (.quotaExhausted, true), (.timedOut, true), (.contentFiltered, false),
    ])
    func triesTheFallbacksInOrder(_ code: ModelError.Code, fallsBack: Bool) async throws {
        let model = SmallModel { request throws(ModelError) in
            guard request.settings.model == "third" else { throw ModelError(code, "no") }
            return .assistant("Fine.")
        }
        let agent = Agent("desk", instructions: "Help.", model: "first", fallbacks: ["second", "third", "fourth"])
        let chat = try await TestCluster(Application(agents: [agent]), model: model).client.conversation(
            "chat", with: "desk")
        #expect((try? await chat.send("Hello")) == (fallsBack ? "Fine." : nil))
        #expect(model.requests.values.map(\.settings.model) == (fallsBack ? ["first", "second", "third"] : ["first"]))
    }

    @Test func sendsReasoningOnlyToListenersThatAskForIt() async throws {
        var thoughtful = ChatMessage(.assistant, parts: [.reasoning("Hm."), .text("Yes.")])
        thoughtful.providerData = ProviderData(provider: "test", json: "{}")
        let model = SmallModel { [thoughtful] _ in thoughtful }
        let chat = try await TestCluster(Application(agents: [Self.desk]), model: model).client.conversation(
            "chat", with: "desk")
        for includesReasoning in [false, true] {
            let events = Recorder<ConversationEvent>()
            #expect(try await chat.send("Well?", includesReasoning: includesReasoning) { events.append($0) } == "Yes.")
            let shown = includesReasoning ? ChatMessage(.assistant, parts: thoughtful.parts) : .assistant("Yes.")
            #expect(
                events.values.dropFirst() == (includesReasoning ? [.reasoning("Hm.")] : []) + [
                    .text("Yes."), .message(shown),
                ])
        }
        #expect(model.requests.values.last?.messages[2] == thoughtful, "The model gets its own data back.")
    }
}
