import Foundation
import GRDB
import OrchestraSQLite

/// One round of compaction for one partition.
///
/// The round uses small reads and small transactions, so that client writes can interleave with it.
struct CompactionRound: Sendable {
    /// The approximate number of bytes of batches to read and rewrite at a time.
    static let chunkBytes = 4 << 20

    var partitionID: Int64
    var logStartOffset: Int64
    var compactedOffset: Int64
    /// The last stable offset. The round does not modify batches at or after this offset.
    var upperBound: Int64
    /// The timestamp limit derived from `min.compaction.lag.ms`. The round stops at the first batch with a newer
    /// record.
    var newestTimestamp: Int64
    var minimumCleanableRatio: Double
    var deleteRetention: Int64
    var aborted: [AbortedTransaction]
    var now: Int64
    /// The log's ``PartitionLog/appendedBytes`` when the round was planned.
    var appendedBytes: Int64

    struct Outcome: Sendable {
        var compactedOffset: Int64
        var compactedBytes: Int64
        var uncompactedBytes: Int64
        var nextDeleteHorizon: Int64?
        var hasRun = false
        var hasSeenCompressed = false
        /// The row IDs of expired abort markers, keyed by offset. Each marker can be deleted once its transaction has
        /// been removed from the list of aborted transactions.
        var retiredMarkers: [Int64: Int64] = [:]
    }

    /// Compacts the partition if its dirty ratio is high enough or a delete horizon has passed.
    ///
    /// - Throws: A SQLite error. The log remains consistent even if the round stops partway.
    func run(in pool: DatabasePool) async throws -> Outcome {
        let before = try await pool.read { try counts($0, boundary: compactedOffset, horizonsAfter: .min) }
        let isDirtyEnough =
            before.uncompactedBytes > 0
            && Double(before.uncompactedBytes)
                >= minimumCleanableRatio * Double(before.compactedBytes + before.uncompactedBytes)
        let isHorizonReached = before.nextDeleteHorizon.map { $0 <= now } ?? false
        guard isDirtyEnough || isHorizonReached else { return before }

        var compactor = Compactor(aborted: aborted, now: now, deleteRetention: deleteRetention)
        // The previous round may have indexed the keys of the log's last batch without rewriting that batch, so this
        // round includes the batch again.
        var end = max(compactedOffset - 1, logStartOffset)
        while let chunk = try await read(pool, from: end), !chunk.isEmpty {
            var canContinue = true
            for batch in chunk {
                guard batch.maximumTimestamp <= newestTimestamp, compactor.indexKeys(in: batch.bytes) else {
                    canContinue = false
                    break
                }
                end = try Self.header(batch).lastOffset + 1
            }
            if !canContinue { break }
        }
        end = max(end, compactedOffset)
        let retiredMarkers = try await rewrite(&compactor, upTo: end, in: pool)
        let compacted = end
        try await pool.write { database in
            try database.execute(
                sql: "UPDATE log_partition SET compacted_offset = ? WHERE id = ?", arguments: [compacted, partitionID])
        }
        var after = try await pool.read { try counts($0, boundary: compacted, horizonsAfter: now) }
        after.hasRun = true
        after.hasSeenCompressed = compactor.hasSeenCompressed
        after.retiredMarkers = retiredMarkers
        return after
    }

