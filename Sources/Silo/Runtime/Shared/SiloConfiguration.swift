package import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka

/// The settings with which a silo starts.
package struct SiloConfiguration: Sendable {
    /// The node's name, which appears in claims and dead letters.
    package var nodeID: String
    /// Distinguishes a restarted node from its predecessor. It increases with each start.
    package var generation: Int64
    /// The generations whose processes are known to have exited. The silo does not wait for their leases. The default
    /// is none.
    package var endedGenerations: [Int64] = []
    package var kafka: KafkaConfiguration
    /// The number of partitions of every topic. The default is 16.
    package var partitionCount: Int32 = 16
    /// The replication factor of the topics that the silo creates, or -1 for the broker's default. The default is 1.
    package var replicationFactor: Int16 = 1
    /// The name of the silos' consumer group and the prefix of their transactional ids. Clusters that share a broker
    /// need different values. The default is `orchestra.silo`.
    package var groupID = "orchestra.silo"
    /// The time after which the broker aborts the open transaction of a failed silo. The default is 10 seconds.
    package var transactionTimeout = Duration.seconds(10)
    /// The maximum number of partitions that restore concurrently. The default is 4.
    package var concurrentRestores = 4
    /// The total rate limit for restores in bytes per second, or 0 for no limit. The default is 128 MiB.
    package var restoreRate = 128 << 20
    /// The number of other silos that follow each partition's changelog to speed up a takeover. The default is 1.
    package var standbys = 1
    /// The fraction by which a silo may exceed its fair share of partitions. The default is 0.25.
    package var placementSlack = 0.25
    /// Whether a partition skips input records that were deleted before it read them. By default, it fails to start.
    package var acceptsInputGaps = false
    /// The interval between heartbeats. More than half of ``ServingLease/duration`` delays queries. The default is 1
    /// second.
    package var heartbeatInterval = Duration.seconds(1)
    /// The time that a stopping silo waits for other silos to take over its partitions. The default is 6 seconds.
    package var handoffTimeout = Duration.seconds(6)
    package var limits = GrainLimits()
    /// The silo's local stores. Without them, which is the default, all state stays in memory.
    package var stores: LocalStores?
    /// The time within which deleted data must leave the topics, or `nil` if the operator has not set one.
    package var purgeTime: Duration?
    /// The newest data version that any silo of the cluster has used, as far as this silo knows.
    var newestDataVersion = CompatibilityVersion.current
    /// The identity of work that a record from another Kafka producer starts. The default is the user `kafka` without
    /// groups.
    package var serviceIdentity = Caller.service("kafka")
    /// The blob store that in-memory grains reach through their client. The default is none.
    package var blobStore: (any BlobStore)?
    package var clocks = Clocks.system
    /// The precision with which deadlines, reminders and the lease are checked. Changes in heartbeats and placement can
    /// take five ticks. The default is 20 milliseconds.
    package var tick = Duration.milliseconds(20)
    /// The maximum time that a transaction waits for partitions whose turns are running. The default is 5 milliseconds.
    package var commitLinger = Duration.milliseconds(5)
    /// Returns a number from 0 to 1 that adds jitter to the retries of calls. The default is random.
    package var random: @Sendable () -> Double = { .random(in: 0...1) }
    /// The executor of the silo's components. See ``SiloActor``. The default is a dedicated queue.
    package var executor: any SerialExecutor = QueueExecutor()
    /// The executor for turns and all other tasks. By default, Swift chooses it.
    package var taskExecutor: (any TaskExecutor)?

    /// The id under which the silo commits. Any producer that initializes this id fences the silo.
    package var transactionalID: String { "\(groupID).\(nodeID)" }

    package init(nodeID: String, generation: Int64, kafka: KafkaConfiguration) {
        self.nodeID = nodeID
        self.generation = generation
        self.kafka = kafka
    }
}
