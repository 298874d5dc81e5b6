import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel

/// Tests guardrails, computed instructions and the constraints of tool parameters.
@Suite(.timeLimit(.minutes(5))) struct MiddlewareTests {
    struct Pay: Tool {
        static let description = "Pays."
        static let parameters = [
            ToolParameter("cents", "The amount.", range: 1...10_000),
            ToolParameter("tags", "Labels.", length: 0...2, pattern: "^[a-z]+$"),
        ]
        var cents: Int
        var tags: [String]?

        func policy() -> ToolPolicy {
            .oncePerCall
                .requiringApproval(from: "lead", timeout: .hours(1), if: cents >= 5_000)
        }

        func run(_ context: ToolContext) async throws -> String { "paid \(cents)" }
    }

    private let prompts = Recorder<String>()

    /// Starts a conversation whose model pays if the message is JSON, and otherwise repeats the last message.
    private func start(_ middleware: Middleware...) async throws -> (TestCluster, ConversationReference) {
        let model = ScriptedModel(answering: { [prompts] request in
            prompts.append(request.messages.dropFirst().map(\.content).joined(separator: "|"))
            let last = request.messages.last?.content ?? ""
            return last.hasPrefix("{") ? .calling("pay", last) : .assistant("Got \(last)")
        })
        let agent = Agent("desk", instructions: "Help.", tools: [.tool(Pay.self)], middleware: middleware)
        let cluster = try await TestCluster(Application(agents: [agent]), model: model)
        return (cluster, try await cluster.client.conversation("chat", with: "desk"))
    }

    private static func middleware(
        at stage: Middleware.Stage, _ decision: @escaping @Sendable (String) -> Middleware.Decision<Never>
    ) -> Middleware {
        @Sendable func decide<Value>(_ text: String) -> Middleware.Decision<Value> {
            switch decision(text) {
            case .allow: .allow
            case .respond(let text): .respond(text)
            case .reject(let reason): .reject(reason)
            case .requireApproval(let group, let timeout): .requireApproval(approvers: group, timeout: timeout)
            }
        }
        return switch stage {
        case .input: .input("guard") { message, _ in decide(message.text) }
        case .modelRequest: .modelRequest("guard") { request, _ in decide(request.messages.last?.content ?? "") }
        case .toolCall: .toolCall("guard") { call, _ in decide(call.arguments) }
        case .toolResult: .toolResult("guard") { _, result, _ in decide(result.text) }
        case .output: .output("guard") { text, _ in decide(text) }
        }
    }

    static let stages: [Middleware.Stage] = [.input, .modelRequest, .toolCall, .toolResult, .output]

    @Test func removingAttachmentsKeepsTheText() {
        let image = Attachment(data: [1], mediaType: "image/png")
        var content = MessageContent([
            .file(Attachment(data: [2], mediaType: "application/pdf")), .text("Look."), .image(image),
        ])
        content.attachments.removeAll { $0.mediaType == "application/pdf" }
        #expect(content.parts == [.text("Look."), .image(image)])
    }

    @Test func changesEveryStageInOrder() async throws {
        let (cluster, chat) = try await start(
            .input("input") { message, _ in .change(MessageContent(message.text.replacing("card", with: "1"))) },
            .toolCall("call") { call, _ in .change(call.arguments.replacing("1", with: "12")) },
            .toolResult("result") { _, result, _ in .change("\(result.text)3") },
            .modelRequest("request") { request, _ in
                var request = request
                if request.messages.last?.role == .tool { request.messages[request.messages.count - 1].content += "4" }
                return .change(request)
            }, .output("first") { text, _ in .change(text + "5") }, .output("second") { text, _ in .change(text + "6") }
        )
        let texts = Recorder<String>()
        let answer = try await chat.send(#"{"cents":card}"#) { if case .text(let text) = $0 { texts.append(text) } }
        #expect(answer == "Got paid 123456" && texts.values == [answer], "Listeners get only checked text.")
        _ = try await chat.send("more")
        #expect(!prompts.values.joined().contains("card"), "No later request has the original input.")
        let decisions = try await cluster.client.transcript(in: "chat").decisions.prefix(7)
        #expect(decisions.map(\.middleware) == ["input", "request", "call", "result", "request", "first", "second"])
    }

    @Test(arguments: stages) func rejects(_ stage: Middleware.Stage) async throws {
        let (cluster, chat) = try await start(
            Self.middleware(at: stage) { $0.hasSuffix("13") || $0.hasSuffix("13}") ? .reject("Unlucky.") : .allow })
        if stage == .toolCall || stage == .toolResult {
            let answer = try await chat.send(#"{"cents":13}"#)
            #expect(answer.contains("Unlucky.") && !answer.contains("paid"))
        } else {
            let error = await #expect(throws: OrchestraError.self) { try await chat.send("13") }
            #expect(error?.message == "Unlucky." && error?.causeCode == .rejected)
        }
        #expect(try await chat.send("hello") == "Got hello")
        if stage == .input { #expect(prompts.values == ["hello"]) }
        #expect(
            try await cluster.client.transcript(in: "chat").decisions.contains {
                $0.decision == .rejected && $0.stage == stage
            })
    }

    @Test(arguments: stages, [true, false]) func waitsForAnApproval(_ stage: Middleware.Stage, isApproved: Bool)
        async throws
    {
        let (cluster, chat) = try await start(
            Self.middleware(at: stage) { _ in .requireApproval(approvers: "lead", timeout: .hours(1)) })
        let details = Recorder<String>()
        let answer = try? await chat.send(#"{"cents":7}"#) { event in
            guard case .approvalRequested(let request) = event else { return }
            details.append(request.details)
            try await cluster.client.submitApproval(request, Approval(isApproved: isApproved))
        }
        #expect((answer == "Got paid 7") == isApproved)
        #expect(details.values.first?.contains("7") == true && details.values.count <= 2)
        if isApproved { #expect(prompts.values.count == 2, "An approval repeats no model request.") }
    }

    @Test func theApproverOfAModelRequestSeesItsHistory() async throws {
        let (cluster, _) = try await start(
            Self.middleware(at: .modelRequest) { _ in .requireApproval(approvers: "lead", timeout: .hours(1)) })
        var conversation = Conversation(with: "desk", input: "Hi.")
        conversation.history = [.user("A secret."), .assistant("Noted.")]
        try await cluster.client.start(conversation)
        let details = try await cluster.pendingRequest().details
        #expect(details == "Hi.\n\nEarlier messages:\n\nuser: A secret.\n\nassistant: Noted.")
    }

    @Test func resetAfterACallKeepsTheApprovalOfItsResult() async throws {
        let (cluster, _) = try await start(
            Self.middleware(at: .toolResult) { _ in .requireApproval(approvers: "lead", timeout: .hours(1)) })
        let run = try await cluster.client.start(Conversation(with: "desk", input: #"{"cents":7}"#))
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: true))
        _ = try await run.result()
        try await run.reset(to: "model 2")
        #expect(try await run.result() == "Got paid 7")
    }

    @Test func resetToAModelRequestRequiresAllItsApprovals() async throws {
        let guards = ["lead", "board"].map { group in
            Middleware.modelRequest(group) { _, _ in .requireApproval(approvers: group, timeout: .hours(1)) }
        }
        let (cluster, _) = try await start(guards[0], guards[1])
        let run = try await cluster.client.start(Conversation(with: "desk", input: "hello"))
        for _ in guards {
            try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: true))
        }
        _ = try await run.result()
        try await run.reset(to: "answer")
        #expect(try await run.result() == "Got hello", "This reset does not repeat the request.")
        try await run.reset(to: "model 3")
        #expect(try await cluster.pendingRequest().approvers == "lead")
    }

    @Test(arguments: [true, false]) func checksArgumentsThatAnApproverHasEdited(isRequiredByTool: Bool) async throws {
        let (cluster, chat) = try await start(
            .toolCall("limit") { call, _ in call.arguments.contains("9999") ? .reject("Too much.") : .allow },
            .toolCall("ask") { _, _ in
                isRequiredByTool ? .allow : .requireApproval(approvers: "lead", timeout: .hours(1))
            })
        let answer = try await chat.send(isRequiredByTool ? #"{"cents":6000}"# : #"{"cents":1}"#) { event in
            guard case .approvalRequested(let request) = event else { return }
            try await cluster.client.submitApproval(request, Approval(isApproved: true, edited: #"{"cents":9999}"#))
        }
        #expect(answer.contains("Too much."))
    }

    @Test(arguments: [#"{ "\u0063ents": 99 }"#, #"{"cents":0.99e2}"#])
    func middlewareAndItsApproversSeeNormalizedArguments(arguments: String) async throws {
        let (cluster, chat) = try await start(
            .toolCall("ask") { call, _ in
                call.arguments.contains(#""cents":99"#)
                    ? .requireApproval(approvers: "lead", timeout: .hours(1)) : .allow
            })
        try await confirmation { isAsked in
            _ = try await chat.send(arguments) { event in
                guard case .approvalRequested(let request) = event else { return }
                isAsked()
                #expect(request.details == #"{"cents":99}"#)
                try await cluster.client.submitApproval(request, Approval(isApproved: true, edited: #"{"cents": 990}"#))
            }
        }
    }

    @Test func withholdsInputThatWasRejectedAfterAHandoff() async throws {
        let model = ScriptedModel(answering: { request in
            let isTriage = request.messages[0].content == "triage"
            return isTriage
                ? .calling("transfer_to_guarded", "{}") : .assistant(request.messages.map(\.content).joined())
        })
        let agents = [
            Agent("triage", instructions: "triage", tools: [.handoff(to: "guarded", description: "Helps.")]),
            Agent(
                "guarded", instructions: "guarded",
                middleware: [Self.middleware(at: .input) { $0 == "attack" ? .reject("No.") : .allow }]),
        ]
        let chat = try await TestCluster(Application(agents: agents), model: model).client.conversation(
            "chat", with: "triage")
        await #expect(throws: OrchestraError.self) { try await chat.send("attack") }
        #expect(try await !chat.send("transfer me").contains("attack"))
    }

    @Test func checksTheHistoryThatACallerSupplies() async throws {
        let (cluster, _) = try await start(
            Self.middleware(at: .input) { $0.contains("attack") ? .reject("No.") : .allow })
        let history: [ChatMessage] = [.user("attack"), .assistant("attack"), .user("a"), .assistant("b")]
        #expect(
            try await cluster.client.start(Conversation(with: "desk", input: "c", history: history)).result() == "Got c"
        )
        #expect(prompts.values == ["a|b|c"])
    }

    @Test func removesTheNamesThatItHasNotChecked() async throws {
        let agent = Agent("desk", instructions: "Help.", middleware: [Self.middleware(at: .input) { _ in .allow }])
        let model = ScriptedModel { "Names: \($0.messages.compactMap(\.name).joined())." }
        let client = try await TestCluster(Application(agents: [agent]), model: model).client
        let history = [ChatMessage(.user, "a", name: "attack"), .assistant("b")]
        #expect(try await client.start(Conversation(with: "desk", input: "c", history: history)).result() == "Names: .")
    }

    @Test func neverSendsInputThatAFailedMiddlewareHasNotSeen() async throws {
        let (_, chat) = try await start(
            .input("classifier") { message, _ in
                guard message.text != "attack" else { throw ModelError(.unauthorized, "The classifier is down.") }
                return message.text == "ping" ? .respond("pong") : .allow
            })
        await #expect(throws: OrchestraError.self) { try await chat.send("attack") }
        #expect(try await chat.send("ping") == "pong")
        #expect(try await chat.send("hello") == "Got hello")
        #expect(prompts.values.count == 1 && !prompts.values[0].contains("attack"))
    }

    @Test(arguments: [
        (#"{"cents":0}"#, "from 1 to 10000"), (#"{"cents":1,"tags":["a","b","c"]}"#, "length"),
        (#"{"cents":1,"tags":["A"]}"#, "pattern"), (#"{"cents":1,"tags":null}"#, "paid 1"),
    ])
    func enforcesTheConstraintsOfParameters(_ arguments: String, result: String) async throws {
        #expect(try await start().1.send(arguments).contains(result))
        let cents = AgentTool.tool(Pay.self).definition.parameters["properties"]?["cents"]
        #expect(cents == ["type": "integer", "description": "The amount.", "minimum": 1, "maximum": 10_000])
    }

    @Test func computesInstructionsFromTheCaller() async throws {
        let agent = Agent("desk", instructions: { "Serve \($0.caller.user ?? "") about \($0.input)." })
        let cluster = try await TestCluster(
            Application(agents: [agent]), model: ScriptedModel { $0.messages[0].content })
        let chat = try await cluster.client(as: Caller(tenant: "acme", user: "ada")).conversation("chat", with: "desk")
        #expect(try await chat.send("tea") == "Serve ada about tea.")
    }
}