    /// Applies the compactor's action to each batch before `end`, except for the last batch of the log.
    ///
    /// - Returns: The row IDs of the retired abort markers, keyed by offset.
    private func rewrite(
        _ compactor: inout Compactor, upTo end: Int64, in pool: DatabasePool
    ) async throws -> [Int64: Int64] {
        var retired: [Int64: Int64] = [:]
        var position = logStartOffset
        let lastOffset = try await pool.read { database in
            try Int64.fetchOne(
                database, sql: "SELECT MAX(last_offset) FROM batch WHERE partition_id = ?", arguments: [partitionID])
        }
        while position < end, let chunk = try await read(pool, from: position), !chunk.isEmpty {
            var actions: [(rowID: Int64, action: Compactor.Action)] = []
            for batch in chunk {
                let header = try Self.header(batch)
                guard header.lastOffset < end else {
                    position = end
                    break
                }
                position = header.lastOffset + 1
                guard header.lastOffset != lastOffset else { continue }
                let action = compactor.action(for: batch)
                switch action {
                case .keep: break
                case .retire(let offset): retired[offset] = batch.rowID
                case .delete, .setHorizon, .replace: actions.append((batch.rowID, action))
                }
            }
            let changes = actions
            if !changes.isEmpty { try await pool.write { try Self.apply(changes, to: $0) } }
        }
        return retired
    }

    /// Deletes the batches that have the given row IDs.
    static func delete(rows: [Int64], in pool: DatabasePool) async throws {
        guard !rows.isEmpty else { return }
        try await pool.write { try apply(rows.map { ($0, .delete) }, to: $0) }
    }

    private static func apply(_ actions: [(rowID: Int64, action: Compactor.Action)], to database: Database) throws {
        for (rowID, action) in actions {
            switch action {
            case .keep, .retire: break
            case .delete:
                try database.run("DELETE FROM batch WHERE id = ?", [rowID])
            case .setHorizon(let horizon):
                try database.run("UPDATE batch SET delete_horizon = ? WHERE id = ?", [horizon, rowID])
            case .replace(let bytes, let horizon):
                try database.run(
                    "UPDATE batch SET delete_horizon = ?, size = ?, records = ? WHERE id = ?",
                    [horizon, bytes.count, Data(bytes), rowID])
            }
        }
    }

    /// Reads about `chunkBytes` of batches, starting at the given offset.
    private func read(_ pool: DatabasePool, from offset: Int64) async throws -> [Compactor.StoredBatch]? {
        try await pool.read { database in
            var batches: [Compactor.StoredBatch] = []
            var byteCount = 0
            try database.scan(
                """
                SELECT id, max_timestamp, delete_horizon, records FROM batch
                WHERE partition_id = ? AND last_offset >= ? AND last_offset < ? ORDER BY last_offset
                """, [partitionID, offset, upperBound]
            ) { row in
                let batch = try Compactor.StoredBatch(
                    rowID: row.integer(0), maximumTimestamp: row.integer(1), deleteHorizon: row.optionalInteger(2),
                    bytes: row.bytes(3))
                batches.append(batch)
                byteCount += batch.bytes.count
                return byteCount < Self.chunkBytes
            }
            return batches
        }
    }

    private static func header(_ batch: Compactor.StoredBatch) throws -> RecordBatchHeader {
        guard let header = batch.bytes.withUnsafeBytes({ RecordBatchHeader($0) }) else {
            throw DatabaseError(
                resultCode: .SQLITE_CORRUPT, message: "Row \(batch.rowID) of the batch table is not a record batch.")
        }
        return header
    }

    /// Measures the log's size on each side of `boundary` and finds the next delete horizon.
    ///
    /// - Parameter horizonsAfter: The time up to which delete horizons are ignored. Batches that were due by then have
    ///   been handled already, so they are either being deleted or waiting for a later round.
    private func counts(_ database: Database, boundary: Int64, horizonsAfter: Int64) throws -> Outcome {
        try database.rows(
            """
            SELECT SUM(CASE WHEN last_offset < ? THEN size END), SUM(CASE WHEN last_offset >= ? THEN size END),
                (SELECT MIN(delete_horizon) FROM batch WHERE partition_id = ? AND delete_horizon > ?)
            FROM batch WHERE partition_id = ?
            """, [boundary, boundary, partitionID, horizonsAfter, partitionID]
        ) { row in
            try Outcome(
                compactedOffset: boundary, compactedBytes: row.optionalInteger(0) ?? 0,
                uncompactedBytes: row.optionalInteger(1) ?? 0, nextDeleteHorizon: row.optionalInteger(2))
        }[0]
    }
}
