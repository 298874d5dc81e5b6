import OrchestraModels
import OrchestraTesting
import Synchronization
import Testing

struct Lookup: Tool {
    static let description = "Looks something up."

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> String {
        context.addCitation(Citation(source: "notes.md", line: 3))
        return "found"
    }
}

/// Returns an agent whose instructions are its name, so that a scripted model can tell the members apart.
func member(_ name: String, tools: [AgentTool] = [], budget: Budget? = nil) -> Agent {
    Agent(
        name, description: "Is \(name).", instructions: name, tools: tools, settings: .init(maxTokens: 10),
        budget: budget)
}

extension ChatRequest {
    var speaker: String { String(messages[0].content.prefix { $0 != "\n" }) }
    var last: String { messages.last?.content ?? "" }
}

extension TestCluster {
    func run(_ team: Team, _ task: String = "task") async throws -> WorkflowHandle<Conversation> {
        try await client.start(Conversation(with: team.name, input: task))
    }

    func speakers(of id: String) async throws -> [String] { try await client.transcript(of: id).compactMap(\.name) }
}

@Suite struct TeamTests {
    private let a = member("a")
    private let b = member("b")
    private let c = member("c")
    private let echo = ScriptedModel { "\($0.speaker)(\($0.last))" }

    @Test func sequentialTeamPassesEachAnswerOn() async throws {
        let shout = Agent("shout") { $0.input.uppercased() }
        let team = Team("line", .sequential([a, Team("inner", .sequential([b, shout])), c]))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: echo)
        #expect(try await cluster.run(team).result() == "c(B(A(TASK)))")
    }

    @Test func aTeamThatContainsItselfFails() async throws {
        let ring = Team(
            "ring", .sequential([member("looper", tools: [.handoff(to: "ring", description: "Starts again.")])]))
        let model = ScriptedModel(answering: { .calling($0.tools[0].name, "{}") })
        let cluster = try await TestCluster(Application(agents: [ring.agent]), model: model)
        let error = await #expect(throws: OrchestraError.self) { try await cluster.run(ring).result() }
        #expect(error?.message.contains("16 levels") == true)
    }

    @Test func aResponseThatIsCutOffCountsTowardTheLimits() async throws {
        struct Rambler: ChatCompletion {
            let providerName = "test"
            let defaultModel = "rambler"

            func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
                ChatResponse(
                    message: .assistant("and so on"), finishReason: .length, model: defaultModel,
                    usage: TokenUsage(inputTokens: 5, outputTokens: 10))
            }
        }
        struct Ask: Workflow {
            func run(_ context: WorkflowContext) async throws -> AgentAnswer {
                try await context.callSubagent("a", AgentRequest("Speak."), step: "ask")
            }
        }
        let cluster = try await TestCluster(Application(workflows: [Ask.self], agents: [a]), model: Rambler())
        let answer = try await cluster.client.start(Ask()).result()
        #expect(answer.isFailure && answer.usage?.totalTokens == 15)
    }

    @Test func aHistoryThatIsTooLargeFailsTheConversation() async throws {
        let history = (0..<1_000).map { _ in ChatMessage.user(String(repeating: "x", count: 20_000)) }
        let cluster = try await TestCluster(Application(agents: [a]), model: echo)
        let run = try await cluster.client.start(Conversation(with: "a", input: "Go.", history: history))
        let error = await #expect(throws: OrchestraError.self) { try await run.result() }
        #expect(error?.causeCode == .tooLarge)
    }

    @Test func concurrentTeamToleratesAFailure() async throws {
        let broken = Agent("broken") { _ in throw OrchestraError(.invalidArgument, "no") }
        let plain = Team("plain", .concurrent([a, b]))
        let summarized = Team("summarized", .concurrent([broken, a], summarizer: c))
        let hopeless = Team("hopeless", .concurrent([broken]))
        let cluster = try await TestCluster(
            Application(agents: [plain.agent, summarized.agent, hopeless.agent]), model: echo)
        #expect(try await cluster.run(plain).result() == "a: a(task)\n\nb: b(task)")
        let run = try await cluster.run(summarized)
        #expect(try await run.result().hasPrefix("c("))
        #expect(try await cluster.speakers(of: run.id) == ["broken", "a", "c"])
        await #expect(throws: OrchestraError.self) { try await cluster.run(hopeless).result() }
    }

    @Test func groupChatSharesATranscriptAcrossMessages() async throws {
        let seen = Mutex<[String]>([])
        let model = ScriptedModel { request in
            seen.withLock { $0 = request.messages.dropFirst(2).map { "\($0.role) \($0.content)" } }
            let round = request.messages.count { $0.role == .assistant } + 1
            return request.speaker == "a" ? "draft \(round), not APPROVED" : round == 1 ? "again" : "APPROVED"
        }
        let team = Team("editors", .groupChat([a, b], answerFrom: a), until: [.mentions("APPROVED", from: b)])
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        let chat = try await cluster.client.conversation("chat", with: "editors")
        #expect(try await chat.send("write") == "draft 2, not APPROVED")
        #expect(
            seen.withLock { $0 } == [
                "user write", "user a: draft 1, not APPROVED", "assistant again", "user a: draft 2, not APPROVED",
            ])
        #expect(try await chat.send("shorter") == "draft 3, not APPROVED")
        #expect(try await cluster.speakers(of: "chat") == ["a", "b", "a", "b", "a", "b"])
    }

    @Test func speakerIsChosenByAModelOrAFunction() async throws {
        let choices = Mutex(["I choose C.", "a or b", "b", "?", "?", "FINISHED"][...])
        let model = ScriptedModel { $0.speaker.count == 1 ? "text" : choices.withLock { $0.removeFirst() } }
        let moderated = Team("moderated", .groupChat([a, b, c], speaker: .model()))
        let directed = Team(
            "directed", .groupChat([a, b, c], speaker: .function { $0.count == 1 ? "b" : "c" }),
            until: [.when { $0.count == 4 }])
        let endless = Team("endless", .groupChat([a]))
        let cluster = try await TestCluster(
            Application(agents: [moderated.agent, directed.agent, endless.agent]), model: model)
        for (team, expected) in [
            (moderated, ["c", "b", "c"]), (directed, ["b", "c", "c"]), (endless, Array(repeating: "a", count: 20)),
        ] {
            let run = try await cluster.run(team)
            _ = try await run.result()
            #expect(try await cluster.speakers(of: run.id) == expected)
        }
    }

    @Test func onlyTheStartOfAModeratorsReplyIsRead() async throws {
        let choice = "b" + String(repeating: " word", count: 1_000) + " c"
        let model = ScriptedModel { $0.speaker.count == 1 ? "text" : choice }
        let team = Team("moderated", .groupChat([a, b, c], speaker: .model()), until: [.maxMessages(1)])
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        let run = try await cluster.run(team)
        _ = try await run.result()
        #expect(try await cluster.speakers(of: run.id) == ["b"])
    }

    enum LongPart: CaseIterable { case task, steering, attachmentName }

    @Test(arguments: LongPart.allCases)
    func aTeamRefusesMoreTextThanAModelReads(in part: LongPart) async throws {
        let long = String(repeating: "a", count: 9 << 20)
        let team = Team("line", .sequential([Team.Person("dana"), a]))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: echo)
        let file = OrchestraModels.Attachment(
            data: [1], mediaType: "image/png", name: part == .attachmentName ? long : "a.png")
        let run = try await cluster.client.start(
            Conversation(with: team.name, input: part == .task ? long : "task", attachments: [file]))
        if part == .steering { try await run.signal("steer", long) }
        try await cluster.advance(by: .days(2))
        let error = await #expect(throws: OrchestraError.self) { _ = try await run.result() }
        #expect(error?.message.contains("\(8 << 20) bytes") == true)
    }

    @Test func aTeamReceivesOnlyTheEndOfALongHistory() async throws {
        let team = Team("line", .sequential([a]))
        let model = ScriptedModel { $0.messages.map(\.content).joined().contains("earliest") ? "all" : "the end" }
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        let history: [ChatMessage] = [
            .user("earliest"), .user(String(repeating: "a", count: 9 << 20)), .user("latest"),
        ]
        let run = try await cluster.client.start(Conversation(with: team.name, input: "task", history: history))
        #expect(try await run.result() == "the end")
    }

    @Test func personSpeaksThroughAnApprovalRequest() async throws {
        let team = Team("panel", .groupChat([a, Team.Person("dana", group: "experts")]), until: [.maxMessages(5)])
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: echo)
        let run = try await cluster.run(team)
        try await run.submitApproval("panel: dana 2", Approval(isApproved: true, note: "Try blue."))
        _ = try await run.result(timeout: .days(3))
        let texts = try await cluster.client.transcript(of: run.id).map(\.content)
        #expect(texts[1...5] == ["a(task)", "Try blue.", "a(dana: Try blue.)", "(No reply.)", "a(dana: (No reply.))"])
    }

    @Test func answerThatResemblesAMissingReplyIsTheTeamsAnswer() async throws {
        let team = Team("pair", .groupChat([a, b, Team.Person("dana")]), until: [.maxMessages(3)])
        let model = ScriptedModel(answering: { .assistant($0.speaker == "a" ? "Draft." : "(No reply.)") })
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        #expect(try await cluster.run(team).result(timeout: .days(3)) == "(No reply.)")
    }

    @Test func memberReplacesTheBuiltInAgentWithItsName() async throws {
        let team = Team("panel", .concurrent([a, b], summarizer: member("summarizer")))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: echo)
        #expect(try await cluster.run(team).result().hasPrefix("summarizer("))
    }

    @Test func listenerReceivesEachMembersEventsBeforeItsMessage() async throws {
        let model = ScriptedModel(answering: { request in
            request.speaker == "finder" && request.last != "found"
                ? .calling("lookup", "{}") : .assistant("see [notes.md:3]")
        })
        let team = Team(
            "outer", .sequential([Team("inner", .sequential([member("finder", tools: [.tool(Lookup.self)])])), a]))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        let events = Events()
        let chat = try await cluster.client.conversation("chat", with: "outer")
        _ = try await chat.send("go") { events.add($0) }
        #expect(
            events.all == [
                "message", "finder calling", "finder message", "finder message", "finder text", "finder message",
                "inner text", "inner message", "a text", "a message", "text", "message",
            ])
        #expect(try await chat.messages().last?.citations == [Citation(source: "notes.md", line: 3)])
    }

    /// Consults the agent `a` until the id of the child workflow is free.
    struct Persistent: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            for attempt in 1...30 {
                do {
                    return try await context.callSubagent("a", AgentRequest("task"), step: "ask \(attempt)").text
                } catch let error as OrchestraError where error.code == .childWorkflowFailed {
                    continue
                }
            }
            return "No id was free."
        }
    }

    /// Returns a cluster in which a user's conversations have the ids of the first children of `ticket`.
    private func clusterWithOccupiedChildIDs() async throws -> TestCluster {
        let persistent = Agent("persistent", workflow: Persistent.self) { _ in Persistent() }
        let cluster = try await TestCluster(Application(agents: [persistent, a]), model: echo)
        // Only application code can choose such ids.
        let ada = try cluster.client(as: Caller(user: "ada")).asApplication
        for number in 0..<12 {
            _ = try await ada.conversation("ticket.\(number)", with: "a").send("PRIVATE")
        }
        return cluster
    }

    /// Returns the client of a user who may not read the workflows of other users.
    private func stranger(in cluster: TestCluster) -> OrchestraClient {
        cluster.client.acting(as: Caller(user: "mallory").changing { $0.permissions = [.run] }.asUser, in: nil)
    }

    @Test(arguments: [false, true])
    func listenerIgnoresAConversationThatHasAMembersID(mayReadAll: Bool) async throws {
        let cluster = try await clusterWithOccupiedChildIDs()
        let client = mayReadAll ? cluster.client : stranger(in: cluster)
        let events = EventTexts()
        let answer = try await client.conversation("ticket", with: "persistent").send("task") { events.add($0) }
        #expect(answer == "a(task)")
        #expect(!events.text.contains("PRIVATE"))
    }

    @Test func exportIgnoresAConversationThatHasAMembersID() async throws {
        let cluster = try await clusterWithOccupiedChildIDs()
        _ = try await cluster.client.start(Conversation(with: "persistent", input: "task"), id: "ticket").result()
        let responses = try await cluster.client.recordedRun(of: "ticket").responses.map(\.message.content)
        #expect(responses.contains("a(task)"))
        #expect(!responses.contains("a(PRIVATE)"))
    }

    @Test func readingATranscriptNeedsAccessToItsWorkflow() async throws {
        let cluster = try await TestCluster(Application(agents: [a]), model: echo)
        let chat = try await stranger(in: cluster).conversation("own", with: "a")
        _ = try await chat.send("hello")
        #expect(try await chat.messages().count == 2)

        let original = try await cluster.client(as: Caller(user: "ada")).conversation("diary", with: "a")
        _ = try await original.send("PRIVATE")
        let diary = ConversationReference(id: "diary", runID: original.runID, cluster: stranger(in: cluster))
        let error = await #expect(throws: OrchestraError.self) { try await diary.messages() }
        #expect(error?.code == .notFound)
    }

    private final class EventTexts: Sendable {
        private let texts = Mutex<[String]>([])
        var text: String { texts.withLock { $0.joined(separator: "\n") } }

        func add(_ event: ConversationEvent) { texts.withLock { $0.append("\(event)") } }
    }

    private final class Events: Sendable {
        private let names = Mutex<[String]>([])
        var all: [String] { names.withLock { $0 } }

        func add(_ event: ConversationEvent, prefix: String = "") {
            if case .member(let name, _, let inner) = event { return add(inner, prefix: "\(name) ") }
            names.withLock { $0.append(prefix + "\(event)".prefix { $0 != "(" }) }
        }
    }

    @Test func teamIsAToolAndAHandoffTarget() async throws {
        let team = Team("line", .sequential([a, b]))
        let boss = member("boss", tools: [.agent("line", description: ""), .handoff(to: "line", description: "")])
        let model = ScriptedModel(answering: { request in
            guard request.speaker == "boss" else { return .assistant("\(request.speaker)(\(request.last))") }
            if request.last == "ask" { return .calling("ask_line", #"{"input": "x"}"#) }
            return request.last == "pass" ? .calling("transfer_to_line", "{}") : .assistant(request.last)
        })
        let chat = try await TestCluster(Application(agents: [boss, team.agent]), model: model).client.conversation(
            "chat", with: "boss")
        #expect(try await chat.send("ask") == "b(a(x))")
        #expect(try await chat.send("pass") == "b(a(pass))")
        #expect(try await chat.send("more") == "b(a(more))")
    }

    @Test(arguments: [false, true])
    func membersShareOneLimit(isBudget: Bool) async throws {
        let used = Mutex(0)
        let model = ScriptedModel { request in
            used.withLock {
                $0 += request.messages.reduce(1) { $0 + $1.content.split(whereSeparator: \.isWhitespace).count }
            }
            return "word"
        }
        let pattern = TeamPattern.groupChat([
            a, Team("inner", .concurrent([b, member("rich", budget: Budget(name: "own", limit: .units(9)))])),
        ])
        let team =
            isBudget
            ? Team("t", pattern, until: [.maxMessages(100)], budget: Budget(name: "t", limit: Money(micros: 15_000)))
            : Team("t", pattern, until: [.maxMessages(100)], maxTokens: 1_500)
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        let error = await #expect(throws: OrchestraError.self) { try await cluster.run(team).result() }
        #expect(error?.message.contains("The next model request could") == true)
        #expect((200...1_500).contains(used.withLock { $0 }))
    }

    @Test func runningTeamSurvivesADeploymentThatChangesIt() async throws {
        let person = Team.Person("dana")
        let cluster = try await TestCluster(
            Application(agents: [Team("t", .sequential([a, person, b])).agent]), model: echo)
        let run = try await cluster.client.start(Conversation(with: "t", input: "task"))
        try await cluster.advance(by: .seconds(1))
        try await cluster.restart(with: Application(agents: [Team("t", .concurrent([b, c])).agent]))
        try await run.submitApproval("t: dana 2", Approval(isApproved: true, note: "yes"))
        #expect(try await run.result() == "b(yes)")
    }

    @Test func laterMessageInterruptsATeam() async throws {
        let model = ScriptedModel(answering: { .assistant($0.last) })
        let team = Team("t", .groupChat([a, Team.Person("dana")]), until: [.mentions("stop")])
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: model)
        let chat = try await cluster.client.conversation("chat", with: "t")
        try await chat.post("wait", messageID: "1")
        try await cluster.advance(by: .seconds(1))
        #expect(try await chat.send("stop", ifBusy: .interrupt) == "stop")
        #expect(try await cluster.client.pendingApprovals().requests.isEmpty)
    }

    @Test func invalidTeamsAreDescribed() {
        #expect(TeamPattern.sequential([a, b]).problem(ofTeam: "t") == nil)
        for pattern in [
            TeamPattern.sequential([]), .sequential([a, a]), .groupChat([a], answerFrom: b), .concurrent([member("t")]),
        ] {
            #expect(pattern.problem(ofTeam: "t") != nil)
        }
    }
}
