import Foundation
import GRDB
import OrchestraCore
import OrchestraSQLite

/// A single change to the database. The committer writes a list of operations as one SQLite transaction.
enum WriteOperation: Sendable {
    case appendBatch(partitionID: Int64, RecordBatch)
    case ledger(partitionID: Int64, ProducerLedger.Changes)
    case createTopic(StoredTopic)
    case createPartitions([StoredPartition])
    /// Deletes the topic and marks its partitions for garbage collection.
    case deleteTopic(id: Int64, partitionIDs: [Int64])
    case setTopicConfig(topicID: Int64, [String: String])
    /// Sets the log start offset. The batches before it are deleted in the background.
    case setLogStart(partitionID: Int64, logStartOffset: Int64, nextOffset: Int64)
    case transaction(TransactionDirective)
    case group(GroupDirective)
}

struct StoredTopic: Sendable {
    var id: Int64
    var name: String
    var topicID: TopicID
    var configuration: [String: String]
    var partitions: [StoredPartition]
}

struct StoredPartition: Sendable {
    var id: Int64
    var topicID: Int64
    var number: Int32
    var logStartOffset: Int64 = 0
    var nextOffset: Int64 = 0
    /// The offset up to which the log has been compacted.
    var compactedOffset: Int64 = 0
}

extension WriteOperation {
    /// Applies the change. Call this method inside a transaction.
    func apply(to database: Database) throws {
        switch self {
        case .appendBatch(let partitionID, let batch): try Self.append(batch, partitionID: partitionID, in: database)
        case .ledger(let partitionID, let changes): try Self.apply(changes, partitionID: partitionID, in: database)
        case .createTopic(let topic): try Self.create(topic, database)
        case .createPartitions(let partitions): try Self.create(partitions, database)
        case .deleteTopic(let id, let partitionIDs):
            try Self.deleteTopic(id: id, partitionIDs: partitionIDs, in: database)
        case .setTopicConfig(let topicID, let values):
            try Self.setConfig(topicID: topicID, values: values, in: database)
        case .setLogStart(let partitionID, let logStartOffset, let nextOffset):
            try database.run(
                "UPDATE log_partition SET log_start_offset = ?, next_offset = ? WHERE id = ?",
                [logStartOffset, nextOffset, partitionID])
        case .transaction(let directive): try Self.apply(directive, database)
        case .group(let directive): try Self.apply(directive, database)
        }
    }

    // MARK: Logs

    private static func append(_ batch: RecordBatch, partitionID: Int64, in database: Database) throws {
        try database.run(
            """
            INSERT INTO batch (partition_id, base_offset, last_offset, max_timestamp, size, attributes, producer_id,
                producer_epoch, base_sequence, records) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
            """,
            [
                partitionID, batch.baseOffset, batch.lastOffset, batch.header.maximumTimestamp, batch.bytes.count,
                batch.header.attributes, batch.header.producerID, batch.header.producerEpoch, batch.header.baseSequence,
                Data(batch.bytes),
            ])
    }

    private static func apply(
        _ changes: ProducerLedger.Changes, partitionID: Int64, in database: Database
    ) throws {
        for entry in changes.producers {
            try database.run(
                """
                INSERT OR REPLACE INTO producer (partition_id, producer_id, epoch, transaction_first_offset,
                    last_timestamp, batches) VALUES (?, ?, ?, ?, ?, ?)
                """,
                [
                    partitionID, entry.producerID, entry.epoch, entry.transactionFirstOffset,
                    entry.lastTimestamp.millisecondsSinceEpoch, Data(StoredBlob.encode(StoredBatches(entry.batches))),
                ])
        }
        for producerID in changes.removedProducers {
            try database.run(
                "DELETE FROM producer WHERE partition_id = ? AND producer_id = ?", [partitionID, producerID])
        }
        for aborted in changes.aborted {
            try database.run(
                """
                INSERT OR REPLACE INTO aborted (partition_id, last_offset, producer_id, first_offset,
                    last_stable_offset) VALUES (?, ?, ?, ?, ?)
                """,
                [partitionID, aborted.lastOffset, aborted.producerID, aborted.firstOffset, aborted.lastStableOffset])
        }
        if let bound = changes.removeAbortedBelow {
            try database.run("DELETE FROM aborted WHERE partition_id = ? AND last_offset < ?", [partitionID, bound])
        }
        for offset in changes.removedAborted {
            try database.run("DELETE FROM aborted WHERE partition_id = ? AND last_offset = ?", [partitionID, offset])
        }
    }

    // MARK: Topics

    private static func create(_ topic: StoredTopic, _ database: Database) throws {
        try database.run(
            "INSERT INTO topic (id, name, id_high, id_low) VALUES (?, CAST(? AS TEXT), ?, ?)",
            [topic.id, topic.name.sqlText, Int64(bitPattern: topic.topicID.high), Int64(bitPattern: topic.topicID.low)])
        try setConfig(topicID: topic.id, values: topic.configuration, in: database)
        try create(topic.partitions, database)
    }

    private static func create(_ partitions: [StoredPartition], _ database: Database) throws {
        for partition in partitions {
            try database.run(
                "INSERT INTO log_partition (id, topic_id, number) VALUES (?, ?, ?)",
                [partition.id, partition.topicID, partition.number])
        }
    }

    private static func setConfig(topicID: Int64, values: [String: String], in database: Database) throws {
        try database.run("DELETE FROM topic_config WHERE topic_id = ?", [topicID])
        for (name, value) in values {
            try database.run(
                "INSERT INTO topic_config (topic_id, name, value) VALUES (?, CAST(? AS TEXT), CAST(? AS TEXT))",
                [topicID, name.sqlText, value.sqlText])
        }
    }

    private static func deleteTopic(id: Int64, partitionIDs: [Int64], in database: Database) throws {
        for sql in [
            "DELETE FROM topic WHERE id = ?", "DELETE FROM topic_config WHERE topic_id = ?",
            "DELETE FROM log_partition WHERE topic_id = ?",
        ] {
            try database.run(sql, [id])
        }
        for partitionID in partitionIDs {
            for sql in [
                "INSERT OR IGNORE INTO garbage (partition_id) VALUES (?)",
                "DELETE FROM producer WHERE partition_id = ?", "DELETE FROM aborted WHERE partition_id = ?",
            ] {
                try database.run(sql, [partitionID])
            }
        }
    }
}
