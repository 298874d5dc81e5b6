package import OrchestraKafka

/// The records that one transaction writes, and the input offsets that it consumes.
package struct TransactionBatch: Sendable {
    /// The limits that keep a transaction short. A single batch may exceed them.
    private static let maximumRecords = 10_000
    private static let maximumBytes = 8 << 20

    package var records: [ProducerRecord]
    /// The next offset to read from each input partition, for ``GroupOffsets``. The authoritative copy is the
    /// `\0progress` record.
    package var offsets: [TopicPartition: Int64]
    /// The size of the records that the batch was created with, in bytes.
    let size: Int

    package init(records: [ProducerRecord], offsets: [TopicPartition: Int64] = [:]) {
        self.records = records
        self.offsets = offsets
        size = records.indices.reduce(0) { $0 + records[$1].size }
    }

    /// Returns the number of leading batches that fit in the next transaction.
    static func countThatFits(_ batches: some Sequence<TransactionBatch>) -> Int {
        var count = 0
        var records = 0
        var bytes = 0
        for batch in batches {
            records += batch.records.count
            bytes += batch.size
            if count > 0, records > maximumRecords || bytes > maximumBytes { break }
            count += 1
        }
        return count
    }

    /// Merges several batches into one transaction.
    static func merged(_ batches: [TransactionBatch]) -> TransactionBatch {
        guard var result = batches.first else { return TransactionBatch(records: []) }
        // Most transactions have one batch, and reserving capacity would copy its records.
        guard batches.count > 1 else { return result }
        result.records.reserveCapacity(batches.reduce(0) { $0 + $1.records.count })
        for batch in batches.dropFirst() {
            result.records += batch.records
            result.offsets.merge(batch.offsets) { _, later in later }
        }
        return result
    }
}
