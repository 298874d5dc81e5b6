import GRDB

// Compaction keeps only the newest record of each key. The design follows Kafka's LogCleaner, with batches in place of
// segments:
//
// - Only batches below the last stable offset are compacted. Offsets never change, and a batch keeps its first and last
//   offset even if records are removed from it. The log's last batch is never modified, so a reader can always reach
//   the end of the log.
// - Records of aborted transactions are removed. So are commit markers, which no reader needs.
// - An abort marker is kept for another `delete.retention.ms`. Its transaction is then removed from the list of aborted
//   transactions, and only after that is the marker deleted. The order matters, because a reader that finds a
//   transaction in the list skips all of that producer's records until it sees the marker.
// - A tombstone is kept for `delete.retention.ms`, counted from the round that first finds it to be the newest record
//   of its key. That round gives its batch a delete horizon, rounded up to a multiple of 1/24 of the retention time. A
//   reader that lags by more than the retention time must read the log again from the start.
// - Compressed batches are not decompressed. They are kept whole unless their transaction was aborted. Because they may
//   contain older values of any key, tombstones that follow a compressed batch are never removed. Producers of
//   compacted topics should therefore use `compression.type=none`.
//
/// Decides which records of each batch survive compaction.
struct Compactor {
    /// A batch as it is stored in the database.
    struct StoredBatch {
        var rowID: Int64
        var maximumTimestamp: Int64
        var deleteHorizon: Int64?
        var bytes: [UInt8]
    }

    /// The change that compaction makes to a batch.
    enum Action: Sendable, Equatable {
        case keep
        case delete
        /// Keeps the batch and sets the time at which its tombstones or its abort marker expire.
        case setHorizon(Int64)
        case replace([UInt8], horizon: Int64?)
        /// Retires an expired abort marker. The marker is deleted once its transaction has been removed from the list
        /// of aborted transactions.
        case retire(markerOffset: Int64)
    }

    /// The newest offset of each key in the part of the log that has not been compacted yet.
    private(set) var newest: [[UInt8]: Int64] = [:]
    private(set) var isFull = false
    private var keyBytes = 0
    private(set) var hasSeenCompressed = false

    /// The aborted transactions, keyed by producer ID.
    private let aborted: [Int64: [AbortedTransaction]]
    let now: Int64
    let deleteRetention: Int64
    let maximumKeyBytes: Int

    init(aborted: [AbortedTransaction], now: Int64, deleteRetention: Int64, maximumKeyBytes: Int = 32 << 20) {
        self.aborted = Dictionary(grouping: aborted, by: \.producerID)
        self.now = now
        self.deleteRetention = deleteRetention
        self.maximumKeyBytes = maximumKeyBytes
    }

    // MARK: First pass: index the keys

    /// Records the newest offset of each key in a batch.
    ///
    /// - Returns: `false` if the key index is full, in which case the round must end before this batch.
    mutating func indexKeys(in bytes: [UInt8]) -> Bool {
        guard !isFull else { return false }
        guard keyBytes < maximumKeyBytes || newest.isEmpty else {
            isFull = true
            return false
        }
        bytes.withUnsafeBytes { raw in
            guard let header = RecordBatchHeader(raw), !header.isCompressed, !header.isControl, !isAborted(header)
            else {
                return
            }
            var reader = RecordReader(batch: raw)
            while let record = reader.next() {
                guard let key = record.key else { continue }
                let copy = Array(raw[key])
                let offset = header.baseOffset + Int64(record.offsetDelta)
                // Each entry costs about 64 bytes in addition to its key.
                if newest.updateValue(offset, forKey: copy) == nil { keyBytes += copy.count + 64 }
            }
        }
        return true
    }

    // MARK: Second pass: rewrite the batches in offset order

    mutating func action(for batch: StoredBatch) -> Action {
        batch.bytes.withUnsafeBytes { raw in
            guard let header = RecordBatchHeader(raw) else { return .keep }
            if header.isControl {
                guard TransactionOutcome(marker: raw) != .commit else { return .delete }
                guard let horizon = batch.deleteHorizon else { return .setHorizon(newHorizon) }
                return horizon <= now ? .retire(markerOffset: header.baseOffset) : .keep
            }
            if isAborted(header) { return .delete }
            if header.isCompressed {
                hasSeenCompressed = true
                return .keep
            }
            return action(for: batch, header, raw)
        }
    }

    private func action(
        for batch: StoredBatch, _ header: RecordBatchHeader, _ raw: UnsafeRawBufferPointer
    ) -> Action {
        let dropsTombstones = !hasSeenCompressed && batch.deleteHorizon.map { $0 <= now } ?? false
        var kept: [Range<Int>] = []
        var count: Int32 = 0
        var hasTombstones = false
        var reader = RecordReader(batch: raw)
        while let record = reader.next() {
            count += 1
            if let key = record.key {
                let offset = header.baseOffset + Int64(record.offsetDelta)
                if let newer = newest[Array(raw[key])], newer > offset { continue }
                if record.value == nil {
                    if dropsTombstones { continue }
                    hasTombstones = true
                }
            }
            kept.append(record.extent)
        }
        // The records do not match the header. Keep the batch instead of risking data loss.
        guard reader.isAtEnd, count == header.recordCount else { return .keep }
        let horizon = hasTombstones ? batch.deleteHorizon ?? newHorizon : nil
        if kept.count == Int(count) {
            guard let horizon, batch.deleteHorizon == nil else { return .keep }
            return .setHorizon(horizon)
        }
        guard !kept.isEmpty else { return .delete }
        var records: [UInt8] = []
        records.reserveCapacity(kept.reduce(0) { $0 + $1.count })
        for range in kept { records.append(contentsOf: raw[range]) }
        let rebuilt = RecordBatch.build(
            records: records, recordCount: Int32(kept.count), lastOffsetDelta: header.lastOffsetDelta,
            baseOffset: header.baseOffset, attributes: header.attributes, baseTimestamp: header.baseTimestamp,
            maximumTimestamp: header.maximumTimestamp,
            producer: ProducerIdentity(producerID: header.producerID, epoch: header.producerEpoch),
            baseSequence: header.baseSequence)
        return .replace(rebuilt.bytes, horizon: horizon)
    }

    /// The delete horizon for the tombstones and abort markers that this round finds.
    ///
    /// Each horizon triggers a round, and each round can set new horizons. Rounding up to a fixed step merges nearby
    /// horizons, which prevents rounds from running continuously.
    private var newHorizon: Int64 {
        let end = saturatingSum(now, deleteRetention)
        let step = max(deleteRetention / 24, 1)
        return saturatingSum(end, (step - end % step) % step)
    }

    private func saturatingSum(_ left: Int64, _ right: Int64) -> Int64 {
        let (sum, overflow) = left.addingReportingOverflow(right)
        return overflow ? .max : sum
    }

    private func isAborted(_ header: RecordBatchHeader) -> Bool {
        guard header.isTransactional, !header.isControl else { return false }
        return aborted[header.producerID]?.contains {
            $0.firstOffset <= header.baseOffset && header.baseOffset <= $0.lastOffset
        } ?? false
    }
}
