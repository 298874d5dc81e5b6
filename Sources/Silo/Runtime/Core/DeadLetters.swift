import OrchestraAvro
package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
package import OrchestraRecords

/// The dead letters of a batch.
///
/// Each dead letter contains the record's origin, the error, the number of attempts and the start of the payload. The
/// headers repeat the metadata for consumers that do not have the schema.
package struct DeadLetters: Sendable {
    /// The header that marks the dead letter of an input that a built-in grain has failed to handle.
    package static let builtInHeader = "orchestra.built-in"

    package private(set) var records: [ProducerRecord] = []
    package private(set) var reasons: [(code: String, reason: String)] = []
    private let origin: BatchOrigin
    private let now: Timestamp

    package init(origin: BatchOrigin, now: Timestamp) {
        self.origin = origin
        self.now = now
    }

    /// Adds a dead letter for a record that cannot be processed.
    package mutating func add(
        _ record: ConsumedRecord, grain: GrainID?, code: String, reason: String, attempts: Int
    ) throws {
        let limit = origin.limits.deadLetterPayload
        let letter = DeadLetter(
            topic: record.topicPartition.topic, partition: record.topicPartition.partition, offset: record.offset,
            code: code, reason: DeadLetters.shortened(reason), attempts: Int32(clamping: attempts), node: origin.nodeID,
            at: now, payload: record.value?.prefix(limit),
            payloadSize: Int32(clamping: record.value?.count ?? 0))
        // Truncate the key, because an invalid key can be as large as a whole record.
        try append(letter, key: record.key?.prefix(GrainID.maximumKeyLength), grain: grain)
    }

    /// Adds a dead letter for a reminder whose handler failed.
    package mutating func add(_ timer: GrainTimer, of grain: GrainID, _ error: OrchestraError, attempts: Int) throws {
        let letter = DeadLetter(
            topic: Topics.state, partition: origin.partition, offset: -1, code: error.code.rawValue,
            reason: DeadLetters.shortened("reminder \"\(timer.name)\" of \(grain): \(error)"),
            attempts: Int32(clamping: attempts), node: origin.nodeID, at: now)
        try append(letter, key: Bytes(grain.key.utf8), grain: grain)
    }

    /// Returns a copy of a misrouted record, addressed to the partition that its key belongs to.
    package static func republished(_ record: ConsumedRecord, to partition: Int32) -> ProducerRecord {
        let from = "\(record.topicPartition)@\(record.offset)"
        return ProducerRecord(
            topic: record.topicPartition.topic, partition: partition, key: record.key, value: record.value,
            headers: record.headers + [RecordHeader(name: "orchestra.republished-from", value: Bytes(from.utf8))])
    }

    private mutating func append(_ letter: DeadLetter, key: Bytes?, grain: GrainID?) throws {
        var headers = [
            DeadLetters.header("orchestra.topic", letter.topic),
            DeadLetters.header("orchestra.partition", "\(letter.partition)"),
            DeadLetters.header("orchestra.offset", "\(letter.offset)"),
            DeadLetters.header("orchestra.code", letter.code),
            DeadLetters.header("orchestra.reason", letter.reason),
            DeadLetters.header("orchestra.attempts", "\(letter.attempts)"),
            DeadLetters.header("orchestra.node", letter.node),
        ]
        if let grain { headers.append(DeadLetters.header("orchestra.grain", grain.description)) }
        if let grain, origin.builtInTypes.contains(grain.type) {
            headers.append(DeadLetters.header(DeadLetters.builtInHeader, "true"))
        }
        records.append(
            ProducerRecord(
                topic: Topics.deadLetters, partition: origin.partition, key: key,
                value: try origin.codec.encode(letter), headers: headers))
        reasons.append((letter.code, "\(letter.topic)[\(letter.partition)]@\(letter.offset): \(letter.reason)"))
    }

    private static func header(_ name: String, _ value: String) -> RecordHeader {
        RecordHeader(name: name, value: Bytes(value.utf8))
    }

    /// Truncates an error message, because a handler can throw an error of any length.
    private static func shortened(_ reason: String) -> String { reason.truncated(toBytes: 2_000) }
}
