import Logging
import OrchestraCore
import OrchestraKafka

/// Adds partitions to a pool's topic, so that each worker gets an equal share of the tasks.
///
/// After each rebalance, the worker that has partition 0 compares the number of partitions with the number of workers.
package struct PartitionGrowth: Sendable {
    /// The factor by which the share of the busiest worker may exceed the average.
    private static let tolerance = 1.05
    /// The number of partitions above which partitions are added only for workers that have none.
    private static let largeCount: Int32 = 512
    /// The delay after a rebalance, so that workers that start together cause one change.
    private static let settleTime = Duration.seconds(1)
    private static let timeout = Duration.seconds(5)

    private let configuration: AgentWorkerConfiguration
    private let logger: Logger
    private let rebalances = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

    init(_ configuration: AgentWorkerConfiguration, logger: Logger) {
        self.configuration = configuration
        self.logger = logger
    }

    /// Returns the number of partitions that a topic should have. It is never less than the current number.
    package static func neededCount(partitions: Int32, workers: Int) -> Int32 {
        let workers = Int32(clamping: max(workers, 1))
        let balanced = (partitions + workers - 1) / workers * workers
        let isUneven = Double(balanced) > Double(partitions) * tolerance && partitions < largeCount
        return isUneven || workers > partitions ? balanced : partitions
    }

    /// Returns the instruction for an operator whose workers may not add partitions.
    package static func nextStep(topic: String, count: Int32) -> String {
        "Grant the workers' Kafka user Alter on the topic, or run: kafka-topics.sh --alter --topic \(topic) "
            + "--partitions \(count)"
    }

    func didAssign(_ partitions: [TopicPartition]) {
        if configuration.mayAddPartitions, partitions.contains(where: { $0.partition == 0 }) {
            rebalances.continuation.yield()
        }
    }

    /// Adds partitions after rebalances, until the task is cancelled.
    ///
    /// - Parameter forceRebalance: Makes the group assign its partitions again.
    func run(forceRebalance: @Sendable () async -> Void) async {
        var backoff = Backoff(minimum: PartitionGrowth.settleTime, maximum: .seconds(60))
        for await _ in rebalances.stream {
            // The delay lets more workers join, and grows while Kafka is unavailable.
            guard (try? await Task.sleep(for: backoff.next())) != nil else { return }
            do {
                let isStuck = try await Admin.with(configuration.kafka, logger: logger) { admin in
                    try await grow(admin)
                    return try await hasUnassignedPartitions(admin)
                }
                if isStuck {
                    logger.info("Rejoining the group, because new partitions have no worker")
                    await forceRebalance()
                }
                backoff = Backoff(minimum: PartitionGrowth.settleTime, maximum: .seconds(60))
            } catch {
                logger.debug("Could not check the partitions of the task topic", metadata: ["error": "\(error)"])
                rebalances.continuation.yield()
            }
        }
    }

    /// Returns whether the group has ignored new partitions for several seconds.
    ///
    /// Only the group's leader can cause a rebalance for new partitions. If it crashes before it has seen them and
    /// returns as a static member, no rebalance follows (KAFKA-13435).
    private func hasUnassignedPartitions(_ admin: Admin) async throws -> Bool {
        let topic = configuration.pool.topic
        let timeout = PartitionGrowth.timeout
        for check in 0..<2 {
            // The delay gives a normal rebalance time to assign the partitions.
            if check > 0 { try await Task.sleep(for: timeout) }
            let assigned = try await admin.describeGroup(configuration.pool.groupID, timeout: timeout).assignedCount
            let count = try await admin.describe([topic], timeout: timeout)[topic]?.partitionCount ?? 0
            guard assigned > 0, assigned < count else { return false }
        }
        return true
    }

    private func grow(_ admin: Admin) async throws(KafkaError) {
        let topic = configuration.pool.topic
        let timeout = PartitionGrowth.timeout
        let workers = try await admin.describeGroup(configuration.pool.groupID, timeout: timeout).members.count
        guard let count = try await admin.describe([topic], timeout: timeout)[topic]?.partitionCount else { return }
        let needed = PartitionGrowth.neededCount(partitions: count, workers: workers)
        guard needed > count else { return }
        var metadata: Logger.Metadata = ["workers": "\(workers)", "partitions": "\(count)", "needed": "\(needed)"]
        do throws(KafkaError) {
            try await admin.addPartitions(to: topic, total: needed, timeout: timeout)
            logger.info("Added partitions to the task topic", metadata: metadata)
        } catch {
            if [.retriable, .timedOut].contains(error.kind) { throw error }
            let name = configuration.kafka.names.kafkaName(of: topic)
            metadata["error"] = "\(error)"
            metadata["next"] = "\(PartitionGrowth.nextStep(topic: name, count: needed))"
            // An uneven share costs little, but a worker without a partition does nothing.
            logger.log(
                level: workers > count ? .warning : .info, "Cannot add partitions to the task topic", metadata: metadata
            )
        }
    }
}
