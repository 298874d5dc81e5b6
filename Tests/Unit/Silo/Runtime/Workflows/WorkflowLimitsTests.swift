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

/// Tests workflows that exceed the limits of one turn. The remaining work must move to later turns without being lost.
@Suite(.timeLimit(.minutes(5))) struct WorkflowLimitsTests {
    struct Fan: Workflow {
        var count: Int
        var bytes: Int

        func run(_ context: WorkflowContext) async throws -> Int {
            let text = String(repeating: "x", count: bytes)
            return try await withThrowingTaskGroup(of: Int.self) { group in
                for number in 0..<count {
                    group.addTask {
                        try await context.runAgent(named: "reader", text, step: "page \(number)", timeout: .hours(1))
                            .utf8.count
                    }
                }
                return try await group.reduce(0, +)
            }
        }
    }

    /// Waits for a condition while advancing the clock, so that scheduled checks of the workflow function run.
    private func eventually(_ what: String, on desk: WorkflowBench, condition: () throws -> Bool) async throws {
        try await OrchestraTestSupport.eventually(what) {
            desk.bench.clock.advance(.milliseconds(3))
            return try condition()
        }
    }

    private func answer(_ desk: WorkflowBench, _ task: AgentTask, error: String) throws {
        let now = desk.bench.clock.wall
        let result = AgentResult(
            taskId: task.taskId, workflowId: "w", agent: "reader", worker: "agent-1", outcome: .failed, output: "",
            error: error, attempts: task.attempts + 1, startedAt: now, finishedAt: now, retryAfterMilliseconds: 0)
        desk.bench.log.append(
            ProducerRecord(
                topic: Topics.agentResults, partition: 0, key: Bytes("w".utf8),
                value: try desk.bench.codec.encode(result)))
    }

    /// A turn may send 16 MB.
    @Test func largeTasksDueTogetherAreAllRetried() async throws {
        let desk = try WorkflowBench(workflows: [Fan.self])
        try desk.start(Fan(count: 6, bytes: 3_400_000))
        try await desk.serve { desk in
            try await eventually("all tasks are scheduled", on: desk) {
                desk.bench.log.records(Topics.agentTasks).count == 6
            }
            for task in try desk.tasks { try answer(desk, task, error: "the model is unavailable") }
            try await eventually("all tasks are retried", on: desk) {
                desk.bench.log.records(Topics.agentTasks).count == 12
            }
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    /// The workflow's state stores the last failure of every step.
    @Test func thousandsOfStepsCanWaitForAModel() async throws {
        let desk = try WorkflowBench(workflows: [Fan.self])
        try desk.start(Fan(count: 1_500, bytes: 1))
        let error = String(repeating: "too many requests ", count: 60)
        try await desk.serve { desk in
            try await eventually("all are scheduled", on: desk) {
                desk.bench.log.records(Topics.agentTasks).count == 1_500
            }
            for task in try desk.tasks { try answer(desk, task, error: error) }
            try await eventually("all tasks are retried", on: desk) {
                desk.bench.log.records(Topics.agentTasks).count == 3_000
            }
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    /// JSON escaping doubles the size of this result.
    @Test func resultTooLargeForJournalFailsStep() async throws {
        // On a busy machine, unoptimized code needs more than the default time of a turn to encode this result.
        let bench = try PartitionBench(grains: [WorkflowGrain.self], workflows: [Fan.self]) {
            $0.turnTime = .seconds(60)
        }
        let desk = WorkflowBench(bench)
        try desk.start(Fan(count: 1, bytes: 1))
        try await desk.serve { desk in
            try await desk.work({ _ in String(repeating: "\"", count: 2_500_000) }) { $0.isFinished }
            #expect(try desk.state.status == .failed)
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    struct Crowd: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            let name = String(repeating: "x", count: 940)
            return await withTaskGroup(of: Int.self) { group in
                for number in 0..<800 {
                    group.addTask {
                        do {
                            try await context.sleep(for: .hours(1), step: "\(name)\(number)")
                            return 0
                        } catch {
                            return 1
                        }
                    }
                }
                return await group.reduce(0, +)
            }
        }
    }

    /// The step names exceed the size limit. A replay must reject the same steps.
    @Test func rejectedStepsAreAlsoRejectedInReplay() async throws {
        let desk = try WorkflowBench(workflows: [Crowd.self])
        try desk.start(Crowd())
        try await desk.serve { desk in
            // On a busy machine, the function outlasts one turn and a reminder checks it again.
            func until(_ condition: (WorkflowBench.Summary) -> Bool) async throws {
                try await desk.until { summary in
                    desk.bench.clock.advance(.milliseconds(2))
                    return condition(summary)
                }
            }
            try await until { $0.waiting.count == 767 }
            desk.evict()
            desk.bench.clock.advance(.hours(2))
            try await until(\.isFinished)
            #expect(try await desk.finished().output == "33")
        }
    }

    struct Slow: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            for number in 1...60 {
                usleep(50_000)
                try await context.tell(Counter.self, key: "c", Add(amount: 1), step: "\(number)")
            }
            return 60
        }
    }

    /// The code between any two steps is fast, but the total exceeds the turn timeout.
    @Test func aFunctionThatComputesBetweenItsStepsTakesSeveralTurns() async throws {
        let desk = try WorkflowBench(workflows: [Slow.self])
        try desk.start(Slow())
        try await desk.serve { desk in
            try await eventually("the workflow has completed", on: desk) {
                try desk.bench.committed(GrainID(type: "workflow", key: "w")) != nil
                    && desk.state.status == .completed
            }
        }
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    /// Most of the tasks have not been scheduled yet when the workflow is cancelled.
    @Test func cancellationDropsUnscheduledTasks() async throws {
        struct Late: Workflow {
            func run(_ context: WorkflowContext) async throws -> Int {
                _ = try await context.waitForSignal("go", as: Int.self)
                return try await Fan(count: 12, bytes: 3_400_000).run(context)
            }
        }
        let desk = try WorkflowBench(workflows: [Late.self])
        try desk.start(Late())
        try await desk.serve { desk in
            try await desk.until { !$0.waiting.isEmpty }
            desk.bench.log.blockCommits(true)
            async let signal = desk.workflow.send(DeliverSignal("go", 1))
            try await eventually("the signal is being committed", on: desk) { desk.bench.log.blockedCommits == 1 }
            async let end = desk.workflow.send(CancelWorkflow(reason: "enough"))
            try await eventually("the cancellation waits", on: desk) {
                desk.bench.runtime.withPartition { !$0.mailbox.isEmpty }
            }
            desk.bench.log.blockCommits(false)
            _ = try await (signal, end)
            try await eventually("the workflow is cancelled", on: desk) { try desk.state.status == .cancelled }
            try await desk.bench.idle()
        }
        #expect(desk.bench.log.records(Topics.agentTasks).count < 6)
    }
}
