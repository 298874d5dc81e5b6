package import OrchestraEventLog

/// What is written in one transaction, and how far the inputs that caused it have been read.
package struct TransactionBatch: Sendable {
    /// How much one transaction holds at most, unless a single batch holds more: so it is over soon.
    private static let maximumRecords = 10_000
    private static let maximumBytes = 8 << 20

    package var records: [ProducerRecord]
    /// For each input partition the next offset to read. The records say it too (`\0progress`, the authority); from
    /// here ``GroupOffsets`` gets it.
    package var offsets: [TopicPartition: Int64]
    /// Of the records that it was made with, in bytes.
    let size: Int

    package init(records: [ProducerRecord], offsets: [TopicPartition: Int64] = [:]) {
        self.records = records
        self.offsets = offsets
        size = records.indices.reduce(0) { $0 + records[$1].size }
    }

    /// How many of these batches, from the first on, make the next transaction.
    static func countThatFits(_ batches: some Sequence<TransactionBatch>) -> Int {
        var (count, records, bytes) = (0, 0, 0)
        for batch in batches {
            records += batch.records.count
            bytes += batch.size
            if count > 0, records > maximumRecords || bytes > maximumBytes { break }
            count += 1
        }
        return count
    }

    /// One transaction of several batches.
    static func merged(_ batches: [TransactionBatch]) -> TransactionBatch {
        guard var result = batches.first else { return TransactionBatch(records: []) }
        // Most are alone; reserving room would copy their records.
        guard batches.count > 1 else { return result }
        result.records.reserveCapacity(batches.reduce(0) { $0 + $1.records.count })
        for batch in batches.dropFirst() {
            result.records += batch.records
            result.offsets.merge(batch.offsets) { _, later in later }
        }
        return result
    }
}
