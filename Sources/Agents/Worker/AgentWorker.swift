package import Logging
package import OrchestraAgents
import OrchestraAvro
package import OrchestraAvroRegistry
package import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import OrchestraWorkflows
import ServiceLifecycle
import Synchronization

/// A service that runs the agents and activities of one pool.
///
/// All workers of a pool form one consumer group on the pool's topic. Each agent runs up to `concurrency` tasks
/// concurrently, in the order of its ``FairQueue``. The worker publishes an `AgentResult` for each task, and commits an
/// offset only after the broker has acknowledged all earlier results. A task therefore runs at least once, and its
/// workflow accepts only one result. Invalid records become dead letters. If the broker or the schema registry is
/// unavailable, the worker waits.
///
/// A task whose dependency is unavailable does not wait in the worker, because it would block commits for its
/// partition. The worker returns a retryable failure, and the workflow schedules the task again later. This happens if
/// the model is unavailable or if this worker does not have the agent. During a deployment, the retry can reach a
/// worker that has it.
///
/// After a crash or a rebalance, completed tasks that follow an unfinished task are delivered again. Before the worker
/// runs a task that may be a redelivery, it asks the workflow whether it still needs the result.
/// ``TaskLeases`` keep it from repeating a task that another worker is still running.
package final class AgentWorker: Service {
    private let configuration: AgentWorkerConfiguration
    private let handlers: [TaskHandler]
    private let codec: RecordCodec
    private let logger: Logger
    private let membership = Mutex(GroupMembership.outside)

    /// Creates a worker.
    ///
    /// - Parameters:
    ///   - configuration: The worker's settings.
    ///   - handlers: One or more task handlers with unique names.
    ///   - codec: The codec for records. The worker registers the schemas that it needs.
    ///   - logger: The worker's logger.
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the configuration is invalid, for example if `handlers`
    ///   is empty or repeats a name.
    package init(
        _ configuration: AgentWorkerConfiguration, handlers: [TaskHandler], codec: RecordCodec, logger: Logger
    ) throws(OrchestraError) {
        self.handlers = handlers
        guard !handlers.isEmpty, Set(handlers.map(\.name)).count == handlers.count else {
            throw OrchestraError(
                .badConfiguration,
                "The worker's list of task handlers is invalid: [\(handlers.map(\.name).joined(separator: ", "))].",
                nextStep: "Provide at least one agent or activity, and give each a unique name.")
        }
        self.configuration = configuration
        self.codec = codec
        var logger = logger
        if configuration.pool != .default { logger[metadataKey: "pool"] = "\(configuration.pool)" }
        self.logger = logger
    }

    /// Whether the worker is a member of its pool's consumer group and can receive tasks.
    package var isReady: Bool { membership.withLock { $0.isMember } }

    /// Runs tasks until graceful shutdown or cancellation.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration`, or with `conflict` if another live worker has the same
    ///   instance id. Errors from schema registration are rethrown.
    package func run() async throws {
        let counts: [String: Int32]
        do {
            counts = try await cancelWhenGracefulShutdown { try await self.prepare() }
        } catch is TaskAbandoned {
            return
        }
        let writer = try ResultWriter(
            configuration, codec: codec, resultPartitions: counts[configuration.resultsTopic] ?? 1,
            letterPartitions: counts[configuration.deadLettersTopic] ?? 1, logger: logger)
        let execution = TaskExecution(
            handlers, worker: configuration.nodeID, pool: configuration.pool, kernel: configuration.kernel,
            servers: configuration.servers,
            cluster: configuration.cluster, blocking: BlockingMonitor(agents: handlers.map(\.name), logger: logger),
            logger: logger)
        let runner = TaskRunner(
            configuration: configuration, execution: execution, codec: codec, writer: writer,
            metrics: WorkerMetrics(pool: configuration.pool, agents: handlers.map(\.name)), logger: logger)
        let member = PoolMember(runner, configuration: configuration, logger: logger) { [self] membership in
            self.membership.withLock { $0 = membership }
        }
        do {
            try await withThrowingDiscardingTaskGroup { group in
                for topic in Set(configuration.routes.filter { $0.prepare != nil }.map(\.topic)) {
                    let relay = TopicRelay(topic: topic, configuration: configuration, writer: writer, logger: logger)
                    group.addTask { await cancelWhenGracefulShutdown { await relay.run() } }
                }
                group.addTask { [configuration] in await execution.statistics.report(to: configuration.cluster) }
                defer { group.cancelAll() }
                try await member.run()
            }
        } catch {
            await writer.close()
            throw error
        }
        await writer.close()
    }

    /// Waits for the registry and the topics.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the topics belong to another cluster.
    /// - Returns: The partition count of each topic that the worker uses.
    private func prepare() async throws -> [String: Int32] {
        let counts = try await Admin.with(configuration.kafka, logger: logger) { try await partitionCounts($0) }
        try await register(AgentTask.self, configuration.pool.topic)
        try await register(AgentResult.self, configuration.resultsTopic)
        try await register(DeadLetter.self, configuration.deadLettersTopic)
        return counts
    }

    private func register<R: AvroRecord>(_ type: R.Type, _ topic: String) async throws {
        try await retry(ifCancelled: TaskAbandoned()) { () async throws -> Void in
            try await codec.register(type, subject: "\(topic)-value")
        } delay: { error, backoff in
            guard (error as? OrchestraError)?.code == .unavailable else { return nil }
            logger.info("Waiting for the schema registry", metadata: ["error": "\(error)"])
            return backoff.nextWithJitter()
        }
    }

    private func partitionCounts(_ admin: Admin) async throws -> [String: Int32] {
        let topics = [configuration.pool.topic, configuration.resultsTopic, configuration.deadLettersTopic]
        return try await retry(ifCancelled: TaskAbandoned()) { () async throws -> [String: Int32] in
            let counts = try await admin.partitionCounts(of: topics, timeout: .seconds(5))
            let missing = topics.filter { counts[$0, default: 0] <= 0 }
            guard missing.isEmpty else { throw MissingTopics(names: missing) }
            try await ClusterMark.check(configuration.kafka, logger: logger)
            return counts
        } delay: { error, backoff in
            switch error {
            case is OrchestraError: return nil
            case let missing as MissingTopics:
                logger.info("Waiting for topics", metadata: ["missing": "\(missing.names.joined(separator: ", "))"])
            default:
                logger.log(
                    level: (error as? KafkaError)?.level(.info) ?? .info, "Waiting for the broker",
                    metadata: ["error": "\(error)"])
            }
            return backoff.nextWithJitter()
        }
    }
}

/// The topics of a worker that do not exist yet.
private struct MissingTopics: Error {
    var names: [String]
}
