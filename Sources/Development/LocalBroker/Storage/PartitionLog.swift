import DequeModule
import OrchestraCore

/// The in-memory state of one partition's log: its start and end offsets, its producers and its newest batches.
///
/// The log tracks two end positions. `nextOffset` and `ledger` reflect the batches that have been *assigned* offsets,
/// and the next batch is validated against them. `highWatermark` and `lastStableOffset` reflect the batches that are
/// *on disk*, and consumers can only read below them.
final class PartitionLog {
    let id: Int64
    let topicName: String
    let number: Int32

    private(set) var logStartOffset: Int64
    private(set) var nextOffset: Int64
    private(set) var highWatermark: Int64
    /// The first offset of the earliest transaction that is open on disk, or the high watermark if there is none.
    private(set) var lastStableOffset: Int64
    var ledger: ProducerLedger
    /// Whether the committer holds changes to this log that have not been sealed into a transaction yet.
    var isDirty = false
    /// The fetches that are waiting for new records.
    var waiters: [ObjectIdentifier: DelayedFetch] = [:]

    /// A cache of the newest batches, contiguous up to `nextOffset`.
    private var tail: Deque<RecordBatch> = []
    private var tailStartOffset: Int64

    // The following properties are used by maintenance.
    /// The offset up to which the log has been compacted.
    var compactedOffset: Int64
    /// The size of the log below `compactedOffset`, in bytes, or `nil` until maintenance has measured it.
    var compactedBytes: Int64?
    /// The size of the log from `compactedOffset` on, in bytes, or `nil` until maintenance has measured it.
    private(set) var uncompactedBytes: Int64?
    /// The total size, in bytes, of the batches appended since the broker started.
    private(set) var appendedBytes: Int64 = 0
    /// Whether the database may still contain batches before the log start offset.
    var hasGarbage: Bool
    /// The value of ``appendedBytes`` when the log's size was last measured.
    var measuredAtBytes: Int64 = -1
    /// The offset before which all batches have expired. Only the transaction markers that follow the last record are
    /// retained there.
    var expiredOffset: Int64 = 0
    /// Whether the warning that compressed batches cannot be compacted has been logged.
    var hasWarnedAboutCompression = false
    /// The earliest time at which maintenance needs to check retention again, in milliseconds since 1970.
    var nextRetentionCheck: Int64 = 0
    var nextCompactionCheck: Int64 = 0
    /// The time of the last compaction that ignored the dirty ratio, in milliseconds since the epoch.
    var forcedCompactionAt: Int64 = 0
    /// The earliest time at which a tombstone can be deleted, or `nil` if no deletion is pending.
    var nextDeleteHorizon: Int64? = 0

    init(_ stored: StoredPartition, topicName: String, ledger: ProducerLedger = ProducerLedger()) {
        id = stored.id
        self.topicName = topicName
        number = stored.number
        logStartOffset = stored.logStartOffset
        nextOffset = stored.nextOffset
        highWatermark = stored.nextOffset
        tailStartOffset = stored.nextOffset
        compactedOffset = stored.compactedOffset
        hasGarbage = stored.logStartOffset > 0
        self.ledger = ledger
        lastStableOffset = ledger.lastStableOffset(logEndOffset: stored.nextOffset)
    }

    // MARK: Writing

    /// Assigns the next offsets to a batch and adds it to the tail cache.
    ///
    /// - Returns: The batch with its offsets, as it must be written to disk.
    func assign(_ batch: RecordBatch) -> RecordBatch {
        var placed = batch
        placed.assign(baseOffset: nextOffset)
        nextOffset = placed.lastOffset + 1
        uncompactedBytes? += Int64(placed.bytes.count)
        appendedBytes += Int64(placed.bytes.count)
        tail.append(placed)
        return placed
    }

    /// Makes newly durable records visible to consumers and notifies waiting fetches.
    func publish(highWatermark: Int64, lastStableOffset: Int64) {
        let moved = highWatermark != self.highWatermark || lastStableOffset != self.lastStableOffset
        self.highWatermark = highWatermark
        self.lastStableOffset = lastStableOffset
        guard moved, !waiters.isEmpty else { return }
        for waiter in Array(waiters.values) { waiter.onProgress() }
    }

    /// Advances the log start offset.
    func advanceStart(to offset: Int64) {
        guard offset > logStartOffset else { return }
        logStartOffset = offset
        hasGarbage = true
        ledger.truncate(before: offset)
    }

    /// Clears cached maintenance results, so that the next round checks the whole log again.
    func resetMaintenanceState() {
        compactedBytes = nil
        measuredAtBytes = -1
        expiredOffset = 0
        nextRetentionCheck = 0
        nextCompactionCheck = 0
        nextDeleteHorizon = 0
    }

    /// Records the offset and sizes that a compaction round has reported.
    func recordCompaction(upTo offset: Int64, compactedBytes: Int64, uncompactedBytes: Int64) {
        compactedOffset = max(compactedOffset, offset)
        // The tail cache may still contain removed records, so read the compacted range from the database.
        tailStartOffset = max(tailStartOffset, compactedOffset)
        self.compactedBytes = compactedBytes
        self.uncompactedBytes = uncompactedBytes
    }

    // MARK: Reading

    func dropOldestFromTail() {
        guard let dropped = tail.popFirst() else { return }
        tailStartOffset = max(tailStartOffset, dropped.lastOffset + 1)
    }

    /// Returns whether all batches from `offset` on can be read from memory.
    func isInTail(_ offset: Int64) -> Bool { offset >= tailStartOffset }

    /// Returns as many whole batches from the tail cache as fit in `maximumBytes`.
    ///
    /// - Parameters:
    ///   - upperBound: The first offset that is not visible to the consumer.
    ///   - allowsOversizedFirst: Whether to return the first batch even if it is larger than `maximumBytes`.
    func readTail(
        from offset: Int64, upperBound: Int64, maximumBytes: Int, allowsOversizedFirst: Bool
    ) -> [RecordBatch] {
        var low = tail.startIndex
        var high = tail.endIndex
        while low < high {
            let middle = low + (high - low) / 2
            if tail[middle].lastOffset < offset { low = middle + 1 } else { high = middle }
        }
        var batches: [RecordBatch] = []
        var byteCount = 0
        while low < tail.endIndex {
            let batch = tail[low]
            guard batch.baseOffset < upperBound else { break }
            byteCount += batch.bytes.count
            guard byteCount <= maximumBytes || (batches.isEmpty && allowsOversizedFirst) else { break }
            batches.append(batch)
            low += 1
        }
        return batches
    }
}

/// Limits the total memory used by the tail caches of all partitions, evicting the oldest batch first.
struct TailBudget {
    private var entries: Deque<(log: PartitionLog, byteCount: Int)> = []
    private var byteCount = 0
    let maximumBytes: Int

    init(maximumBytes: Int) { self.maximumBytes = maximumBytes }

    mutating func add(_ batch: RecordBatch, of log: PartitionLog) {
        entries.append((log, batch.bytes.count))
        byteCount += batch.bytes.count
        while byteCount > maximumBytes, let oldest = entries.popFirst() {
            oldest.log.dropOldestFromTail()
            byteCount -= oldest.byteCount
        }
    }
}
