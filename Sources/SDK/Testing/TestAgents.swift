import Logging
import OrchestraAgents
import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import OrchestraSilo
import Synchronization

/// The workers of a ``TestCluster``. They run the tasks of all pools without a concurrency limit.
final class TestAgents: Sendable {
    private struct State {
        /// The offset up to which each task topic has been read.
        var positions: [TopicPartition: Int64] = [:]
        var running = 0
    }

    private let executions: [AgentPool: TaskExecution]
    private let log: MemoryLog
    private let codec: MemoryCodec
    private let faultInjector: FaultInjector
    private let clock: ClusterClock
    private let state = Mutex(State())

    init(
        _ handlers: [TaskHandler], kernel: Kernel, cluster: OrchestraClient, log: MemoryLog, codec: MemoryCodec,
        faultInjector: FaultInjector, clock: ClusterClock, logger: Logger
    ) {
        executions = Dictionary(grouping: handlers, by: \.pool).reduce(into: [:]) { executions, entry in
            var execution = TaskExecution(
                entry.value, worker: "test", pool: entry.key, kernel: kernel, cluster: cluster,
                now: { clock.now }, logger: logger)
            // The virtual clock stands still while a task runs, so a running task never reaches its deadline.
            execution.extraTime = .days(365)
            executions[entry.key] = execution
        }
        self.log = log
        self.codec = codec
        self.faultInjector = faultInjector
        self.clock = clock
    }

    /// Whether every task has finished.
    var isIdle: Bool {
        state.withLock { state in
            state.running == 0
                && executions.keys.allSatisfy { pool in
                    let place = TopicPartition(topic: pool.topic, partition: 0)
                    return state.positions[place, default: 0] == log.end(place)
                }
        }
    }

    /// Runs tasks until the calling task is cancelled.
    func run() async throws {
        let results = try log.records(Topics.agentResults).map { try codec.read(AgentResult.self, $0) }
        let done = Dictionary(results.map { ($0.taskId, $0.attempts) }, uniquingKeysWith: max)
        try await withThrowingDiscardingTaskGroup { group in
            for (pool, execution) in executions {
                group.addTask { try await self.work(pool, execution, done: done) }
            }
        }
    }

    /// Runs the tasks of one pool. `done` holds the number of attempts that each task had before a restart.
    private func work(_ pool: AgentPool, _ execution: TaskExecution, done: [String: Int32]) async throws {
        let place = TopicPartition(topic: pool.topic, partition: 0)
        let source = log.reader(of: place)
        try await withThrowingDiscardingTaskGroup { group in
            while true {
                for event in try await source.next(maximumRecords: 100) {
                    switch event {
                    case .endOfPartition(_, let next):
                        state.withLock { $0.positions[place] = next }
                        clock.notify()
                    case .record(let record):
                        let task = try codec.read(AgentTask.self, record.value)
                        if done[task.taskId, default: 0] > task.attempts { continue }
                        state.withLock { $0.running += 1 }
                        group.addTask {
                            defer {
                                self.state.withLock { $0.running -= 1 }
                                self.clock.notify()
                            }
                            try await self.publish(self.faultInjector.run(task, execution))
                        }
                    }
                }
            }
        }
    }

    private func publish(_ result: AgentResult) throws {
        log.append(
            ProducerRecord(
                topic: Topics.agentResults, partition: 0, key: Bytes(result.workflowId.utf8),
                value: try codec.encode(result)))
    }
}
