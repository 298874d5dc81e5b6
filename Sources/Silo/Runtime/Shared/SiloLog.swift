import Logging
import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
import Synchronization

/// A transactional producer; see `Kafka.TransactionalProducer` for the meaning of the errors.
package protocol TransactionSink: Sendable {
    /// Fences every earlier producer with the same transactional id.
    func initialize(timeout: Duration) async throws(KafkaError)
    /// Announces whether a batch is being prepared, so that a transaction can wait briefly for it. It must be called on
    /// the silo's executor.
    func announce(isBusy: Bool)
    func commit(_ batch: TransactionBatch) async throws(KafkaError)
    /// Returns the current number of partitions of a topic that the producer can write to, if it is known.
    func refreshPartitionCount(of topic: String) async -> Int32?
    func close() async
}

extension TransactionSink {
    package func refreshPartitionCount(of topic: String) async -> Int32? { nil }
    package func announce(isBusy: Bool) {}
}

extension TransactionalProducer: TransactionSink {
    package func commit(_ batch: TransactionBatch) async throws(KafkaError) { try await commit(batch.records) }
}

/// A bounded stream of records and end-of-partition markers. See `Kafka.RecordStream`.
package protocol RecordSource: Sendable {
    func next(maximumRecords: Int) async throws(KafkaError) -> [RecordStreamEvent]
    func close() async
}

extension RecordStream: RecordSource {}

/// The Kafka operations that a silo needs.
///
/// ``KafkaSiloLog`` is the production implementation. The simulation uses a model, and tests use an in-memory log that
/// injects aborts, fencing and data loss.
package protocol SiloLog: Sendable {
    /// Creates the topics that do not exist.
    func create(_ topics: [TopicSpecification]) async throws(KafkaError)
    func partitionCounts(of topics: [String]) async throws(KafkaError) -> [String: Int32]
    func replication() async throws(KafkaError) -> Replication
    /// Returns the named topic settings, omitting any that the broker does not know.
    func configuration(of topic: String, _ names: Set<String>) async throws(KafkaError) -> [String: String]
    /// Creates a producer. It fences no other producer until it is initialized.
    func makeProducer(_ transactionalID: String) throws(KafkaError) -> any TransactionSink
    /// Reads the heartbeats of all silos from the beginning, including uncommitted records.
    ///
    /// An aborted heartbeat still shows that its silo is alive, and the open transaction of a hanging silo must not
    /// hide other heartbeats.
    func openHeartbeats() async throws(KafkaError) -> any RecordSource
    /// Commits input offsets to the silos' consumer group.
    func commitOffsets(_ offsets: [TopicPartition: Int64]) async throws(KafkaError)
    /// Reads a changelog from an offset, or from its beginning if the offset is 0.
    func openChangelog(of partition: Int32, at offset: Int64) async throws(KafkaError) -> any RecordSource
    /// Reads input topics from the given offsets.
    func openInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource
    /// Reads input topics from the given offsets, although ``openInputs(at:)`` is reading the same partitions.
    func openBacklogInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource
    /// Returns the first offset and the end offset of a partition.
    func watermarks(of place: TopicPartition) async throws(KafkaError) -> (low: Int64, high: Int64)
    func close() async
}

/// The Kafka implementation of ``SiloLog``. All partitions of a silo share its clients.
struct KafkaSiloLog: SiloLog {
    private let configuration: SiloConfiguration
    private let logger: Logger
    private let admin: Admin
    private let inputs: PartitionConsumer
    private let backlogInputs = LazyConsumer()
    private let changelogs: PartitionConsumer
    private let heartbeats: PartitionConsumer
    private let groupOffsets: GroupOffsetWriter

    init(_ configuration: SiloConfiguration, logger: Logger) throws {
        self.configuration = configuration
        self.logger = logger
        admin = try Admin(configuration.kafka, logger: logger)
        inputs = try PartitionConsumer(configuration.kafka, isolation: .readCommitted, logger: logger)
        changelogs = try PartitionConsumer(configuration.kafka, isolation: .readCommitted, logger: logger)
        // This consumer reads a single partition, which is opened once.
        heartbeats = try PartitionConsumer(
            configuration.kafka, isolation: .readUncommitted, wait: .seconds(5), logger: logger)
        groupOffsets = try GroupOffsetWriter(configuration.kafka, groupID: configuration.groupID, logger: logger)
    }

    func create(_ topics: [TopicSpecification]) async throws(KafkaError) {
        try await admin.create(topics, timeout: .seconds(30))
    }

    func partitionCounts(of topics: [String]) async throws(KafkaError) -> [String: Int32] {
        try await admin.partitionCounts(of: topics, timeout: .seconds(30))
    }

    func describe(_ topics: [String]) async throws(KafkaError) -> [String: TopicDescription] {
        try await admin.describe(topics, timeout: .seconds(10))
    }

    func replication() async throws(KafkaError) -> Replication {
        try await admin.replication(timeout: .seconds(30))
    }

    func configuration(of topic: String, _ names: Set<String>) async throws(KafkaError) -> [String: String] {
        try await admin.configuration(of: topic, names, timeout: .seconds(30))
    }

    func makeProducer(_ transactionalID: String) throws(KafkaError) -> any TransactionSink {
        try TransactionalProducer(
            configuration.kafka, transactionalID: transactionalID,
            transactionTimeout: configuration.transactionTimeout, logger: logger)
    }

    func openHeartbeats() async throws(KafkaError) -> any RecordSource {
        try await heartbeats.open([TopicPartition(topic: Topics.silos, partition: 0): .beginning])
    }

    func commitOffsets(_ offsets: [TopicPartition: Int64]) async throws(KafkaError) {
        try await groupOffsets.commit(offsets, timeout: .seconds(3))
    }

    func openChangelog(of partition: Int32, at offset: Int64) async throws(KafkaError) -> any RecordSource {
        try await changelogs.open([
            TopicPartition(topic: Topics.state, partition: partition): offset == 0 ? .beginning : .offset(offset)
        ])
    }

    func openInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
        try await inputs.open(offsets.mapValues { .offset($0) })
    }

    func openBacklogInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
        try await backlogInputs.consumer(configuration.kafka, logger: logger).open(offsets.mapValues { .offset($0) })
    }

    func watermarks(of place: TopicPartition) async throws(KafkaError) -> (low: Int64, high: Int64) {
        try await admin.watermarks(of: place, timeout: .seconds(10))
    }

    func close() async {
        await groupOffsets.close()
        await heartbeats.close()
        await inputs.close()
        await backlogInputs.close()
        await changelogs.close()
        await admin.close()
    }
}

/// A consumer that is created when it is first needed, because most silos never need its threads and connections.
private final class LazyConsumer: Sendable {
    private let created = Mutex<PartitionConsumer?>(nil)

    func consumer(_ configuration: KafkaConfiguration, logger: Logger) throws(KafkaError) -> PartitionConsumer {
        try created.withLock { created throws(KafkaError) in
            if let created { return created }
            let consumer = try PartitionConsumer(configuration, isolation: .readCommitted, logger: logger)
            created = consumer
            return consumer
        }
    }

    func close() async { await created.withLock { $0 }?.close() }
}
