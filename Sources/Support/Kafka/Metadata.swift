internal import OrchestraCRdKafka
internal import OrchestraCore

/// Blocking metadata requests. Call them only on the client's thread.
enum Metadata {
    /// Returns the number of partitions of a topic, or `nil` if the topic does not exist.
    ///
    /// - Throws: ``KafkaError`` with `timedOut`, `retriable` or `fatal`.
    static func partitionCount(
        of topic: String, _ handle: OpaquePointer, _ client: ClientHandle, timeoutMilliseconds: Int32
    ) throws(KafkaError) -> Int32? {
        guard let native = rd_kafka_topic_new(handle, client.names.kafkaName(of: topic), nil) else {
            throw KafkaError(rd_kafka_last_error(), "look up the topic \"\(topic)\"", on: client)
        }
        defer { rd_kafka_topic_destroy(native) }
        let counts = try counts(handle, client, only: native, timeoutMilliseconds: timeoutMilliseconds)
        return counts[topic]
    }

    /// Returns the partition counts of all topics, except those that belong to other Orchestra clusters.
    static func allPartitionCounts(
        _ handle: OpaquePointer, _ client: ClientHandle, timeoutMilliseconds: Int32
    ) throws(KafkaError) -> [String: Int32] {
        try counts(handle, client, only: nil, timeoutMilliseconds: timeoutMilliseconds)
    }

    /// Returns the number of brokers and the replication factor of each topic.
    static func replication(
        _ handle: OpaquePointer, _ client: ClientHandle, timeoutMilliseconds: Int32
    ) throws(KafkaError) -> Replication {
        try request(handle, client, only: nil, timeoutMilliseconds: timeoutMilliseconds) {
            response throws(KafkaError) in
            var replicationFactors: [String: Int] = [:]
            for topic in topics(of: response) where topic.partition_cnt > 0 {
                guard let name = client.names.topic(ofKafkaName: String(cString: topic.topic)) else { continue }
                let partitions = UnsafeBufferPointer(start: topic.partitions, count: Int(topic.partition_cnt))
                replicationFactors[name] = partitions.map { Int($0.replica_cnt) }.min()
            }
            return Replication(brokers: Int(response.broker_cnt), replicationFactors: replicationFactors)
        }
    }

    private static func counts(
        _ handle: OpaquePointer, _ client: ClientHandle, only topic: OpaquePointer?, timeoutMilliseconds: Int32
    ) throws(KafkaError) -> [String: Int32] {
        try request(handle, client, only: topic, timeoutMilliseconds: timeoutMilliseconds) {
            response throws(KafkaError) in
            var counts: [String: Int32] = [:]
            for topic in topics(of: response) {
                let kafkaName = String(cString: topic.topic)
                guard let name = client.names.topic(ofKafkaName: kafkaName) else { continue }
                switch KafkaError.kind(of: topic.err) {
                case _ where topic.err == RD_KAFKA_RESP_ERR_NO_ERROR || topic.partition_cnt > 0:
                    counts[name] = topic.partition_cnt
                case .unknownTopic: continue
                default: throw KafkaError(topic.err, "look up the topic \(kafkaName)", on: client)
                }
            }
            return counts
        }
    }

    private static func topics(of response: rd_kafka_metadata) -> UnsafeBufferPointer<rd_kafka_metadata_topic> {
        UnsafeBufferPointer(start: response.topics, count: Int(response.topic_cnt))
    }

    private static func request<Response>(
        _ handle: OpaquePointer, _ client: ClientHandle, only topic: OpaquePointer?, timeoutMilliseconds: Int32,
        read: (rd_kafka_metadata) throws(KafkaError) -> Response
    ) throws(KafkaError) -> Response {
        var response: UnsafePointer<rd_kafka_metadata>?
        let code = rd_kafka_metadata(handle, topic == nil ? 1 : 0, topic, &response, timeoutMilliseconds)
        guard code == RD_KAFKA_RESP_ERR_NO_ERROR, let response else {
            throw KafkaError(code, "fetch topic metadata", on: client)
        }
        defer { rd_kafka_metadata_destroy(response) }
        return try read(response.pointee)
    }
}
