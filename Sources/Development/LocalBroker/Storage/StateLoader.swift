import GRDB
import OrchestraCore
import OrchestraSQLite

/// The state that the broker loads from the database at startup.
struct LoadedState: Sendable {
    var topics: [StoredTopic] = []
    var producers: [Int64: [ProducerEntry]] = [:]
    var aborted: [Int64: [AbortedTransaction]] = [:]
    var transactions: [TransactionRow] = []
    var groups: [GroupRow] = []
    var offsets: [OffsetRow] = []
    var pendingOffsets: [PendingOffsetRow] = []
    var nextProducerID: Int64 = 0
    var nextTopicRowID: Int64 = 1
    var nextPartitionRowID: Int64 = 1
    var clusterID = ""
}

/// Loads the broker's state from the database.
///
/// Loading does not scan the log, because each partition's end offset needs only one index lookup.
enum StateLoader {
    static func load(from database: Database) throws -> LoadedState {
        var state = LoadedState()
        state.topics = try topics(database)
        state.nextTopicRowID = try nextID(of: "topic", database)
        state.nextPartitionRowID = try nextID(of: "log_partition", database)
        try loadProducers(into: &state, database)
        state.transactions = try transactions(database)
        try loadGroups(into: &state, database)
        let setting = "SELECT value FROM setting WHERE name = ?"
        state.nextProducerID = try database.rows(setting, ["next_producer_id"]) { try $0.integer(0) }.first ?? 0
        state.clusterID = try database.rows(setting, ["cluster_id"]) { try $0.text(0) }.first ?? ""
        return state
    }

    private static func topics(_ database: Database) throws -> [StoredTopic] {
        var partitions: [Int64: [StoredPartition]] = [:]
        try database.forEachRow(
            """
            SELECT id, topic_id, number, log_start_offset, next_offset, compacted_offset,
                (SELECT MAX(last_offset) FROM batch WHERE partition_id = log_partition.id)
            FROM log_partition ORDER BY topic_id, number
            """
        ) { row in
            let lastOffset = try row.optionalInteger(6) ?? -1
            let partition = try StoredPartition(
                id: row.integer(0), topicID: row.integer(1), number: Int32(truncatingIfNeeded: row.integer(2)),
                logStartOffset: row.integer(3), nextOffset: max(row.integer(4), lastOffset + 1),
                compactedOffset: row.integer(5))
            partitions[partition.topicID, default: []].append(partition)
        }
        var configurations: [Int64: [String: String]] = [:]
        try database.forEachRow("SELECT topic_id, name, value FROM topic_config") { row in
            let topicID = try row.integer(0)
            let name = try row.text(1)
            configurations[topicID, default: [:]][name] = try row.text(2)
        }
        return try database.rows("SELECT id, name, id_high, id_low FROM topic") { row in
            let id = try row.integer(0)
            return try StoredTopic(
                id: id, name: row.text(1),
                topicID: TopicID(high: UInt64(bitPattern: row.integer(2)), low: UInt64(bitPattern: row.integer(3))),
                configuration: configurations[id] ?? [:], partitions: partitions[id] ?? [])
        }
    }

    /// Returns the ID that follows the highest ID the table has ever contained, so that IDs are never reused.
    private static func nextID(of table: String, _ database: Database) throws -> Int64 {
        let highest = try database.rows("SELECT seq FROM sqlite_sequence WHERE name = ?", [table]) { try $0.integer(0) }
        return (highest.first ?? 0) + 1
    }

    private static func loadProducers(into state: inout LoadedState, _ database: Database) throws {
        try database.forEachRow(
            "SELECT partition_id, producer_id, epoch, transaction_first_offset, last_timestamp, batches FROM producer"
        ) { row in
            let partitionID = try row.integer(0)
            let entry = try ProducerEntry(
                producerID: row.integer(1), epoch: Int16(truncatingIfNeeded: row.integer(2)),
                batches: StoredBlob.decode(StoredBatches.self, row.bytes(5)).sequenced,
                transactionFirstOffset: row.optionalInteger(3),
                lastTimestamp: Timestamp(millisecondsSinceEpoch: row.integer(4)))
            state.producers[partitionID, default: []].append(entry)
        }
        try database.forEachRow(
            "SELECT partition_id, producer_id, first_offset, last_offset, last_stable_offset FROM aborted"
        ) { row in
            let partitionID = try row.integer(0)
            let transaction = try AbortedTransaction(
                producerID: row.integer(1), firstOffset: row.integer(2), lastOffset: row.integer(3),
                lastStableOffset: row.integer(4))
            state.aborted[partitionID, default: []].append(transaction)
        }
    }

    private static func transactions(_ database: Database) throws -> [TransactionRow] {
        try database.rows("SELECT transactional_id, producer_id, epoch, state, details FROM transaction_state") { row in
            let transactionalID = try row.text(0)
            let stateName = try row.text(3)
            guard let state = TransactionRow.State(rawValue: stateName) else {
                throw OrchestraError(
                    .quarantined,
                    "The transactional ID \(transactionalID) is stored with the unknown state '\(stateName)'.")
            }
            let identity = try ProducerIdentity(
                producerID: row.integer(1), epoch: Int16(truncatingIfNeeded: row.integer(2)))
            return try StoredBlob.decode(StoredTransaction.self, row.bytes(4)).row(
                transactionalID: transactionalID, producer: identity, state: state)
        }
    }

    private static func loadGroups(into state: inout LoadedState, _ database: Database) throws {
        state.groups = try database.rows("SELECT group_id, details FROM consumer_group") { row in
            try StoredBlob.decode(StoredGroup.self, row.bytes(1)).row(groupID: row.text(0))
        }
        let columns = "group_id, topic, partition, next_offset, leader_epoch, metadata, commit_time"
        state.offsets = try database.rows("SELECT \(columns) FROM group_offset") { try offset(in: $0) }
        state.pendingOffsets = try database.rows("SELECT \(columns), producer_id FROM pending_offset") { row in
            let stored = try offset(in: row)
            return try PendingOffsetRow(
                producerID: row.integer(7), groupID: stored.groupID, partition: stored.partition,
                committed: stored.committed)
        }
    }

    private static func offset(in row: Row) throws -> OffsetRow {
        try OffsetRow(
            groupID: row.text(0),
            partition: TopicPartition(topic: row.text(1), partition: Int32(truncatingIfNeeded: row.integer(2))),
            committed: CommittedOffset(
                offset: row.integer(3), leaderEpoch: Int32(truncatingIfNeeded: row.integer(4)), metadata: row.text(5),
                commitTime: Timestamp(millisecondsSinceEpoch: row.integer(6))))
    }
}
