import OrchestraTesting
import Synchronization
import Testing

/// Tests common mistakes and edge cases in workflow code.
@Suite(.timeLimit(.minutes(5))) struct WorkflowTrapsTests {
    // MARK: Infinite loops

    struct Stubborn: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            while true { try? await context.sleep(for: .minutes(1), step: "tick") }
        }
    }

    struct Poller: Workflow {
        static let rounds = Atomic(0)

        func run(_ context: WorkflowContext) async throws -> String {
            while Self.rounds.add(1, ordering: .relaxed).newValue < 1_000_000 {
                try? await Task.sleep(for: .milliseconds(20))
            }
            return "spun"
        }
    }

    /// These workflows catch every error. They are still suspended, and they do not keep a CPU core busy.
    @Test func suspendsWorkflowsThatCatchEveryError() async throws {
        let cluster = try await TestCluster(Application(workflows: [Stubborn.self, Poller.self]))
        let stubborn = await #expect(throws: OrchestraError.self) {
            _ = try await cluster.client.start(Stubborn()).result()
        }
        #expect(stubborn?.message.contains("\"tick\" was requested twice") == true, "\(stubborn as Any)")
        let poller = await #expect(throws: OrchestraError.self) {
            _ = try await cluster.client.start(Poller()).result()
        }
        #expect(poller?.message.contains("awaited something other than a step") == true, "\(poller as Any)")
        let rounds = Poller.rounds.load(ordering: .relaxed)
        try await Task.sleep(for: .milliseconds(200))
        #expect(Poller.rounds.load(ordering: .relaxed) - rounds < 200)
    }

    // MARK: Cancelled steps

    struct Race: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let first = try await withThrowingTaskGroup(of: String.self) { group in
                group.addTask { try await context.waitForSignal("message", step: "message 1") }
                group.addTask {
                    try await context.sleep(for: .minutes(1), step: "patience")
                    return "nothing"
                }
                defer { group.cancelAll() }
                return try await group.next() ?? ""
            }
            return try await "\(first), then \(context.waitForSignal("message", step: "message 2"))"
        }
    }

    @Test func cancelledStepDoesNotConsumeSignal() async throws {
        let cluster = try await TestCluster(Application(workflows: [Race.self]))
        let race = try await cluster.client.start(Race())
        try await cluster.advance(by: .minutes(2))
        try await race.signal("message", "hello")
        #expect(try await race.result() == "nothing, then hello")
    }

    struct Errand: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            async let word: String = context.waitForSignal("message")
            try await context.sleep(for: .minutes(1), step: "on the way")
            return try await word
        }
    }

    /// The runtime must replay the earlier history events before it knows whether the workflow still waits for the
    /// signal.
    @Test func buffersSignalUntilReplayCatchesUp() async throws {
        let cluster = try await TestCluster(Application(workflows: [Race.self, Errand.self]))
        let race = try await cluster.client.start(Race(), id: "race")
        let errand = try await cluster.client.start(Errand(), id: "errand")
        try await cluster.advance(by: .zero)
        try await cluster.restart(with: Application())
        try await cluster.advance(by: .minutes(2))
        #expect(try await race.status().status == .suspended)
        #expect(try await errand.status().status == .suspended)
        try await race.signal("message", "hello")
        try await errand.signal("message", "hello")
        try await cluster.restart(with: Application(workflows: [Race.self, Errand.self]))
        try await cluster.advance(by: .minutes(2))
        #expect(try await race.result() == "nothing, then hello")
        #expect(try await errand.result() == "hello")
    }

    struct Impatient: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            do {
                return try await context.executeChildWorkflow(Race(), step: "child", timeout: .seconds(1))
            } catch {
                return "without it"
            }
        }
    }

    @Test func timedOutChildIsCancelled() async throws {
        let cluster = try await TestCluster(Application(workflows: [Impatient.self, Race.self]))
        #expect(try await cluster.client.start(Impatient(), id: "p").result() == "without it")
        try await cluster.advance(by: .zero)
        #expect(try await cluster.client.workflow(Race.self, id: "p.0").status().status == .cancelled)
    }

    struct Parent: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            async let _ = context.executeChildWorkflow(Race(), step: "child")
            try await context.sleep(for: .seconds(1), step: "a moment")
            throw OrchestraError(.conflict, "no luck after \(context.id)")
        }
    }

    @Test func cancelsChildrenWhenParentFails() async throws {
        let cluster = try await TestCluster(Application(workflows: [Parent.self, Race.self]))
        let parent = try await cluster.client.start(Parent(), id: "p")
        await #expect(throws: OrchestraError.self) { _ = try await parent.result() }
        try await cluster.advance(by: .zero)
        // The workflow requests its sleep step first, so the child has step number 1.
        let child = try cluster.client.workflow(Race.self, id: "p.1")
        #expect(try await child.status().status == .cancelled)
    }

    // MARK: Large payloads

    struct Reviews: Workflow {
        var text: String

        func run(_ context: WorkflowContext) async throws -> String {
            let length = try await withThrowingTaskGroup(of: Int.self) { group in
                for number in 0..<9 {
                    group.addTask {
                        try await context.runAgent(named: "reader", text, step: "review \(number)").utf8.count
                    }
                }
                return try await group.reduce(0, +)
            }
            let answer = try await context.requestApproval(
                "Print?", approvers: "editors", timeout: .days(1), step: "print")
            return "\(length) \(answer.decidedBy ?? "nobody")"
        }
    }

    /// The nine reviews exceed both the output limit of a turn and the size of a journal page.
    @Test func handlesNineConcurrentMegabytePayloads() async throws {
        let cluster = try await TestCluster(
            Application(workflows: [Reviews.self], agents: [Agent("reader") { $0.input }]))
        let text = String(repeating: "x", count: 1_000_000)
        let reviews = try await cluster.client.start(Reviews(text: text))
        try await reviews.submitApproval("print", Approval(isApproved: true, decidedBy: "ada"))
        #expect(try await reviews.result() == "9000000 ada")
        #expect(try cluster.deadLetters.isEmpty)
    }

    // MARK: Suspended workflows

    struct Trip: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            do {
                let place: String = try await context.waitForSignal("place")
                try await context.sleep(until: context.now.advanced(by: .days(3)), step: "until it begins")
                return place
            } catch {
                _ = try await context.runAgent(named: "agency", "cancel", step: "cancel")
                throw error
            }
        }
    }

    private static let agents = [Agent("agency") { $0.input }]

    @Test func suspendedWorkflowCompensatesWhenCancelled() async throws {
        let cluster = try await TestCluster(Application(workflows: [Trip.self], agents: Self.agents))
        let trips = try await [cluster.client.start(Trip(), id: "a"), cluster.client.start(Trip(), id: "b")]
        try await cluster.advance(by: .zero)
        try await cluster.restart(with: Application(agents: Self.agents))
        try await trips[0].signal("place", "Rome")
        try await trips[1].signal("place", "Rome")
        #expect(try await trips[0].status().status == .suspended)
        try await trips[0].cancel("rain")
        try await cluster.restart(with: Application(workflows: [Trip.self], agents: Self.agents))
        try await cluster.advance(by: .seconds(30))
        let error = await #expect(throws: OrchestraError.self) { _ = try await trips[0].result() }
        #expect(error?.message.contains("rain") == true, "\(error as Any)")
        #expect(try cluster.events(of: .agentTasks).map(\.input) == ["cancel"])
        // The workflow is cancelled even if its version is never deployed again.
        try await cluster.restart(with: Application(agents: Self.agents))
        try await trips[1].cancel()
        try await cluster.advance(by: .minutes(2))
        #expect(try await trips[1].status().status == .cancelled)
    }

    @Test func sleepUntilKeepsDeadlineAfterSuspension() async throws {
        let cluster = try await TestCluster(Application(workflows: [Trip.self], agents: Self.agents))
        let trip = try await cluster.client.start(Trip())
        try await cluster.advance(by: .zero)
        let start = cluster.now
        try await cluster.restart(with: Application(agents: Self.agents))
        try await trip.signal("place", "Rome")
        try await cluster.advance(by: .days(2))
        try await cluster.restart(with: Application(workflows: [Trip.self], agents: Self.agents))
        try await trip.resume()
        #expect(try await trip.result() == "Rome")
        #expect(cluster.now.duration(since: start) < .days(3) + .minutes(1))
    }

    // MARK: Streams

    struct Herald: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let event = WorkflowStartEvent(workflowId: "x", workflow: "x", input: "", acceptedAt: context.now)
            try await context.publish(event, to: StreamName(topic: "letters"), key: "x", step: "publish")
            return "published"
        }
    }

    /// The error must explain the fix, because the application may not define any grains yet.
    @Test func undeclaredStreamErrorExplainsFix() async throws {
        let cluster = try await TestCluster(Application(workflows: [Herald.self]))
        let error = await #expect(throws: OrchestraError.self) {
            _ = try await cluster.client.start(Herald()).result()
        }
        #expect(error?.message.contains("Add Publishes(...)") == true, "\(error as Any)")
        #expect(error?.message.contains("the application's grains") == true, "\(error as Any)")
    }

    struct Ponder: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let end = ContinuousClock.now + .milliseconds(250)
            while .now < end {}
            return try await context.runAgent(named: "summarizer", "Slow machines make slow functions.", step: "ask")
        }
    }

    /// A test cluster replays workflows constantly, but it must not replay one whose code is still running.
    @Test func slowWorkflowCodeCompletes() async throws {
        let cluster = try await TestCluster(Application(workflows: [Ponder.self]))
        #expect(try await !cluster.client.start(Ponder()).result().isEmpty)
    }
}
