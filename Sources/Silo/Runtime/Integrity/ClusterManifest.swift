import OrchestraAvro
package import OrchestraAvroRegistry
package import OrchestraCore
import OrchestraGrains

/// A cluster's record of its own topics and schemas.
///
/// Kafka does not notify clients when a topic is recreated or truncated, and a schema registry does not notify them
/// when an id refers to a different schema. Silos therefore record what they rely on in the compacted topic
/// `orchestra.manifest`, and ``damage(in:inputs:)`` compares that record with the current state. Each entry is one
/// Kafka record. Values are JSON, so that the manifest can be read without the registry.
///
/// A silo writes the manifest after it has created the topics and before it serves. A crash during the first start
/// therefore leaves entries that are either correct or absent, and the next start adds the absent ones.
package struct ClusterManifest: Sendable, Equatable {
    /// How the cluster's data is divided.
    package struct Layout: Sendable, Equatable, Codable {
        /// The partition count that keys are hashed with. It never changes.
        package var partitionCount: Int32
        /// The topics that the grains of the most recently started silo consume.
        package var inputs: [String]
    }

    /// The changelog, or a topic that grains consume. Offsets are indexed by partition.
    package struct Topic: Sendable, Equatable, Codable {
        /// Kafka's topic id, if the broker and the client library provide it.
        package var id: String?
        /// End offsets that the topic has reached. They never decrease unless records are lost.
        package var ends: [Int64] = []
        /// Whether an end offset was seen to decrease. It is recorded because new records would hide the loss.
        package var wasTruncated = false
        /// The time at which an operator last accepted a loss in this topic, in milliseconds since the epoch, or 0.
        package var acceptedAt: Int64 = 0
        /// For the changelog: the start offsets that were accepted.
        package var starts: [Int64] = []
        /// For an input: the highest offsets at which partitions resume if their progress predates ``acceptedAt``.
        package var resumeOffsets: [Int64] = []
        /// For an input: the start offsets of partitions that have no progress because the changelog was lost.
        package var initialOffsets: [Int64] = []
    }

    package var layout: Layout?
    /// Whether the restore of a backup has begun and has not completed.
    package var isRestoring = false
    package var topics: [String: Topic] = [:]
    /// Every schema that silos have written records with, by id.
    package var schemas: [Int32: RegisteredSchema] = [:]
    /// The reason that each stopped partition has stopped. The next silo that serves the partition removes the entry.
    package var stoppedPartitions: [Int32: String] = [:]

    package init() {}

    /// A value that changes whenever an operator accepts a loss.
    var revision: Int64 { topics.values.reduce(0) { $0 &+ $1.acceptedAt } }

    // MARK: Records

    /// The key of the record that exists while a backup is being restored.
    package static let restoreKey = "restore"

    /// Applies one record of the manifest topic. Keys that this version does not know are ignored.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the value cannot be decoded.
    package mutating func apply(key: String, value: Bytes?) throws(OrchestraError) {
        func decoded<Value: Decodable>() throws(OrchestraError) -> Value? {
            guard let value else { return nil }
            return try MessageCoding.decode(Value.self, from: value)
        }
        let kind = key.prefix { $0 != "/" }
        let name = String(key.dropFirst(kind.count + 1))
        switch (kind, Int32(name)) {
        case (ClusterManifest.restoreKey[...], _): isRestoring = value != nil
        case ("layout", _): layout = try decoded()
        case ("topic", _):
            let topic: Topic? = try decoded()
            // A silo that was paused may write an entry that an operator has replaced in the meantime.
            if topic?.acceptedAt ?? .max >= topics[name]?.acceptedAt ?? 0 { topics[name] = topic }
        case ("schema", let id?): schemas[id] = try decoded()
        case ("stopped", let partition?): stoppedPartitions[partition] = try decoded()
        default: break
        }
    }

    /// Returns the records that turn `old` into this manifest. A `nil` value is a tombstone.
    package func changes(from old: ClusterManifest) throws(OrchestraError) -> [(key: String, value: Bytes?)] {
        var records: [(key: String, value: Bytes?)] = []
        func add<Value: Encodable & Equatable>(_ key: String, old: Value?, new: Value?) throws(OrchestraError) {
            guard old != new else { return }
            guard let new else { return records.append((key, nil)) }
            records.append((key, try MessageCoding.encode(new)))
        }
        // Write the changelog's entry last, so that a loss counts as accepted only once the inputs are prepared for it.
        for name in Set(topics.keys).union(old.topics.keys).subtracting([Topics.state]).sorted() + [Topics.state] {
            try add("topic/\(name)", old: old.topics[name], new: topics[name])
        }
        for id in Set(schemas.keys).union(old.schemas.keys).sorted() {
            try add("schema/\(id)", old: old.schemas[id], new: schemas[id])
        }
        for partition in Set(stoppedPartitions.keys).union(old.stoppedPartitions.keys).sorted() {
            try add("stopped/\(partition)", old: old.stoppedPartitions[partition], new: stoppedPartitions[partition])
        }
        try add("layout", old: old.layout, new: layout)
        return records
    }
}

extension [Int64] {
    /// The offset of a partition, or 0 if none is recorded.
    subscript(partition partition: Int32) -> Int64 { indices.contains(Int(partition)) ? self[Int(partition)] : 0 }
}
