import GRDB
import OrchestraSQLite

/// Computes a log's new start offset from `retention.ms` and `retention.bytes`, and deletes the batches before it.
struct Retention: Sendable {
    /// The maximum number of rows to delete in one transaction.
    static let chunkRows = 500

    var partitionID: Int64
    var logStartOffset: Int64
    /// The last stable offset. The log start offset never advances past it.
    var upperBound: Int64
    /// The cutoff time. A batch expires if its newest record is older. `nil` disables time-based retention.
    var oldestTimestamp: Int64?
    /// The number of bytes to retain. `nil` disables size-based retention.
    var maximumBytes: Int64?

    struct Outcome: Sendable {
        var logStartOffset: Int64
        /// The maximum timestamp of the first batch that has not expired, or `nil` if all batches have expired.
        var firstTimestamp: Int64?
        /// Whether rows before the new log start offset still need to be deleted.
        var hasGarbage: Bool
    }

    func find(in database: Database) throws -> Outcome {
        var surplus: Int64 = 0
        if let maximumBytes {
            let size = try database.rows(
                "SELECT SUM(size) FROM batch WHERE partition_id = ? AND last_offset >= ?",
                [partitionID, logStartOffset]
            ) { try $0.optionalInteger(0) ?? 0 }[0]
            surplus = size - maximumBytes
        }
        var outcome = Outcome(logStartOffset: logStartOffset, firstTimestamp: nil, hasGarbage: false)
        try database.scan(
            """
            SELECT last_offset, max_timestamp, size FROM batch INDEXED BY batch_place
            WHERE partition_id = ? ORDER BY last_offset
            """, [partitionID]
        ) { row in
            let lastOffset = try row.integer(0)
            let timestamp = try row.integer(1)
            let size = try row.integer(2)
            guard lastOffset >= logStartOffset else {
                outcome.hasGarbage = true
                return true
            }
            let isTooOld = oldestTimestamp.map { timestamp < $0 } ?? false
            guard lastOffset < upperBound, isTooOld || surplus >= size else {
                outcome.firstTimestamp = timestamp
                return false
            }
            surplus -= size
            outcome.logStartOffset = lastOffset + 1
            return true
        }
        guard outcome.logStartOffset > logStartOffset else { return outcome }
        outcome.logStartOffset = max(
            logStartOffset, try Self.recordsEnd(of: partitionID, before: outcome.logStartOffset, in: database))
        outcome.hasGarbage = outcome.hasGarbage || outcome.logStartOffset > logStartOffset
        return outcome
    }

    /// Returns the offset that follows the last data batch before `offset`.
    ///
    /// Transaction markers after that batch are retained. A consumer that has read all records may reconnect after the
    /// retention period, and its position must still be in range. Otherwise it would appear to have missed records.
    private static func recordsEnd(
        of partitionID: Int64, before offset: Int64, in database: Database
    ) throws -> Int64 {
        try database.rows(
            """
            SELECT last_offset + 1 FROM batch WHERE partition_id = ? AND last_offset < ? AND attributes & 32 = 0
            ORDER BY last_offset DESC LIMIT 1
            """, [partitionID, offset]
        ) { try $0.integer(0) }.first ?? 0
    }

    /// Deletes the batches that end before `offset`, in transactions of at most `chunkRows` rows.
    static func deleteBatches(of partitionID: Int64, before offset: Int64, in pool: DatabasePool) async throws {
        var deleted = chunkRows
        while deleted >= chunkRows {
            deleted = try await pool.write { database in
                try database.execute(
                    sql: """
                        DELETE FROM batch WHERE id IN (
                            SELECT id FROM batch WHERE partition_id = ? AND last_offset < ?
                            ORDER BY last_offset LIMIT ?)
                        """, arguments: [partitionID, offset, chunkRows])
                return database.changesCount
            }
            try Task.checkCancellation()
        }
    }
}
