internal import Foundation
internal import OrchestraCRdKafka
internal import OrchestraCore

/// The identity and size of a topic.
package struct TopicDescription: Sendable, Hashable {
    /// The id that Kafka assigned when it created the topic. A recreated topic has a different id.
    ///
    /// It is `nil` with brokers older than Kafka 2.8 and with librdkafka older than 2.3.
    package var id: String?
    package var partitionCount: Int32

    package init(id: String?, partitionCount: Int32) {
        self.id = id
        self.partitionCount = partitionCount
    }
}

extension Admin {
    /// One end of a partition.
    package enum Boundary: Sendable {
        /// The offset of the oldest record.
        case start
        /// The offset after the newest record, committed or not.
        case end
    }

    /// Describes topics without creating them.
    ///
    /// - Returns: The descriptions by topic. Topics that do not exist are absent.
    /// - Throws: ``KafkaError`` with `timedOut`, `retriable`, `fatal` or `closed`.
    package func describe(
        _ topics: [String], timeout: Duration
    ) async throws(KafkaError) -> [String: TopicDescription] {
        guard orchestra_has_topic_ids() != 0 else {
            return try await partitionCounts(of: topics, timeout: timeout)
                .mapValues { TopicDescription(id: nil, partitionCount: $0) }
        }
        let deadline = ContinuousClock.now + timeout
        return try await client.run { [client] handle throws(KafkaError) in
            let names = Set(topics).map { strdup(client.names.kafkaName(of: $0)) }
            defer { for name in names { free(name) } }
            return try sendAdminRequest(
                RD_KAFKA_ADMIN_OP_ANY, context: "describe topics", of: client, handle: handle, deadline: deadline
            ) {
                options, _, queue in
                orchestra_describe_topics(handle, names, names.count, options, queue)
            } read: { event throws(KafkaError) in
                try Admin.descriptions(in: event, count: names.count, client)
            }
        }
    }

    private static func descriptions(
        in event: OpaquePointer, count: Int, _ client: ClientHandle
    ) throws(KafkaError) -> [String: TopicDescription] {
        var descriptions: [String: TopicDescription] = [:]
        for index in 0..<count {
            let topic = orchestra_described_topic(event, index)
            guard let name = topic.name.map({ String(cString: $0) }) else {
                throw KafkaError(RD_KAFKA_RESP_ERR__BAD_MSG, "describe topics", on: client)
            }
            if KafkaError.kind(of: topic.error) == .unknownTopic { continue }
            guard topic.error == RD_KAFKA_RESP_ERR_NO_ERROR else {
                throw KafkaError(topic.error, "describe the topic \(name)", on: client)
            }
            let hasID = topic.id_high != 0 || topic.id_low != 0
            descriptions[client.names.topic(ofKafkaName: name) ?? name] = TopicDescription(
                id: hasID ? String(format: "%016llx%016llx", topic.id_high, topic.id_low) : nil,
                partitionCount: Int32(clamping: topic.partition_count))
        }
        return descriptions
    }

    /// Returns the start or end offsets of partitions, with one request per broker.
    ///
    /// - Returns: The offsets by partition. Partitions whose leader reports an error are absent.
    /// - Throws: ``KafkaError`` with `unknownTopic`, `timedOut`, `retriable`, `fatal` or `closed`.
    package func offsets(
        at boundary: Boundary, of partitions: [TopicPartition], timeout: Duration
    ) async throws(KafkaError) -> [TopicPartition: Int64] {
        guard !partitions.isEmpty else { return [:] }
        let deadline = ContinuousClock.now + timeout
        // ListOffsets uses these two values as special timestamps.
        let timestamp = Int64(boundary == .start ? RD_KAFKA_OFFSET_BEGINNING : RD_KAFKA_OFFSET_END)
        let query = Dictionary(partitions.map { ($0, timestamp) }) { first, _ in first }
        return try await client.run { [client] handle in
            PartitionList.with(query, names: client.names) { list -> Result<[TopicPartition: Int64], KafkaError> in
                let code = rd_kafka_offsets_for_times(handle, list, Admin.milliseconds(until: deadline))
                guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
                    return .failure(KafkaError(code, "list offsets", on: client))
                }
                let known = PartitionList.elements(of: list)
                    .filter { $0.err == RD_KAFKA_RESP_ERR_NO_ERROR && $0.offset >= 0 }
                    .map { (TopicPartition($0, client.names), $0.offset) }
                return .success(Dictionary(known) { first, _ in first })
            }
        }
    }
}
