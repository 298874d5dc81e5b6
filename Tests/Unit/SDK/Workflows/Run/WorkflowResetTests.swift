import OrchestraTesting
import Synchronization
import Testing

/// Tests workflows that are reset to a step, are forked, continue as new, or are started by a schedule.
@Suite(.timeLimit(.minutes(5))) struct WorkflowResetTests {
    struct Story: Workflow {
        var hero: String

        func run(_ context: WorkflowContext) async throws -> String {
            let plot = try await context.runAgent(named: "author", "a plot for \(hero)", step: "plot")
            async let cover = context.runAgent(named: "painter", hero, step: "cover")
            let text = try await context.runAgent(named: "author", plot, step: "text")
            return try await "\(text) with \(cover)"
        }
    }

    /// Provides agents and records the tasks that the author agent receives.
    private final class Studio: Sendable {
        let tasks = Mutex<[String]>([])
        let fails = Atomic(false)

        var agents: [Agent] {
            [
                Agent("author") { [self] context in
                    let count = tasks.withLock { tasks in
                        tasks.append(context.input)
                        return tasks.count
                    }
                    if fails.load(ordering: .relaxed) { throw OrchestraError(.handlerFailed, "writer's block") }
                    return "<\(context.input)>\(count)"
                },
                Agent("painter") { "a picture of \($0.input)" },
            ]
        }
    }

    @Test func resetsFailedWorkflowToStep() async throws {
        let studio = Studio()
        let cluster = try await TestCluster(Application(workflows: [Story.self], agents: studio.agents))
        let story = try await cluster.client.start(Story(hero: "Ada"), id: "s")
        #expect(try await story.result() == "<<a plot for Ada>1>2 with a picture of Ada")
        studio.fails.store(true, ordering: .relaxed)
        try await story.reset(to: "text")
        await #expect(throws: OrchestraError.self) { try await story.result() }
        studio.fails.store(false, ordering: .relaxed)
        try await story.reset(to: "text")
        #expect(try await story.result() == "<<a plot for Ada>1>4 with a picture of Ada")
        #expect(studio.tasks.withLock { $0.count } == 4, "The plot step does not run again.")
        let error = await #expect(throws: OrchestraError.self) { try await story.reset(to: "index") }
        #expect(error?.code == .notFound && error?.message.contains("\"index\"") == true)
    }

    struct Delivery: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let address: String = try await context.waitForSignal("address")
            let receipt = try await context.runAgent(named: "cashier", address, step: "charge")
            let paid: String = try await context.waitForSignal("paid")
            return "\(receipt), \(paid)"
        }
    }

    @Test func resetRedeliversSignals() async throws {
        let isBroke = Atomic(true)
        let cashier = Agent("cashier") { context in
            if isBroke.load(ordering: .relaxed) { throw OrchestraError(.invalidArgument, "no money") }
            return "a receipt for \(context.input)"
        }
        let cluster = try await TestCluster(Application(workflows: [Delivery.self], agents: [cashier]))
        let delivery = try await cluster.client.start(Delivery())
        try await delivery.signal("paid", "7")
        try await delivery.signal("address", "Rome")
        await #expect(throws: OrchestraError.self) { _ = try await delivery.result() }
        isBroke.store(false, ordering: .relaxed)
        // The first reset delivers a signal that was never consumed. The others redeliver consumed signals.
        for step in ["charge", "address", "paid"] {
            try await delivery.reset(to: step)
            #expect(try await delivery.result() == "a receipt for Rome, 7")
        }
    }

    @Test func forkRerunsOnlyLaterOrChangedSteps() async throws {
        let studio = Studio()
        let cluster = try await TestCluster(Application(workflows: [Story.self], agents: studio.agents))
        let story = try await cluster.client.start(Story(hero: "Ada"))
        let first = try await story.result()
        let fork = try await story.fork(from: "cover", with: Story(hero: "Eve"), id: "eve")
        #expect(try await fork.result() == "<<a plot for Eve>3>4 with a picture of Eve", "The input changed.")
        let same = try await story.fork(from: "text")
        #expect(try await same.result() == "<<a plot for Ada>1>5 with a picture of Ada")
        #expect(try await story.result() == first)
    }

    @Test func forkRejectsAnInputThatWasCheckedForAnotherType() async throws {
        let cluster = try await TestCluster(
            Application(workflows: [Story.self, Countdown.self], agents: Studio().agents))
        _ = try await cluster.client.start(Story(hero: "Ada"), id: "replaced").result()
        let error = await #expect(throws: OrchestraError.self) {
            _ = try await cluster.client.workflow(Countdown.self, id: "replaced").fork(
                from: "text", with: Countdown(number: 1))
        }
        #expect(error?.code == .conflict)
    }

    @Test func forkRejectsIDThatIsInUse() async throws {
        let studio = Studio()
        let cluster = try await TestCluster(Application(workflows: [Story.self], agents: studio.agents))
        let story = try await cluster.client.start(Story(hero: "Ada"), id: "ada")
        _ = try await story.result()
        for _ in 0..<2 { _ = try await story.fork(from: "text", id: "again") }
        for (step, id) in [("plot", "again"), ("text", "ada")] {
            let error = await #expect(throws: OrchestraError.self) { _ = try await story.fork(from: step, id: id) }
            #expect(error?.code == .conflict)
        }
    }

    struct Countdown: Workflow {
        var number: Int

        func run(_ context: WorkflowContext) async throws -> String {
            let word: String = try await context.waitForSignal("word")
            guard number > 0 else { return word }
            try await context.continueAsNew(with: Countdown(number: number - 1))
        }
    }

    @Test func continueAsNewCarriesOverUnreadSignals() async throws {
        let cluster = try await TestCluster(Application(workflows: [Countdown.self]))
        let countdown = try await cluster.client.start(Countdown(number: 3), id: "c")
        for word in ["three", "two", "one", "go"] { try await countdown.signal("word", word) }
        #expect(try await countdown.result() == "go")
        try await cluster.client.start(Countdown(number: 3), id: "c")
    }

    struct Lottery: Workflow {
        var drawn: [UInt64] = []

        func run(_ context: WorkflowContext) async throws -> Int {
            var numbers = context.random
            let next = drawn + [numbers.next()]
            try await context.sleep(for: .days(1), step: "a day")
            guard next.count == 5 else { try await context.continueAsNew(with: Lottery(drawn: next)) }
            return Set(next).count
        }
    }

    @Test func continueAsNewReseedsRandomNumbers() async throws {
        let cluster = try await TestCluster(Application(workflows: [Lottery.self]))
        let lottery = try await cluster.client.start(Lottery())
        try await cluster.advance(by: .days(2))
        try await cluster.restart(with: Application(workflows: [Lottery.self]))
        try await cluster.advance(by: .days(4))
        #expect(try await lottery.result() == 5)
    }

    struct Raffle: Workflow {
        var drawn: [UInt64] = []

        func run(_ context: WorkflowContext) async throws -> Int {
            if drawn.isEmpty { let _: String = try await context.waitForSignal("begin") }
            var numbers = context.random
            let next = drawn + [numbers.next()]
            guard next.count == 3 else { try await context.continueAsNew(with: Raffle(drawn: next)) }
            return Set(next).count
        }
    }

    /// The unread signals are too large to copy, so the workflow keeps its history when it continues as new.
    @Test func continueAsNewWithLargeUnreadSignalsReseedsRandomNumbers() async throws {
        let cluster = try await TestCluster(Application(workflows: [Raffle.self]))
        let raffle = try await cluster.client.start(Raffle())
        for _ in 0..<2 { try await raffle.signal("tickets", String(repeating: "x", count: 700_000)) }
        try await raffle.signal("begin", "")
        #expect(try await raffle.result() == 3)
    }

    struct Draw: Workflow {
        var isOpen: Bool

        func run(_ context: WorkflowContext) async throws -> Int {
            if !isOpen {
                let _: String = try await context.waitForSignal("begin")
                try await context.continueAsNew(with: Draw(isOpen: true))
            }
            var numbers = context.random
            let number = Int.random(in: 0...1_000_000_000, using: &numbers)
            try await context.sleep(for: .days(1), step: "a day")
            return number
        }
    }

    /// The steps that a reset keeps were requested with these random numbers, so replay must produce the same ones.
    @Test func resetReproducesRandomNumbers() async throws {
        let cluster = try await TestCluster(Application(workflows: [Draw.self]))
        let draw = try await cluster.client.start(Draw(isOpen: false))
        // These signals are too large to copy, so the workflow keeps its history when it continues as new.
        for _ in 0..<2 { try await draw.signal("tickets", String(repeating: "x", count: 700_000)) }
        try await draw.signal("begin", "")
        let number = try await draw.result()
        try await draw.reset(to: "a day")
        #expect(try await draw.result() == number)
    }

    struct Tally: Workflow {
        var count: Int

        func run(_ context: WorkflowContext) async throws -> String {
            let word: String = try await context.waitForSignal("word")
            guard word == "more" else { return "\(count)" }
            try await context.continueAsNew(with: Tally(count: count + 1))
        }
    }

    struct TallyWithUnit: Workflow {
        static let name = "Tally"
        static let version = 2
        var count: Int
        var unit: String

        func run(_ context: WorkflowContext) async throws -> String { "\(count) \(unit)" }
    }

    @Test func continueAsNewUsesLatestVersionThatAcceptsInput() async throws {
        let cluster = try await TestCluster(Application(workflows: [Tally.self]))
        let tally = try await cluster.client.start(Tally(count: 1))
        try await cluster.advance(by: .zero)
        try await cluster.restart(with: Application(workflows: [TallyWithUnit.self, Tally.self]))
        try await tally.signal("word", "more")
        try await tally.signal("word", "enough")
        #expect(try await tally.result() == "2")
        #expect(try await cluster.client.start(TallyWithUnit(count: 1, unit: "cat")).result() == "1 cat")
    }

    struct Boss: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            do {
                return try await context.executeChildWorkflow(Report(kind: "own"), step: "report")
            } catch {
                return (error as? OrchestraError)?.message ?? ""
            }
        }
    }

    /// A child's ID is derived from its parent's ID, and an unrelated workflow may already use that ID.
    @Test func unrelatedWorkflowIsNotAdoptedAsChild() async throws {
        let cluster = try await TestCluster(Application(workflows: [Boss.self, Countdown.self, Report.self]))
        let stranger = try await cluster.client.start(Countdown(number: 0), id: "boss.0")
        #expect(try await cluster.client.start(Boss(), id: "boss").result().contains("belongs to another workflow"))
        #expect(try await stranger.status().status == .running)
        // Starting the same workflow under an existing child's ID is idempotent.
        #expect(try await cluster.client.start(Boss(), id: "other").result() == "own")
        try await cluster.client.start(Report(kind: "own"), id: "other.0")
    }

    struct Cashier: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let payment = try await context.query(WorkflowGrain.self, key: "desk", GetStatus(), step: "look")
            guard payment.status == .running else { return "\(payment.status)" }
            try await context.tell(WorkflowGrain.self, key: "desk", DeliverSignal("paid", 7), step: "paid")
            return try await context.startChildWorkflow(Report(kind: "bill"), id: "bill-7", step: "bill")
        }
    }

    struct Payment: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.waitForSignal("paid", as: Int.self)
        }
    }

    @Test func workflowSendsSignalAndStartsChildWithExplicitID() async throws {
        let cluster = try await TestCluster(Application(workflows: [Cashier.self, Payment.self, Report.self]))
        let payment = try await cluster.client.start(Payment(), id: "desk")
        #expect(try await cluster.client.start(Cashier()).result() == "bill-7")
        #expect(try await payment.result() == 7)
        #expect(try await cluster.client.workflow(Report.self, id: "bill-7").result() == "bill")
    }

    /// The parent's step contains the child's ID, so that a user can find the workflow that it waits for.
    @Test func childStepReportsChildWorkflowID() async throws {
        struct Office: Workflow {
            func run(_ context: WorkflowContext) async throws -> Int {
                try await context.executeChildWorkflow(Payment(), step: "payment")
            }
        }
        let cluster = try await TestCluster(Application(workflows: [Office.self, Payment.self]))
        let office = try await cluster.client.start(Office(), id: "office")
        try await cluster.advance(by: .zero)
        let grain = try cluster.client.grain(WorkflowGrain.self, key: "office")
        let document = try JSONValue(parsing: await grain.query(GetDocument(untilFinished: false)).value.bytes)
        let payment = try #require(document["steps"]?.arrayValue?.first?["workflowId"]?.stringValue)
        try await cluster.client.workflow(Payment.self, id: payment).signal("paid", 7)
        #expect(try await office.result() == 7)
    }

    /// A workflow that reuses an ID may encounter children of the previous run, which had the same steps.
    @Test func childOfPreviousRunIsNotAdopted() async throws {
        let cluster = try await TestCluster(Application(workflows: [Boss.self, Countdown.self, Report.self]))
        let event = WorkflowStartEvent(
            workflowId: "boss.0", workflow: Countdown.name, input: #"{"number": 0}"#, acceptedAt: cluster.now,
            inputIsJSON: true, parent: "boss/0")
        // The duplicate event is ignored.
        for _ in 0..<2 { try cluster.publish(event, to: .workflowStartEvents, key: "boss.0") }
        try await cluster.advance(by: .seconds(1))
        #expect(try await cluster.client.start(Boss(), id: "boss").result().contains("belongs to another workflow"))
    }

    struct Watch: Workflow {
        var rounds: Int

        func run(_ context: WorkflowContext) async throws -> String {
            let begin = context.now
            try? await context.sleep(for: .days(1), step: "a day")
            guard context.now.duration(since: begin) <= .days(1) + .seconds(1) else { return "it began in the past" }
            try await context.continueAsNew(with: Watch(rounds: rounds + 1))
        }
    }

    /// The workflow is cancelled even if it catches the cancellation error and continues as new.
    @Test func workflowThatContinuesAsNewCanBeCancelled() async throws {
        let cluster = try await TestCluster(Application(workflows: [Watch.self]))
        let watch = try await cluster.client.start(Watch(rounds: 0))
        try await cluster.advance(by: .days(5))
        #expect(try await watch.status().status == .running)
        try await watch.cancel("enough")
        try await cluster.advance(by: .minutes(2))
        let end = try await watch.status()
        #expect(end.status == .cancelled && end.error == "enough")
    }

    struct Crew: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            try await withThrowingTaskGroup(of: Int.self) { group in
                for number in 0..<150 {
                    group.addTask {
                        do {
                            return try await context.runAgent(
                                named: number == 7 ? "author" : "painter", "x", step: "work \(number)"
                            )
                            .count
                        } catch {
                            _ = try? await context.runAgent(named: "painter", "x", step: "tidy up \(number)")
                            throw error
                        }
                    }
                }
                return try await group.reduce(0, +)
            }
        }
    }

    /// A reset reruns every step that failed or was cancelled together with the target step. Many concurrent errors are
    /// not mistaken for an infinite loop.
    @Test func resetRerunsConcurrentStepsThatFailedTogether() async throws {
        let studio = Studio()
        studio.fails.store(true, ordering: .relaxed)
        let cluster = try await TestCluster(Application(workflows: [Crew.self], agents: studio.agents))
        let crew = try await cluster.client.start(Crew())
        let error = await #expect(throws: OrchestraError.self) { _ = try await crew.result() }
        #expect(error?.message.contains("writer's block") == true, "\(error as Any)")
        studio.fails.store(false, ordering: .relaxed)
        try await crew.reset(to: "work 7")
        #expect(try await crew.result() == 149 * "a picture of x".count + "<x>2".count)
    }

    struct Report: Workflow {
        var kind: String
        func run(_ context: WorkflowContext) async throws -> String { kind }
    }

    @Test func aScheduleStartsWorkflows() async throws {
        let cluster = try await TestCluster(Application(workflows: [Report.self]))
        let daily = try Schedule(Report(kind: "daily"), cron: "30 6 * * *", timeZone: "Europe/Berlin")
        let schedule = try await cluster.client.start(daily, id: "reports")
        try await cluster.advance(by: .days(3))
        #expect(
            try await cluster.client.workflows(matching: WorkflowFilter(name: "Report", statuses: [.completed]))
                .workflows.count == 3)
        // The scheduled workflows stay suspended until a silo registers their type.
        try await cluster.restart(with: Application())
        try await cluster.advance(by: .days(2))
        let reports = try await cluster.client.workflows(matching: WorkflowFilter(name: "Report"))
        #expect(reports.workflows.map(\.status) == [.suspended, .suspended, .completed, .completed, .completed])
        try await cluster.restart(with: Application(workflows: [Report.self]))
        try await cluster.advance(by: .minutes(2))
        #expect(
            try await cluster.client.workflows(matching: WorkflowFilter(name: "Report", statuses: [.completed]))
                .workflows.count == 5)
        #expect(try await schedule.status().customStatus?.contains("starts Report at") == true)
        try await cluster.client.start(daily, id: "reports")
        try await schedule.cancel()
        try await cluster.advance(by: .minutes(2))
        let error = await #expect(throws: OrchestraError.self) {
            try await cluster.client.start(daily, id: "reports")
        }
        #expect(error?.message == "The schedule \"reports\" was cancelled.")
        try await cluster.advance(by: .days(1))
        #expect(try await cluster.client.workflows(matching: WorkflowFilter(name: "Report")).workflows.count == 5)
    }
}
