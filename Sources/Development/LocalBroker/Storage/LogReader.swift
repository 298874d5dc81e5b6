import GRDB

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
        let query = try SQLiteStatement(
            """
            SELECT size, records FROM batch WHERE partition_id = ? AND last_offset >= ? AND base_offset < ?
            ORDER BY last_offset
            """, in: database)
        for read in reads {
            var batches: [[UInt8]] = []
            var budget = min(read.maximumBytes, remaining)
            defer { query.reset() }
            if budget > 0 {
                query.bind(1, read.partitionID)
                query.bind(2, read.offset)
                query.bind(3, read.upperBound)
                while try query.step() {
                    let size = Int(query.integer(0))
                    guard size <= budget || isEmpty else { break }
                    batches.append(query.bytes(1))
                    budget -= size
                    remaining -= size
                    isEmpty = false
                    if budget <= 0 { break }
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
        let query = try SQLiteStatement(
            """
            SELECT id FROM batch WHERE partition_id = ? AND last_offset >= ? AND max_timestamp >= ?
                AND base_offset < ? ORDER BY last_offset LIMIT 1
            """, in: database)
        query.bind(1, lookup.partitionID)
        query.bind(2, lookup.logStartOffset)
        query.bind(3, lookup.timestamp)
        query.bind(4, lookup.upperBound)
        guard try query.step() else { return nil }
        let id = query.integer(0)
        query.reset()
        let fetch = try SQLiteStatement("SELECT records FROM batch WHERE id = ?", in: database)
        fetch.bind(1, id)
        guard try fetch.step() else { return nil }
        let bytes = fetch.bytes(0)
        fetch.reset()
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
        let query = try SQLiteStatement(
            """
            SELECT MAX(max_timestamp) FROM batch WHERE partition_id = ? AND last_offset >= ? AND base_offset < ?
            """, in: database)
        query.bind(1, lookup.partitionID)
        query.bind(2, lookup.logStartOffset)
        query.bind(3, lookup.upperBound)
        guard try query.step(), let maximum = query.optionalInteger(0) else {
            query.reset()
            return nil
        }
        query.reset()
        var exact = lookup
        exact.timestamp = maximum
        return try find(exact, in: database)
    }
}
