import OrchestraAvro
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// A test harness that runs workflows in one partition and simulates their workers.
final class WorkflowBench: Sendable {
    let bench: PartitionBench
    private let answered = Locked<Set<String>>([])

    init(_ bench: PartitionBench) { self.bench = bench }

    init(workflows: [any Workflow.Type]) throws {
        bench = try PartitionBench(grains: [Counter.self, WorkflowGrain.self], workflows: workflows)
    }

    /// Creates a harness that runs another version of the application on the data of `other`.
    init(after other: WorkflowBench, workflows: [any Workflow.Type]) throws {
        bench = try PartitionBench(
            log: other.bench.log, codec: other.bench.codec, clock: other.bench.clock,
            grains: [Counter.self, WorkflowGrain.self], workflows: workflows)
    }

    func serve(_ body: (WorkflowBench) async throws -> Void) async throws {
        try await bench.serve { _ in try await body(self) }
    }

    func start<W: Workflow>(_ workflow: W, id: String = "w") throws {
        try start(name: W.name, input: Payload(workflow).text, id: id)
    }

    func start(name: String, input: String, id: String = "w", traceParent: String? = nil) throws {
        let event = WorkflowStartEvent(
            workflowId: id, workflow: name, input: input, acceptedAt: bench.clock.wall, traceParent: traceParent,
            inputIsJSON: true)
        bench.log.append(
            ProducerRecord(
                topic: Topics.workflowStartEvents, partition: 0, key: Bytes(id.utf8),
                value: try bench.codec.encode(event)))
    }

    var tasks: [AgentTask] {
        get throws { try bench.log.records(Topics.agentTasks).map { try bench.codec.read(AgentTask.self, $0) } }
    }

    func answer(_ task: String, _ output: String) throws {
        let now = bench.clock.wall
        let id = String(task[..<(task.lastIndex(of: "/") ?? task.endIndex)])
        let result = AgentResult(
            taskId: try bench.taskID(task), workflowId: id, agent: "reader", worker: "agent-1", outcome: .succeeded,
            output: output,
            startedAt: now, finishedAt: now)
        bench.log.append(
            ProducerRecord(
                topic: Topics.agentResults, partition: 0, key: Bytes(id.utf8), value: try bench.codec.encode(result)))
    }

    var workflow: GrainReference<WorkflowGrain> {
        get throws { try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w") }
    }

    func status(id: String = "w") async throws -> WorkflowSnapshot {
        try await OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: id).query(GetStatus()).value
    }

    func finished() async throws -> WorkflowSnapshot {
        try await workflow.query(GetStatus(untilFinished: true)).value
    }

    func document() async throws -> JSONValue {
        try JSONValue(parsing: await workflow.query(GetDocument(untilFinished: false)).value.bytes)
    }

    var state: WorkflowState { get throws { try #require(try state(id: "w")) } }

    /// Returns the workflow's committed state, or `nil` if it has none or a restore is finishing.
    private func state(id: String) throws -> WorkflowState? {
        guard let record = bench.committed(try GrainID(type: "workflow", key: id)) else { return nil }
        let state = try #require(try EncodedState(record))
        return try #require(
            try bench.runtime.context.catalog.kinds[WorkflowGrain.type]?.decode(state) as? WorkflowGrain
        ).storedState
    }

    struct Summary {
        var status: WorkflowSnapshot.Status
        var waiting: [String]
        var isFinished: Bool { ![.running, .suspended].contains(status) }
    }

    private func summary(id: String) throws -> Summary? {
        guard let state = try state(id: id) else { return nil }
        return Summary(
            status: WorkflowSnapshot(workflowID: id, state: state).status,
            waiting: state.execution.pendingSteps.map(\.name))
    }

    func until(id: String = "w", _ condition: (Summary) throws -> Bool) async throws {
        try await eventually("the workflow reaches the expected state") {
            // Restored state is briefly unavailable while the restore finishes.
            try bench.lifecycleState == .serving && summary(id: id).map(condition) ?? false
        }
    }

    /// Completes tasks with the output of `answer` until the workflow satisfies `condition`.
    ///
    /// If `evicting` is true, the workflow is evicted before each result, which forces a replay.
    func work(
        _ answer: (AgentTask) -> String?, id: String = "w", evicting: Bool = false,
        until condition: (Summary) -> Bool
    ) async throws {
        try await eventually("the workflow reaches the expected state") {
            for task in try tasks where !answered.value.contains(task.taskId) {
                guard let output = answer(task) else { continue }
                if evicting { evict() }
                answered.use { _ = $0.insert(task.taskId) }
                try self.answer(task.taskId, output)
                if evicting { try await bench.idle() }
            }
            if try summary(id: id).map(condition) ?? false { return true }
            try advanceToNextCheck(id: id)
            return false
        }
    }

    /// Advances the test clock to the workflow's next check. On a busy machine, a turn can finish before the workflow
    /// function does, and set a reminder to check it later. That reminder fires only if the clock advances.
    private func advanceToNextCheck(id: String) throws {
        guard let function = try state(id: id)?.execution, function.checks > 0, function.suspension == nil,
            let checkAt = function.checkAt, checkAt > bench.clock.wall
        else { return }
        bench.clock.advance(checkAt.duration(since: bench.clock.wall))
    }

    /// Evicts all decoded states, including their running workflow functions.
    func evict() {
        bench.runtime.withPartition { partition in
            _ = partition.state.dropIdle()
            _ = partition.state.dropIdle()
        }
    }
}

extension AgentTask {
    /// The task ID without its run suffix, such as `w/0`.
    var stepID: String { String(taskId.prefix { $0 != "@" }) }
}

extension PartitionBench {
    /// Appends the run suffix to an ID such as `w/0`. It uses the run of the workflow's latest task, or the run that
    /// would start now.
    func taskID(_ id: String) throws -> String {
        guard !id.contains("@") else { return id }
        let tasks = try log.records(Topics.agentTasks).map { record in
            // Skip the schema header instead of resolving it, because some tests disable the registry.
            var reader = AvroReader((record.value ?? []).dropFirst(5))
            return try AgentTask(from: &reader)
        }
        let latest = tasks.last { id.hasPrefix("\($0.workflowId)/") }?.taskId.drop { $0 != "@" }
        return id + (latest.map(String.init) ?? "@\(String(clock.wall.millisecondsSinceEpoch, radix: 36))")
    }
}
