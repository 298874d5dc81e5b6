import OrchestraCore
package import OrchestraKafka
package import OrchestraSilo

/// An implementation of a silo's Kafka interface that is backed by a ``MemoryLog``.
package struct MemorySiloLog: SiloLog {
    private let log: MemoryLog
    private let partitionCount: Int32
    /// The configuration of the changelog topic.
    private let settings: [String: String]

    package init(log: MemoryLog, partitionCount: Int32, settings: [String: String] = [:]) {
        self.log = log
        self.partitionCount = partitionCount
        self.settings = settings
    }

    package func create(_ topics: [TopicSpecification]) async throws(KafkaError) {}

    package func partitionCounts(of topics: [String]) async throws(KafkaError) -> [String: Int32] {
        Dictionary(uniqueKeysWithValues: topics.map { ($0, $0 == Topics.silos ? 1 : partitionCount) })
    }

    package func replication() async throws(KafkaError) -> Replication {
        Replication(brokers: 1, replicationFactors: [:])
    }

    package func configuration(of topic: String, _ names: Set<String>) async throws(KafkaError) -> [String: String] {
        settings.filter { names.contains($0.key) }
    }

    package func makeProducer(_ transactionalID: String) throws(KafkaError) -> any TransactionSink {
        log.makeProducer(transactionalID)
    }

    package func openHeartbeats() async throws(KafkaError) -> any RecordSource {
        log.reader(of: TopicPartition(topic: Topics.silos, partition: 0))
    }

    package func commitOffsets(_ offsets: [TopicPartition: Int64]) async throws(KafkaError) {}

    package func openChangelog(of partition: Int32, at offset: Int64) async throws(KafkaError) -> any RecordSource {
        let place = TopicPartition(topic: Topics.state, partition: partition)
        return offset == 0 ? log.reader(of: place) : log.reader(at: [place: offset])
    }

    package func openInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
        log.reader(at: offsets)
    }

    package func openBacklogInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
        log.reader(at: offsets)
    }

    package func watermarks(of place: TopicPartition) async throws(KafkaError) -> (low: Int64, high: Int64) {
        await log.watermarks(of: place)
    }

    package func close() async {}
}
