package import OrchestraCore

/// A Kafka topic that other systems own, with plain JSON or bytes as its values.
///
/// Unlike a stream, an external topic needs no schema registry and can have any number of partitions and any keys. List
/// a `TopicRoute` in your application's `topics` to consume the topic or to publish to it.
///
/// ```swift
/// let tickets = ExternalTopic<Ticket>(json: "helpdesk.tickets")
/// ```
public struct ExternalTopic<Value: Sendable>: Sendable {
    /// The topic's name in Kafka.
    public let name: String
    package let decode: @Sendable (Bytes) throws -> Value
    package let encode: @Sendable (Value) throws -> Bytes

    /// Describes a topic whose values are UTF-8 JSON. Members that `Value` does not have are ignored.
    ///
    /// - Parameter name: The topic's name in Kafka.
    public init(json name: String) where Value: Codable {
        self.name = name
        decode = { try MessageCoding.decode(Value.self, from: $0) }
        encode = { try CanonicalJSON.encode($0) }
    }

    /// Describes a topic whose values are not interpreted.
    ///
    /// - Parameter name: The topic's name in Kafka.
    public init(bytes name: String) where Value == [UInt8] {
        self.name = name
        decode = { Array($0) }
        encode = { Bytes($0) }
    }
}

extension Turn {
    /// The maximum size of a record for an external topic, in bytes. It is below Kafka's default limit.
    private static let maximumExternalRecordSize = 900 << 10

    /// Publishes a value to an external topic in the turn's transaction.
    ///
    /// Consumers with `isolation.level=read_committed` receive the record exactly once.
    ///
    /// - Parameters:
    ///   - value: The record's value.
    ///   - topic: The topic. The application must list `.publish(to:)` for it in its `topics`.
    ///   - key: The record's key, which selects the partition. It does not get the tenant's prefix.
    /// - Throws: `OrchestraError` with `badConfiguration` if the application does not list the topic, or with
    ///   `tooLarge` if the record exceeds 900 KiB.
    public mutating func publish<Value>(_ value: Value, to topic: ExternalTopic<Value>, key: String) throws {
        try publish(topic.encode(value), toExternalTopic: topic.name, key: key)
    }

    package mutating func publish(_ value: Bytes, toExternalTopic topic: String, key: String) throws {
        guard environment.limits.externalTopics?.contains(topic) ?? true else {
            throw OrchestraError(
                .badConfiguration, "The application does not declare that it publishes to the topic \(topic).",
                nextStep: "Add .publish(to:) for this topic to the application's topics.")
        }
        let record = OutgoingRecord(topic: topic, key: key, value: value)
        guard record.size <= Turn.maximumExternalRecordSize else {
            throw OrchestraError(
                .tooLarge,
                "A record for \(topic) has \(record.size) bytes, and the limit is \(Turn.maximumExternalRecordSize).",
                nextStep: "Store the data elsewhere and send a reference to it.")
        }
        try append(record)
    }
}
