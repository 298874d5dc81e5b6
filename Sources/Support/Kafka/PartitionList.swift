internal import OrchestraCRdKafka
internal import OrchestraCore

/// Creates temporary librdkafka partition lists. Each list is destroyed when `body` returns.
enum PartitionList {
    typealias Native = UnsafeMutablePointer<rd_kafka_topic_partition_list_t>

    static func with<Outcome>(
        _ offsets: [TopicPartition: Int64], names: ClusterNames, body: (Native) -> Outcome
    ) -> Outcome {
        let list: Native = rd_kafka_topic_partition_list_new(Int32(clamping: offsets.count))
        defer { rd_kafka_topic_partition_list_destroy(list) }
        for (partition, offset) in offsets {
            let topic = names.kafkaName(of: partition.topic)
            rd_kafka_topic_partition_list_add(list, topic, partition.partition).pointee.offset = offset
        }
        return body(list)
    }

    static func with<Outcome>(
        _ partitions: [TopicPartition], names: ClusterNames, body: (Native) -> Outcome
    ) -> Outcome {
        let list: Native = rd_kafka_topic_partition_list_new(Int32(clamping: partitions.count))
        defer { rd_kafka_topic_partition_list_destroy(list) }
        for partition in partitions {
            rd_kafka_topic_partition_list_add(list, names.kafkaName(of: partition.topic), partition.partition)
        }
        return body(list)
    }

    static func elements(
        of list: UnsafePointer<rd_kafka_topic_partition_list_t>
    ) -> UnsafeBufferPointer<rd_kafka_topic_partition_t> {
        UnsafeBufferPointer(start: list.pointee.elems, count: Int(list.pointee.cnt))
    }
}

extension TopicPartition {
    init(_ native: rd_kafka_topic_partition_t, _ names: ClusterNames) {
        let name = String(cString: native.topic)
        self.init(topic: names.topic(ofKafkaName: name) ?? name, partition: native.partition)
    }
}
