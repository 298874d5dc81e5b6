import Foundation
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests workflow functions in a running partition.
@Suite(.timeLimit(.minutes(5))) struct WorkflowRunTests {
    /// The example from the workflow guide, without the archiving step.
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
                "Publish?", details: draft, approvers: "editors", timeout: .seconds(7_200), step: "approval")
            guard answer.isApproved else { throw OrchestraError(.conflict, answer.note ?? "declined") }
            let count = try await context.send(Counter.self, key: topic, Add(amount: 1), step: "count")
            return "\(answer.edited ?? draft) #\(count)"
        }
    }

    /// Returns a simulated result: the agent's name and input, or a verdict if the agent is the critic.
    private static func answer(_ task: AgentTask) -> String {
        switch task.agent {
        case "critic": task.input.contains("better") ? "fine" : "better"
        default: "\(task.agent)(\(task.input))"
        }
    }

    @Test func anArticleIsWrittenReviewedAndApproved() async throws {
        let desk = try WorkflowBench(workflows: [Article.self])
        try desk.start(Article(topic: "cats"))
        try await desk.serve { desk in
            try await desk.work(Self.answer) { $0.waiting == ["approval"] }
            let draft = "writer(writer(researcher(cats)\nlawyer(cats))\n\nbetter)"
            let steps = try await desk.document()["steps"]?.arrayValue ?? []
            #expect(
                steps.compactMap { $0["name"]?.stringValue } == [
                    "facts", "risks", "draft", "review 1", "revise 1", "review 2", "approval",
                ])
            let approval = try #require(steps.last?["approval"]?.stringValue)
            #expect(approval == "w/6")
            let decided = try await desk.workflow.send(
                SubmitApproval(step: 6, Approval(isApproved: true, decidedBy: "ada")))
            #expect(decided.isApproved)
            let status = try await desk.finished()
            #expect((status.status, status.output) == (.completed, "\(draft) #1"))
            let error = await #expect(throws: OrchestraError.self) {
                _ = try await desk.workflow.send(SubmitApproval(step: 6, Approval(isApproved: false, decidedBy: "eve")))
            }
            #expect(error?.message == "The request was already approved by ada.")
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    /// The workflow is evicted at each result, as in a crash, and must be replayed.
    @Test func aReplayAtEveryStepChangesNothing() async throws {
        let desk = try WorkflowBench(workflows: [Article.self])
        try desk.start(Article(topic: "cats"))
        try await desk.serve { desk in
            try await desk.work(Self.answer, evicting: true) { $0.waiting == ["approval"] }
            desk.evict()
            _ = try await desk.workflow.send(SubmitApproval(step: 6, Approval(isApproved: true, edited: "short")))
            #expect(try await desk.finished().output == "short #1")
        }
        #expect(try desk.tasks.map(\.stepID) == ["w/0", "w/1", "w/2", "w/3", "w/4", "w/5"], "no duplicates")
    }

    /// The journal is larger than one turn reads. Reading it in one turn could time out and lose that turn's input.
    @Test func aLongJournalIsReplayedOverSeveralTurns() async throws {
        struct Collect: Workflow {
            func run(_ context: WorkflowContext) async throws -> String {
                var bytes = 0
                for page in 1...24 {
                    bytes += try await context.runAgent(named: "reader", "\(page)", step: "page \(page)").utf8.count
                }
                let answer = try await context.requestApproval(
                    "Enough?", approvers: "readers", timeout: .seconds(3_600), step: "enough")
                return "\(bytes) \(answer.isApproved)"
            }
        }
        let desk = try WorkflowBench(workflows: [Collect.self])
        try desk.start(Collect())
        let page = String(repeating: "x", count: 700_000)
        try await desk.serve { desk in
            try await desk.work({ _ in page }) { $0.waiting == ["enough"] }
            desk.evict()
            _ = try await desk.workflow.send(SubmitApproval(step: 24, Approval(isApproved: true)))
            try await eventually("the workflow has completed") {
                // Each turn schedules the next one after a short delay. Moving the clock during a turn would use up its
                // timeout.
                if let checkAt = try desk.state.execution.checkAt, checkAt > desk.bench.clock.wall {
                    desk.bench.clock.advance(.milliseconds(10))
                }
                return try desk.state.status == .completed
            }
            #expect(try desk.state.output == "16800000 true")
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    @Test func unansweredApprovalIsEscalatedAndRejected() async throws {
        struct Ask: Workflow {
            func run(_ context: WorkflowContext) async throws -> String {
                let answer = try await context.requestApproval(
                    "Pay?", approvers: "clerks", timeout: .seconds(60),
                    onTimeout: .escalate(to: "managers", timeout: .seconds(3_600), onTimeout: .reject), step: "pay")
                return "\(answer.isApproved) \(answer.note ?? "")"
            }
        }
        let desk = try WorkflowBench(workflows: [Ask.self])
        try desk.start(Ask())
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["pay"] }
            desk.bench.clock.advance(.seconds(61))
            try await eventually("the request escalates") {
                try desk.state.execution.pendingSteps.first?.escalations == 1
            }
            desk.bench.clock.advance(.seconds(3_601))
            #expect(try await desk.finished().output == "false No approver answered in time.")
        }
    }

    /// A client whose cursor points into the first journal must receive every event of the second journal.
    @Test func cursorFromOldJournalDoesNotSkipNewEvents() async throws {
        struct Countdown: Workflow {
            var number: Int

            func run(_ context: WorkflowContext) async throws -> String {
                let word: String = try await context.waitForSignal("word")
                guard number > 0 else { return word }
                try await context.continueAsNew(with: Countdown(number: number - 1))
            }
        }
        let desk = try WorkflowBench(workflows: [Countdown.self])
        try desk.start(Countdown(number: 1))
        try await desk.serve { desk in
            try await desk.until { !$0.waiting.isEmpty }
            let told = try await desk.workflow.query(GetEvents(after: nil)).value.events
            #expect(told.map(\.name) == ["step", "status"])
            let step = try #require(try desk.state.execution.pendingSteps.first?.name)
            _ = try await desk.workflow.send(DeliverSignal("word", "go"))
            try await desk.until { !$0.waiting.isEmpty }
            _ = try await desk.workflow.send(ResetWorkflow(to: step))
            let after = try await desk.workflow.query(GetEvents(after: told.last?.id)).value.events
            #expect(after.map(\.name) == ["step", "step"])
        }
    }

    // MARK: Changed functions

    struct Review: Workflow {
        static let name = "Review"
        var text: String
        func run(_ context: WorkflowContext) async throws -> String {
            let one = try await context.runAgent(named: "reader", text, step: "one")
            return try await context.runAgent(named: "reader", one, step: "two")
        }
    }

    struct Renamed: Workflow {
        static let name = "Review"
        var text: String
        func run(_ context: WorkflowContext) async throws -> String {
            let one = try await context.runAgent(named: "reader", text, step: "first")
            return try await context.runAgent(named: "reader", one, step: "two")
        }
    }

    struct OtherInput: Workflow {
        static let name = "Review"
        var text: String
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: "reader", text + "!", step: "one")
        }
    }

    struct SecondVersion: Workflow {
        static let name = "Review"
        static let version = 2
        var text: String
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: "reader", "2 \(text)", step: "new")
        }
    }

    @Test func changedWorkflowIsSuspendedAndResumesWithOriginalCode() async throws {
        let desk = try WorkflowBench(workflows: [Review.self])
        try desk.start(Review(text: "x"))
        try await desk.serve { try await $0.until { $0.waiting == ["one"] } }
        for (changed, reason) in [
            (Renamed.self as any Workflow.Type, "replay requested step \"first\", but the journal has step \"one\""),
            (OtherInput.self, "the input of step \"one\" differs from the journal"),
            (SecondVersion.self, "started with version 1 of \"Review\", which this application does not have"),
        ] {
            let other = try WorkflowBench(after: desk, workflows: [changed])
            try await other.serve { other in
                try other.answer("w/0", "never mind")
                try await eventually("the workflow suspends") { try await other.status().status == .suspended }
                _ = try await other.workflow.send(ResumeWorkflow())
                let error = try await other.status().error ?? ""
                #expect(error.contains(reason), "\(error)")
            }
            #expect(try other.tasks.count == 1, "nothing is sent")
        }
        let same = try WorkflowBench(after: desk, workflows: [SecondVersion.self, Review.self])
        try await same.serve { same in
            _ = try await same.workflow.send(ResumeWorkflow())
            try await same.work(Self.answer) { $0.isFinished }
            #expect(try await same.status().output == "reader(never mind)")
            try same.start(Review(text: "y"), id: "v")
            try await same.work(Self.answer, id: "v") { $0.isFinished }
            #expect(try await same.status(id: "v").output == "reader(2 y)", "new runs begin with the latest version")
        }
    }

    // MARK: Invalid and blocking workflow code

    struct Sleeper: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            _ = try await context.runAgent(named: "reader", "x", step: "before")
            try await Task.sleep(for: .milliseconds(10))
            return "slept"
        }
    }

    struct Outsider: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            try await Task {
                try await Task.sleep(for: .milliseconds(5))
                return try await context.runAgent(named: "reader", "x", step: "outside")
            }.value
        }
    }

    struct Twice: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            _ = try await context.runAgent(named: "reader", "x", step: "same")
            return try await context.runAgent(named: "reader", "x", step: "same")
        }
    }

    struct Wordy: Workflow {
        static let step = String(repeating: "x", count: 2_000)
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: "reader", "x", step: Self.step)
        }
    }

    @Test func invalidWorkflowCodeSuspendsOrFailsWorkflow() async throws {
        for (workflow, status, reason) in [
            (Sleeper.self as any Workflow.Type, WorkflowSnapshot.Status.suspended, "after step \"before\""),
            (Outsider.self, .suspended, "awaited something other than a step before its first step"),
            (Twice.self, .failed, "\"same\" was requested twice"),
            (Wordy.self, .failed, "has a name of 2000 bytes"),
        ] {
            let desk = try WorkflowBench(workflows: [workflow])
            try desk.start(name: workflow.name, input: "{}")
            try await desk.serve { desk in
                try await desk.work(Self.answer) { $0.status != .running }
                let end = try await desk.status()
                #expect(end.status == status && end.error?.contains(reason) == true, "\(end)")
            }
        }
    }

    struct Imitator: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            #"{"$blob":"blob_\#(String(repeating: "0", count: 64))","bytes":1}"#
        }
    }

    /// A reader would load the blob in place of the output.
    @Test func outputThatImitatesABlobReferenceIsNotRecordedWithoutAStore() async throws {
        let desk = try WorkflowBench(workflows: [Imitator.self])
        try desk.start(Imitator())
        try await desk.serve { desk in
            try await desk.work(Self.answer) { $0.status != .running }
            #expect(try await desk.status().status == .suspended)
        }
    }

    private static func markThread(_ count: Locked<Int>) {
        let marks = Thread.current.threadDictionary
        guard marks["isKnown"] == nil else { return }
        marks["isKnown"] = true
        count.use { $0 += 1 }
    }

    /// Starts replaying a function with the given number of completed steps. The function calls `compute` before each
    /// step.
    private static func replay(
        steps: Int, on threads: WorkflowThreads, _ compute: @escaping @Sendable () -> Void
    ) -> WorkflowRun {
        let never = Timestamp(millisecondsSinceEpoch: 0)
        let nothing = Payload(text: "", isJSON: false)
        let run = WorkflowRun(
            { context in
                for number in 0..<steps {
                    compute()
                    try await context.sleep(for: .seconds(1), step: "\(number)")
                }
                return nothing
            }, environment: WorkflowEnvironment(id: "w", logger: WorkflowEnvironment.silence), startedAt: never,
            validator: ReplayValidator(recorded: [], settledEvents: 0), threads: threads)
        run.deliver((0..<steps).map { .completion(StepCompletion("\($0)", at: never, .success(nothing))) })
        return run
    }

    private func hasEnded(_ run: WorkflowRun) async -> Bool {
        if case .ended = await run.settle(limit: .max, bytes: .max).state { true } else { false }
    }

    /// The code between any two steps is fast, so the replays do not count as blocking a thread.
    @Test func longReplaysDoNotAddThreads() async throws {
        let threads = WorkflowThreads()
        let count = Locked(0)
        for _ in 0..<4 {
            let run = Self.replay(steps: 20, on: threads) {
                Self.markThread(count)
                usleep(10_000)
            }
            try await eventually("the run has finished") { await hasEnded(run) }
        }
        #expect(count.value < 4)
    }

    /// The pool starts with two threads.
    @Test func longReplaysDoNotDelayOtherFunctions() async throws {
        let threads = WorkflowThreads()
        let long = (0..<2).map { _ in Self.replay(steps: 60, on: threads) { usleep(50_000) } }
        let short = Self.replay(steps: 1, on: threads) {}
        try await eventually("the short run has finished") { await hasEnded(short) }
        for run in long { #expect(await !hasEnded(run), "a long run takes three seconds") }
    }

    /// Each blocking function occupies a thread for a tenth of a second.
    @Test func turnsHavePriorityOverBlockingFunctions() async throws {
        let threads = WorkflowThreads()
        let begun = Locked(0)
        let gate = DispatchSemaphore(value: 0)
        let runs = (0..<40).map { _ in
            Self.replay(steps: 1, on: threads) {
                begun.use { $0 += 1 }
                gate.wait()
            }
        }
        let before = await Task(executorPreference: threads) { begun.value }.value
        #expect(before < runs.count / 2)
        for _ in runs { gate.signal() }
        for run in runs { try await eventually("the run has finished") { await hasEnded(run) } }
    }

    @Test func idleThreadRunsWorkQueuedByBusyThread() async {
        let threads = WorkflowThreads()
        let done = DispatchSemaphore(value: 0)
        // Wait until the other thread is asleep.
        try? await Task(executorPreference: threads) { try await Task.sleep(for: .milliseconds(50)) }.value
        let leaveAndWait: @Sendable () -> Bool = {
            Task(executorPreference: threads) { done.signal() }
            return done.wait(timeout: .now() + 1.9) == .success
        }
        #expect(await Task(executorPreference: threads) { leaveAndWait() }.value)
    }

    @Test func blockingFunctionDoesNotDelayOtherWorkflows() async throws {
        struct Blocks: Workflow {
            static let mayContinue = Locked(false)

            func run(_ context: WorkflowContext) async throws -> String {
                _ = try await context.runAgent(named: "reader", "x", step: "before")
                while !Self.mayContinue.value { usleep(1_000) }
                return try await context.runAgent(named: "reader", "x", step: "after")
            }
        }
        let desk = try WorkflowBench(workflows: [Blocks.self, Review.self])
        for number in 0..<4 { try desk.start(name: "Blocks", input: "{}", id: "blocks-\(number)") }
        try await desk.serve { desk in
            defer { Blocks.mayContinue.use { $0 = true } }
            try await eventually("all workflows have started") { try desk.tasks.count == 4 }
            for number in 0..<4 { try desk.answer("blocks-\(number)/0", "continue") }
            try desk.start(Review(text: "x"))
            // The other functions block their threads until this workflow has finished.
            try await desk.work({ $0.workflowId == "w" ? Self.answer($0) : nil }) { $0.isFinished }
            Blocks.mayContinue.use { $0 = true }
            for number in 0..<4 {
                try await desk.work(Self.answer, id: "blocks-\(number)") { summary in
                    // The interval between checks of the function keeps growing.
                    desk.bench.clock.advance(.milliseconds(100))
                    return summary.isFinished
                }
            }
        }
    }

    // MARK: Other WorkflowContext operations

    struct Trip: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.tell(Counter.self, key: "booked", Add(amount: 2), step: "book")
            do {
                _ = try await context.runAgent(named: "payer", "100", step: "pay")
            } catch {
                try await context.tell(Counter.self, key: "returned", Add(amount: 2), step: "unbook")
                throw error
            }
            return "booked"
        }
    }

    @Test func sagaCompensatesOnCancellation() async throws {
        let desk = try WorkflowBench(workflows: [Trip.self])
        try desk.start(Trip())
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["pay"] }
            try await eventually("the trip is booked") { try await desk.bench.total("booked") == 2 }
            #expect(try await desk.workflow.send(CancelWorkflow(reason: "rain")).status == .cancelled)
            try await eventually("the booking is undone") { try await desk.bench.total("returned") == 2 }
            #expect(try await desk.status().error == "rain")
        }
    }

    struct Parent: Workflow {
        func run(_ context: WorkflowContext) async throws -> [String] {
            context.setCustomStatus("begins")
            try await context.sleep(for: .seconds(30 * 86_400), step: "a month")
            let paid: Int = try await context.waitForSignal("paid", as: Int.self)
            let total = try await context.query(Counter.self, key: "seats", Total(), step: "seats")
            var dice = context.random
            let throwOne = Int.random(in: 1...6, using: &dice)
            let results = try await withThrowingTaskGroup(of: String.self) { group in
                for number in 0..<3 {
                    group.addTask {
                        try await context.executeChildWorkflow(Review(text: "\(number)"), step: "child \(number)")
                    }
                }
                return try await group.reduce(into: []) { $0.append($1) }.sorted()
            }
            context.setCustomStatus("has \(results.count)")
            return results + ["\(paid)", "\(total)", "\((1...6).contains(throwOne))"]
        }
    }

    @Test func sleepsSignalsQueriesAndChildren() async throws {
        let desk = try WorkflowBench(workflows: [Parent.self, Review.self])
        try desk.start(Parent())
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["a month"] }
            #expect(try await desk.document()["customStatus"] == "begins")
            _ = try await desk.workflow.send(DeliverSignal("paid", 7))
            desk.evict()
            desk.bench.clock.advance(.seconds(30 * 86_400 + 1))
            try await desk.work(Self.answer, evicting: true) { $0.isFinished }
            let status = try await desk.status()
            let expected = (0..<3).map { "reader(reader(\($0)))" } + ["7", "0", "true"]
            #expect(try JSONDecoder().decode([String].self, from: Data((status.output ?? "").utf8)) == expected)
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    @Test func runsThousandConcurrentSteps() async throws {
        struct Many: Workflow {
            func run(_ context: WorkflowContext) async throws -> Int {
                try await withThrowingTaskGroup(of: Int.self) { group in
                    for number in 0..<1_000 {
                        group.addTask {
                            try await context.runAgent(named: "reader", "\(number)", step: "read \(number)").count
                        }
                    }
                    return try await group.reduce(0, +)
                }
            }
        }
        let desk = try WorkflowBench(workflows: [Many.self])
        try desk.start(Many())
        try await desk.serve { desk in
            try await desk.work({ $0.input }) { $0.isFinished }
            #expect(try await desk.status().output == "2890")
        }
        #expect(try desk.tasks.count == 1_000)
    }
}
