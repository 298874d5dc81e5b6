import Foundation
import OrchestraKafka
import OrchestraRecords
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests signals that exceed size limits, and signals that arrive before the workflow function can receive them.
@Suite(.timeLimit(.minutes(5))) struct WorkflowSignalTests {
    struct Order: Workflow {
        static let name = "Order"
        var parts: Int

        func run(_ context: WorkflowContext) async throws -> Int {
            async let nap: Void = context.sleep(for: .minutes(1), step: "nap")
            let size = try await withThrowingTaskGroup(of: Int.self) { group in
                for number in 0..<parts {
                    group.addTask {
                        try await context.waitForSignal("part", timeout: .hours(1), step: "\(number)").utf8.count
                    }
                }
                return try await group.reduce(0, +)
            }
            try await nap
            return size
        }
    }

    struct ChangedOrder: Workflow {
        static let name = "Order"
        var parts: Int

        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.runAgent(named: "reader", "x", step: "other").utf8.count
        }
    }

    /// Creates an `Order` that was suspended by an incompatible code change and has received signals since.
    private func suspended(parts: Int, signals: [String]) async throws -> WorkflowBench {
        try await suspended(Order(parts: parts), steps: parts + 1, signals: signals.map { ("part", $0) })
    }

    /// Suspends `order` once it waits for `steps` steps, and then sends it the signals.
    private func suspended(
        _ order: some Workflow, steps: Int, signals: [(name: String, text: String)]
    ) async throws -> WorkflowBench {
        let desk = try WorkflowBench(workflows: [type(of: order)])
        try desk.start(order)
        try await desk.serve { try await $0.until { $0.waiting.count == steps } }
        desk.bench.clock.advance(.minutes(1))
        let changed = try WorkflowBench(after: desk, workflows: [ChangedOrder.self])
        try await changed.serve { changed in
            try await changed.until { $0.status == .suspended }
            for (name, text) in signals { _ = try await changed.workflow.send(DeliverSignal(name, text)) }
        }
        return changed
    }

    @Test func timelySignalIsAcceptedEvenIfFunctionIsLate() async throws {
        let desk = try await suspended(parts: 1, signals: ["paid"])
        desk.bench.clock.advance(.hours(2))
        let later = try WorkflowBench(after: desk, workflows: [Order.self])
        try await later.serve { later in
            try await later.until(\.isFinished)
            #expect(try later.state.output == "4")
        }
    }

    @Test func signalPreventsTimeoutOnlyOfReceivingStep() async throws {
        let desk = try await suspended(parts: 3, signals: ["paid"])
        desk.bench.clock.advance(.hours(2))
        let later = try WorkflowBench(after: desk, workflows: [ChangedOrder.self])
        try await later.serve { later in
            try await later.until { summary in
                // The timeouts are extended once, because the partition was down when they expired.
                later.bench.clock.advance(.minutes(5))
                return summary.waiting.count == 1
            }
            #expect(try later.state.execution.unreadSignals.count == 1)
        }
    }

    struct RacingOrder: Workflow {
        static let name = "Order"

        func run(_ context: WorkflowContext) async throws -> String {
            async let nap: Void = context.sleep(for: .minutes(1), step: "nap")
            let first = try await withThrowingTaskGroup(of: String.self) { group in
                for name in ["paid", "sent"] { group.addTask { try await context.waitForSignal(name) } }
                defer { group.cancelAll() }
                return try await group.next() ?? ""
            }
            let second: String = try await context.waitForSignal("sent", step: "later")
            try await nap
            return first + second
        }
    }

    /// After the function receives the first signal, it cancels the step that was waiting for the second.
    @Test func bufferedSignalsAreDeliveredOneAtATime() async throws {
        let desk = try await suspended(RacingOrder(), steps: 3, signals: [("paid", "7"), ("sent", "today")])
        desk.bench.clock.advance(.minutes(1))
        let later = try WorkflowBench(after: desk, workflows: [RacingOrder.self])
        try await later.serve { later in
            try await later.until(\.isFinished)
            #expect(try later.state.output == "7today")
        }
    }

    /// A later signal must not overtake one that is still unread.
    @Test func bufferedSignalIsDeliveredFirst() async throws {
        let desk = try await suspended(parts: 1, signals: ["first"])
        let later = try WorkflowBench(after: desk, workflows: [Order.self])
        try await later.serve { later in
            try await later.bench.idle()
            let id = try GrainID(type: WorkflowGrain.type, key: "w")
            let version = try #require(later.bench.committed(id)).version
            var state = try later.state
            state.execution.suspension = nil
            state.execution.checkAt = nil
            let grain = WorkflowGrain(state: state)
            later.bench.runtime.withPartition { $0.state.keepLive(grain, id, version: version) }
            _ = try await later.workflow.send(DeliverSignal("part", "the second"))
            #expect(try await later.finished().output == "5")
        }
    }

    @Test func signalsExceedingTurnLimitSpanSeveralTurns() async throws {
        let text = String(repeating: "x", count: 100_000)
        let desk = try await suspended(parts: 12, signals: Array(repeating: text, count: 12))
        desk.bench.clock.advance(.seconds(1))
        let later = WorkflowBench(
            try PartitionBench(
                log: desk.bench.log, codec: desk.bench.codec, clock: desk.bench.clock,
                grains: [Counter.self, WorkflowGrain.self], workflows: [Order.self]
            ) { $0.maximumTurnBytes = 1 << 20 })
        try await later.serve { later in
            try await later.until(\.isFinished)
            #expect(try later.state.output == "1200000")
        }
        #expect(try later.bench.deadLetters.isEmpty)
    }

    struct Talk: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let approval = try await context.requestApproval(
                "Go on?", approvers: "editors", timeout: .hours(1), step: "ask")
            return try await "\(approval.isApproved) \(context.waitForSignal("word"))"
        }
    }

    @Test func oversizedPayloadIsRejectedAndStepKeepsWaiting() async throws {
        let spans = Locked<[String]>([])
        let desk = WorkflowBench(
            try PartitionBench(grains: [Counter.self, WorkflowGrain.self], workflows: [Talk.self]) {
                $0.maximumRecordSize = 100_000
            } spans: { span in
                spans.use { $0.append(span.name) }
            })
        let text = String(repeating: "x", count: 100_000)
        try desk.start(
            name: Talk.name, input: "{}", traceParent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["ask"] }
            await expectCode(.tooLarge) {
                _ = try await desk.workflow.send(SubmitApproval(step: 0, Approval(isApproved: false, edited: text)))
            }
            _ = try await desk.workflow.send(SubmitApproval(step: 0, Approval(isApproved: true)))
            try await desk.until { $0.waiting == ["word"] }
            await expectCode(.tooLarge) { _ = try await desk.workflow.send(DeliverSignal("word", text)) }
            _ = try await desk.workflow.send(DeliverSignal("word", "go"))
            #expect(try await desk.finished().output == "true go")
        }
        #expect(spans.value == ["ask", "word", "workflow Talk"], "a rejected payload completes no step")
    }

    struct Letter: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            let _: String = try await context.waitForSignal("begin")
            return try await context.waitForSignal("letter", step: String(repeating: "s", count: 1_000)).utf8.count
        }
    }

    /// The receiving step journals the signal under its own, longer name.
    @Test func signalTooLargeForItsStepIsRejectedEarly() async throws {
        let desk = WorkflowBench(
            try PartitionBench(grains: [Counter.self, WorkflowGrain.self], workflows: [Letter.self]) {
                $0.maximumRecordSize = 100_000
            })
        try desk.start(Letter())
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["begin"] }
            let error = await #expect(throws: OrchestraError.self) {
                _ = try await desk.workflow.send(DeliverSignal("letter", String(repeating: "x", count: 99_500)))
            }
            #expect(error?.code == .tooLarge && error?.message.contains("signal \"letter\" has") == true)
            _ = try await desk.workflow.send(DeliverSignal("letter", String(repeating: "x", count: 83_000)))
            _ = try await desk.workflow.send(DeliverSignal("begin", "now"))
            #expect(try await desk.finished().output == "83000")
        }
    }

    struct Thinker: Workflow {
        static let mayContinue = Locked(false)

        func run(_ context: WorkflowContext) async throws -> String {
            while !Self.mayContinue.value { usleep(1_000) }
            return try await context.waitForSignal("word")
        }
    }

    @Test func signalsDoNotPostponeCheckOfSlowFunction() async throws {
        let desk = try WorkflowBench(workflows: [Thinker.self])
        try desk.start(Thinker())
        try await desk.serve { desk in
            defer { Thinker.mayContinue.use { $0 = true } }
            try await desk.until { _ in try desk.state.execution.checkAt != nil }
            let checkAt = try desk.state.execution.checkAt
            for word in ["a", "b", "c"] { _ = try await desk.workflow.send(DeliverSignal("word", word)) }
            #expect(try desk.state.execution.checkAt == checkAt)
            Thinker.mayContinue.use { $0 = true }
            try await desk.until { summary in
                desk.bench.clock.advance(.milliseconds(100))
                return summary.isFinished
            }
            #expect(try desk.state.output == "a")
        }
    }
}
