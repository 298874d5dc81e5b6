import Foundation
import OrchestraCRdKafka
import OrchestraCore
import OrchestraKafka
import Synchronization
import Testing

/// librdkafka's in-process mock cluster, for testing producers, consumers, groups and injected errors.
///
/// Its transactions neither fence producers nor hide records, so tests of those features use a real broker.
final class MockCluster: @unchecked Sendable {
    // The mock cluster is thread-safe, and the handles are destroyed only in `deinit`.
    private let client: OpaquePointer
    private let cluster: OpaquePointer
    let bootstrapServers: String

    init(brokers: Int32 = 1) throws {
        var text = [CChar](repeating: 0, count: 512)
        client = try #require(rd_kafka_new(RD_KAFKA_PRODUCER, nil, &text, text.count))
        cluster = try #require(rd_kafka_mock_cluster_new(client, brokers))
        bootstrapServers = String(cString: rd_kafka_mock_cluster_bootstraps(cluster))
    }

    deinit {
        rd_kafka_mock_cluster_destroy(cluster)
        rd_kafka_destroy(client)
    }

    func configuration(_ clientID: String = "test", properties: [String: String] = [:]) -> KafkaConfiguration {
        KafkaConfiguration(bootstrapServers: bootstrapServers, clientID: clientID, properties: properties)
    }

    /// Creates a topic. librdkafka 2.0.2 ignores `replicationFactor` and places a replica on every broker.
    func createTopic(_ name: String, partitions: Int32, replicationFactor: Int32 = 1) {
        rd_kafka_mock_topic_create(cluster, name, partitions, replicationFactor)
    }

    /// Fails the next `count` requests of one type with an error code.
    func failNext(_ count: Int, requests: Request, with code: rd_kafka_resp_err_t) {
        orchestra_mock_fail_requests(cluster, requests.rawValue, count, code)
    }

    /// Starts or stops a broker.
    func setBrokerIsUp(_ isUp: Bool, _ broker: Int32 = 1) {
        if isUp { rd_kafka_mock_broker_set_up(cluster, broker) } else { rd_kafka_mock_broker_set_down(cluster, broker) }
    }

    func setCoordinator(ofGroup group: String, broker: Int32) {
        rd_kafka_mock_coordinator_set(cluster, "group", group, broker)
    }

    func setRoundTripTime(milliseconds: Int32) {
        rd_kafka_mock_broker_set_rtt(cluster, 1, milliseconds)
    }

    /// The Kafka API keys of the requests that tests make fail.
    enum Request: Int16 {
        case produce = 0
        case findCoordinator = 10
        case initProducerId = 22
        case addPartitionsToTxn = 24
        case endTxn = 26
    }
}

extension RecordStream {
    /// Reads until at least `count` records have arrived.
    func records(_ count: Int, batch: Int = 1000) async throws -> [ConsumedRecord] {
        var records: [ConsumedRecord] = []
        while records.count < count {
            for case .record(let record) in try await next(maximumRecords: batch) { records.append(record) }
        }
        return records
    }
}

extension ProducerRecord {
    static func text(_ value: String, to topic: String, _ partition: Int32 = 0) -> ProducerRecord {
        ProducerRecord(topic: topic, partition: partition, key: nil, value: Bytes(value.utf8))
    }
}

extension ConsumedRecord {
    var text: String? { value.map { String(decoding: $0, as: UTF8.self) } }
}

#if os(Linux)
    /// Returns the resident memory of this process, in MB.
    func residentMegabytes() throws -> Int {
        let pages = try String(contentsOfFile: "/proc/self/statm", encoding: .utf8).split(separator: " ")
        return (Int(pages[1]) ?? 0) * 4096 / 1_000_000
    }
#endif
