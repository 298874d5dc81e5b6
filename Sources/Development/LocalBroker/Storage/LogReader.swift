import GRDB
import OrchestraSQLite

/// Reads batches that are no longer in memory. These functions run on GRDB's reader threads.
enum LogReader {
    struct ColdRead: Sendable {
        var partitionID: Int64
        var offset: Int64
        var upperBound: Int64
        var maximumBytes: Int
    }

    /// Returns whole batches for each element of `reads`, up to `maximumBytes` in total.
    ///
    /// The very first batch is returned even if it exceeds the limit, so that a consumer always makes progress.
    static func read(_ reads: [ColdRead], maximumBytes: Int, from database: Database) throws -> [[[UInt8]]] {
        var remaining = maximumBytes
        var isEmpty = true
        var results: [[[UInt8]]] = []
        for read in reads {
            var batches: [[UInt8]] = []
            var budget = min(read.maximumBytes, remaining)
            if budget > 0 {
                try database.scan(
                    """
                    SELECT size, records FROM batch WHERE partition_id = ? AND last_offset >= ? AND base_offset < ?
                    ORDER BY last_offset
                    """, [read.partitionID, read.offset, read.upperBound]
                ) { row in
                    let size = Int(try row.integer(0))
                    guard size <= budget || isEmpty else { return false }
                    batches.append(try row.bytes(1))
                    budget -= size
                    remaining -= size
                    isEmpty = false
                    return budget > 0
                }
            }
            results.append(batches)
        }
        return results
    }

    struct TimestampLookup: Sendable {
        var partitionID: Int64
        var timestamp: Int64
        var logStartOffset: Int64
        var upperBound: Int64
    }

    /// Returns the offset and timestamp of the first record at or after the given timestamp.
    ///
    /// The records of a compressed batch cannot be inspected, so the result is the batch's first offset. A consumer
    /// that starts there does not miss any record.
    static func find(_ lookup: TimestampLookup, in database: Database) throws -> (offset: Int64, timestamp: Int64)? {
        let batches = try database.rows(
            """
            SELECT records FROM batch WHERE id = (
                SELECT id FROM batch WHERE partition_id = ? AND last_offset >= ? AND max_timestamp >= ?
                    AND base_offset < ? ORDER BY last_offset LIMIT 1)
            """, [lookup.partitionID, lookup.logStartOffset, lookup.timestamp, lookup.upperBound]
        ) { try $0.bytes(0) }
        guard let bytes = batches.first else { return nil }
        return bytes.withUnsafeBytes { firstRecord($0, at: lookup.timestamp, from: lookup.logStartOffset) }
    }

    private static func firstRecord(
        _ bytes: UnsafeRawBufferPointer, at timestamp: Int64, from logStartOffset: Int64
    ) -> (offset: Int64, timestamp: Int64)? {
        guard let header = RecordBatchHeader(bytes) else { return nil }
        let wholeBatch = (max(header.baseOffset, logStartOffset), header.maximumTimestamp)
        guard !header.isCompressed, !header.usesLogAppendTime else { return wholeBatch }
        var reader = RecordReader(batch: bytes)
        while let record = reader.next() {
            let time = header.baseTimestamp &+ record.timestampDelta
            let offset = header.baseOffset + Int64(record.offsetDelta)
            if time >= timestamp, offset >= logStartOffset { return (offset, time) }
        }
        return wholeBatch
    }

    /// Returns the record with the largest timestamp, for a ListOffsets request with the timestamp -3.
    ///
    /// If several records share that timestamp, the result is the one with the lowest offset.
    static func findMaximum(
        _ lookup: TimestampLookup, in database: Database
    ) throws -> (offset: Int64, timestamp: Int64)? {
        let maximum = try database.rows(
            "SELECT MAX(max_timestamp) FROM batch WHERE partition_id = ? AND last_offset >= ? AND base_offset < ?",
            [lookup.partitionID, lookup.logStartOffset, lookup.upperBound]
        ) { try $0.optionalInteger(0) }[0]
        guard let maximum else { return nil }
        var exact = lookup
        exact.timestamp = maximum
        return try find(exact, in: database)
    }
}
