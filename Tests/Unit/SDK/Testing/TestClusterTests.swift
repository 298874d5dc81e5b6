import Foundation
import OrchestraTestSupport
import OrchestraTesting
import Testing

/// Tests `TestCluster` through the public API only, as an application's tests would use it.
@Suite(.timeLimit(.minutes(5))) struct TestClusterTests {
    struct Article: Workflow {
        var topic: String

        func run(_ context: WorkflowContext) async throws -> String {
            async let facts = context.runAgent(named: "researcher", topic, step: "facts")
            async let risks = context.runAgent(named: "lawyer", topic, step: "risks")
            var draft = try await context.runAgent(named: "writer", "\(facts)\n\(risks)", step: "draft")
            for round in 1...3 {
                let verdict = try await context.runAgent(named: "critic", draft, step: "review \(round)")
                if verdict == "fine" { break }
                draft = try await context.runAgent(named: "writer", "\(draft)\n\n\(verdict)", step: "revise \(round)")
            }
            let answer = try await context.requestApproval(
                "Publish?", details: draft, approvers: "editors", timeout: .hours(2), step: "approval")
            guard answer.isApproved else { throw Declined(reason: answer.note) }
            try await context.tell(Archive.self, key: topic, Archive.Add(text: answer.edited ?? draft), step: "archive")
            return draft
        }
    }

    struct Declined: Error { var reason: String? }

    struct Archive: Grain, Codable {
        static let type: GrainType = "archive"
        var texts: [String] = []

        struct Add: GrainCommand {
            typealias Reply = NoReply
            var text: String
        }
        struct Read: GrainQuery { typealias Reply = [String] }

        static let handlers = Handlers<Self> {
            Command(Add.self) { archive, add, _ in
                archive.texts.append(add.text)
                return NoReply()
            }
            Query(Read.self) { archive, _ in archive.texts }
        }
    }

    private static let staff = [
        Agent("researcher") { "facts about \($0.input)" },
        Agent("lawyer") { "risks of \($0.input)" },
        Agent("writer") { "[\($0.input)]" },
        Agent("critic") { $0.input.hasPrefix("[[") ? "fine" : "shorter" },
    ]

    private func desk() async throws -> TestCluster {
        try await TestCluster(Application(grains: [Archive.self], workflows: [Article.self], agents: Self.staff))
    }

    @Test func anArticleIsApproved() async throws {
        let cluster = try await desk()
        let article = try await cluster.client.start(Article(topic: "cats"))
        try await article.submitApproval("approval", Approval(isApproved: true, edited: "short"))
        #expect(try await article.result() == "[[facts about cats\nrisks of cats]\n\nshorter]")
        try await cluster.advance(by: .zero)
        let archive = try cluster.client.grain(Archive.self, key: "cats")
        #expect(try await archive.query(Archive.Read()).value == ["short"])
        #expect(try cluster.deadLetters.isEmpty)
    }

    @Test func unansweredApprovalIsRejectedAfterTimeout() async throws {
        let cluster = try await desk()
        let start = (cluster.now, ContinuousClock.now)
        let article = try await cluster.client.start(Article(topic: "cats"))
        let error = await #expect(throws: OrchestraError.self) { _ = try await article.result() }
        #expect(error?.message.contains("No approver answered in time.") == true, "\(error as Any)")
        #expect(cluster.now.duration(since: start.0) >= .hours(2))
        #expect(ContinuousClock.now - start.1 < .seconds(5))
    }

    @Test func secondDecisionConflictsWithFirst() async throws {
        let cluster = try await desk()
        let article = try await cluster.client.start(Article(topic: "cats"))
        try await article.submitApproval("approval", Approval(isApproved: true, decidedBy: "ada"))
        let error = await #expect(throws: OrchestraError.self) {
            try await article.submitApproval("approval", Approval(isApproved: false, decidedBy: "eve"))
        }
        #expect(error?.code == .conflict && error?.message.contains("ada") == true)
    }

    @Test func workflowSurvivesClusterRestart() async throws {
        let cluster = try await desk()
        let article = try await cluster.client.start(Article(topic: "cats"), id: "cats")
        try await cluster.advance(by: .minutes(30))
        cluster.failCommits(2)
        try await cluster.restart(
            with: Application(grains: [Archive.self], workflows: [Article.self], agents: Self.staff))
        try await article.submitApproval("approval", Approval(isApproved: true))
        let text = try await article.result()
        #expect(try await cluster.client.start(Article(topic: "cats"), id: "cats").result() == text, "Same workflow.")
        await #expect(throws: OrchestraError.self) {
            try await cluster.client.start(Article(topic: "dogs"), id: "cats")
        }
    }

    struct Careless: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let number = Int.random(in: 0...1_000_000_000)
            _ = try await context.runAgent(named: "writer", "\(number)", step: "write")
            return try await context.runAgent(named: "writer", "again", step: "write again")
        }
    }

    @Test func detectsNondeterministicWorkflow() async throws {
        let cluster = try await TestCluster(Application(workflows: [Careless.self], agents: Self.staff))
        let error = await #expect(throws: OrchestraError.self) {
            _ = try await cluster.client.start(Careless()).result()
        }
        #expect(error?.message.contains("the input of step \"write\" differs from the journal") == true)
    }

    struct Later: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.sleep(for: .days(30), step: "a month")
            return try await context.waitForSignal("paid", as: Int.self)
        }
    }

    @Test func scheduledWorkflowReceivesEarlySignal() async throws {
        let cluster = try await TestCluster(Application(workflows: [Later.self]))
        let later = try await cluster.client.start(Later(), at: cluster.now.advanced(by: .days(1)))
        #expect(try await later.status().status == .scheduled)
        try await later.signal("paid", 7)
        try await cluster.advance(by: .days(2))
        #expect(try await later.status().status == .running)
        #expect(try await later.result() == 7)
    }

    struct Words: Workflow {
        func run(_ context: WorkflowContext) async throws -> [String] {
            var words: [String] = []
            for number in 1...4 { words.append(try await context.waitForSignal("word", step: "\(number)")) }
            return words
        }
    }

    /// The command line sends a JSON number if the user types `4711`, and `null` if the user gives no value.
    @Test func stringSignalAcceptsAnyJSONValue() async throws {
        let cluster = try await TestCluster(Application(workflows: [Words.self]))
        let words = try await cluster.client.start(Words())
        for value in [.null, 4711, "go", ["cents": 3]] as [JSONValue] { try await words.signal("word", value) }
        #expect(try await words.result() == ["", "4711", "go", #"{"cents":3}"#])
    }

    struct Order: Codable, Sendable {
        var id: String
        var cents: Int
    }

    struct Receipt: Codable, Sendable, Equatable { var number: String }

    struct Charge: Workflow {
        static let activity = Activity("charge") { (order: Order, _) in
            guard order.cents > 0 else { throw OrchestraError(.invalidArgument, "\(order.cents) cents") }
            return Receipt(number: "\(order.id): \(order.cents)")
        }

        var cents: Int

        func run(_ context: WorkflowContext) async throws -> [String] {
            let order = Order(id: "17", cents: cents)
            let receipt = try await context.executeActivity(Charge.activity, order, step: "charge")
            let name = try await context.runAgent(
                Agent("clerk", instructions: ""), order, as: String.self, step: "clerk")
            let question = Conversation(with: "clerk", input: "who?", history: [.user("Hi."), .assistant("Yes?")])
            return [receipt.number, name, try await context.executeChildWorkflow(question, step: "ask")]
        }
    }

    /// Activities and closure agents accept typed input. A closure agent also takes part in conversations like any
    /// other agent.
    @Test func activitiesAndClosureAgentsAcceptTypedInput() async throws {
        let cluster = try await TestCluster(
            Application(
                workflows: [Charge.self], agents: [Agent("clerk") { "{clerk} \($0.input)" }],
                activities: [Charge.activity]))
        let charge = try await cluster.client.start(Charge(cents: 990))
        #expect(
            try await charge.result() == [
                "17: 990", #"{clerk} {"cents":990,"id":"17"}"#, "{clerk} who?",
            ])
        let error = await #expect(throws: OrchestraError.self) {
            try await cluster.client.start(Charge(cents: 0)).result()
        }
        #expect(error?.message.contains("0 cents") == true, "\(error as Any)")
        let chat = try await cluster.client.conversation("chat", with: "clerk")
        #expect(try await chat.send("hello") == "{clerk} hello")
        let long = String(repeating: "x", count: 5_000)
        #expect(try await chat.send(long) == "{clerk} \(long)", "The message is too long to inline in the task.")
    }

    /// Runs an agent that calls a grain and prompts a scripted model.
    @Test func agentsCallGrainsAndPromptTheModel() async throws {
        let archivist = Agent("archivist") { context in
            let text = try await context.kernel.invokePrompt(
                "Say it well: {{$input}}", KernelArguments(input: context.input)
            ).text
            let archive = try context.cluster.grain(Archive.self, key: "all")
            _ = try await archive.send(Archive.Add(text: text), requestID: context.taskID)
            return text
        }
        struct Keep: Workflow {
            var text: String
            func run(_ context: WorkflowContext) async throws -> String {
                try await context.runAgent(named: "archivist", text, step: "keep")
            }
        }
        let cluster = try await TestCluster(
            Application(grains: [Archive.self], workflows: [Keep.self], agents: [archivist]),
            model: ScriptedModel { $0.messages.last?.content.uppercased() ?? "" })
        #expect(try await cluster.client.start(Keep(text: "hello")).result() == "SAY IT WELL: HELLO")
        #expect(try await cluster.client.grain(Archive.self, key: "all").query(Archive.Read()).value.count == 1)
    }

    /// An application's agents run unmodified, even though their MCP servers are not available.
    @Test func agentsLoadPromptsAndRunWithoutMCPServers() async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.url
        let prompt = folder.appending(path: "Mail/Answer")
        try FileManager.default.createDirectory(at: prompt, withIntermediateDirectories: true)
        try Data("Answer this mail: {{$input}}".utf8).write(to: prompt.appending(path: "skprompt.txt"))
        struct Answer: Workflow {
            var mail: String
            func run(_ context: WorkflowContext) async throws -> String {
                try await context.runAgent(named: "clerk", mail, step: "answer")
            }
        }
        let cluster = try await TestCluster(
            Application(
                workflows: [Answer.self],
                agents: [
                    Agent("clerk") { try await $0.invoke("Mail", "Answer") },
                    Agent(
                        "librarian", instructions: "You are a librarian.",
                        tools: [.mcp("git", only: ["git_log"], policy: .readOnly)]),
                ]), model: ScriptedModel { $0.messages.last?.content ?? "" }, prompts: folder.path)
        #expect(try await cluster.client.start(Answer(mail: "Hello")).result() == "Answer this mail: Hello")
        let question = Conversation(with: "librarian", input: "Who was it?")
        #expect(try await cluster.client.start(question).result() == "Who was it?")
        let error = await #expect(throws: OrchestraError.self) { try await TestCluster(prompts: "/no/such/folder") }
        #expect(error?.code == .badConfiguration)
    }

    // MARK: Slow machines

    // The sleeps in these tests simulate a machine that stalls.

    struct Stalling: Workflow {
        var milliseconds: UInt32

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.sleep(for: .minutes(1), step: "wait")
            for _ in 0..<milliseconds / 100 { usleep(100_000) }
            return "done"
        }
    }

    /// A silo stops waiting for a function after 100 milliseconds, and abandons a turn after 2 seconds.
    @Test(arguments: [200, 2_500] as [UInt32])
    func advanceWaitsForWorkflowThatBlocksAfterTimer(milliseconds: UInt32) async throws {
        let cluster = try await TestCluster(Application(workflows: [Stalling.self]))
        let workflow = try await cluster.client.start(Stalling(milliseconds: milliseconds))
        try await cluster.advance(by: .minutes(1))
        #expect(try await workflow.status().status == .completed)
    }

    struct SlowGrain: Grain, Codable {
        static let type: GrainType = "slow"
        var count = 0

        struct Add: GrainCommand { typealias Reply = Int }

        static let handlers = Handlers<Self> {
            Command(Add.self) { grain, _, _ in
                try await Task.sleep(for: .milliseconds(2_500))
                grain.count += 1
                return grain.count
            }
        }
    }

    @Test func slowTurnExceedsNeitherItsOwnTimeoutNorThatOfItsCall() async throws {
        let cluster = try await TestCluster(Application(grains: [SlowGrain.self]))
        let grain = try cluster.client.grain(SlowGrain.self, key: "slow")
        #expect(try await grain.send(SlowGrain.Add(), timeout: .milliseconds(100)) == 1)
    }

    struct Hurried: Workflow {
        static let activity = Activity("slow") { (_: String, context) in
            try await Task.sleep(for: .milliseconds(300))
            return context.attempt
        }

        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.executeActivity(Hurried.activity, "", step: "slow", timeout: .milliseconds(100))
        }
    }

    @Test func slowActivityDoesNotTimeOut() async throws {
        let cluster = try await TestCluster(Application(workflows: [Hurried.self], activities: [Hurried.activity]))
        #expect(try await cluster.client.start(Hurried()).result() == 1)
    }

    struct LargeOutput: Workflow {
        func run(_ context: WorkflowContext) async throws -> String { String(repeating: "x", count: 1_200_000) }
    }

    /// The function needs other turns to store its output, so its own turn cannot wait for it.
    @Test func blobTransferTakesNoVirtualTime() async throws {
        let cluster = try await TestCluster(Application(workflows: [LargeOutput.self]))
        let workflow = try await cluster.client.start(LargeOutput())
        try await cluster.advance(by: .zero)
        #expect(try await workflow.status().status == .completed)
        #expect(cluster.blobCount == 1)
    }

    @Test func queryThatNothingCanAnswerTimesOut() async throws {
        let cluster = try await TestCluster(Application(grains: [Archive.self]))
        let archive = try cluster.client.grain(Archive.self, key: "empty")
        let error = await #expect(throws: OrchestraError.self) {
            _ = try await archive.query(Archive.Read(), timeout: .milliseconds(100), newerThan: 0)
        }
        #expect(error?.code == .deadlineExceeded)
    }

    @Test func advanceEndsWhenItsTaskIsCancelled() async throws {
        let endless = Agent("writer") { _ in
            try await Task.sleep(for: .seconds(600))
            return ""
        }
        let cluster = try await TestCluster(Application(agents: [endless]))
        try await cluster.client.start(Conversation(with: "writer", input: "Hello."))
        let advancing = Task { try await cluster.advance(by: .minutes(1)) }
        advancing.cancel()
        await #expect(throws: CancellationError.self) { try await advancing.value }
    }
}
