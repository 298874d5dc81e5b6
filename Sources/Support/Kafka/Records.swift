package import OrchestraCore

/// A partition of a topic. Values are ordered by topic and then by partition.
package struct TopicPartition: Hashable, Sendable, Comparable, CustomStringConvertible {
    package var topic: String
    package var partition: Int32

    package init(topic: String, partition: Int32) {
        self.topic = topic
        self.partition = partition
    }

    package var description: String { "\(topic)[\(partition)]" }

    package static func < (left: TopicPartition, right: TopicPartition) -> Bool {
        (left.topic, left.partition) < (right.topic, right.partition)
    }
}

/// A record header. Names do not have to be unique, and headers keep their order.
package struct RecordHeader: Hashable, Sendable {
    package var name: String
    package var value: Bytes?

    package init(name: String, value: Bytes?) {
        self.name = name
        self.value = value
    }
}

/// A record that was read from Kafka.
package struct ConsumedRecord: Sendable, Hashable {
    package var topicPartition: TopicPartition
    package var offset: Int64
    /// The time when the record was produced or appended, depending on the topic's configuration. It is 0 if the broker
    /// provides no timestamp.
    package var timestamp: Timestamp
    package var key: Bytes?
    /// The value, or `nil` for a tombstone, which deletes the key.
    package var value: Bytes?
    package var headers: [RecordHeader]

    package init(
        topicPartition: TopicPartition, offset: Int64, timestamp: Timestamp, key: Bytes?, value: Bytes?,
        headers: [RecordHeader] = []
    ) {
        self.topicPartition = topicPartition
        self.offset = offset
        self.timestamp = timestamp
        self.key = key
        self.value = value
        self.headers = headers
    }
}

/// A record to be written.
package struct ProducerRecord: Sendable, Hashable, CustomStringConvertible {
    package var topic: String
    /// The partition, which is always explicit because librdkafka's default partitioner differs from Kafka's. See
    /// `OrchestraCore.partition(forKey:count:)`.
    package var partition: Int32
    package var key: Bytes?
    /// The value, or `nil` to write a tombstone, which deletes the key in a compacted topic.
    package var value: Bytes?
    package var headers: [RecordHeader]

    package init(
        topic: String, partition: Int32, key: Bytes?, value: Bytes?, headers: [RecordHeader] = []
    ) {
        self.topic = topic
        self.partition = partition
        self.key = key
        self.value = value
        self.headers = headers
    }

    /// The record's size and destination, for use in error messages.
    package var description: String { "a record of \(value?.count ?? 0) bytes for \(topic)[\(partition)]" }
}
