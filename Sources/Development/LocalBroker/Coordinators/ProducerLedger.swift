import OrchestraCore

/// The producer state of one partition: recent batches, open transactions and aborted transactions.
///
/// The ledger is a value type that performs no I/O. The broker calls ``check(_:)`` for each batch that has a producer
/// ID. If the result is `.append`, the broker writes the batch and calls ``append(_:baseOffset:now:)``. It reports
/// transaction markers with ``complete(_:outcome:markerOffset:now:)``.
///
/// ``drainChanges()`` returns the rows that must be written in the same SQLite transaction as the batches. All appends
/// of a producer between two drains update a single row. If the SQLite transaction fails, the ledger must be discarded
/// and restored from the stored rows.
///
/// The rules follow `ProducerAppendInfo`, `ProducerStateManager` and `TransactionIndex` in Apache Kafka 3.x:
/// - An older epoch is fenced with INVALID_PRODUCER_EPOCH. A newer epoch must start at sequence number 0.
/// - The ledger retains each producer's last ``SequencedBatch/retainedCount`` batches. A duplicate of one of them
///   receives its original offset. Any other batch that does not continue the sequence fails with
///   OUT_OF_ORDER_SEQUENCE_NUMBER.
/// - Sequence numbers wrap from 2,147,483,647 to 0.
/// - An unknown or expired producer may start at any sequence number.
struct ProducerLedger: Sendable {
    /// The result of checking a batch.
    enum Verdict: Sendable, Hashable {
        /// The batch continues its producer's sequence and should be written.
        case append
        /// The batch was already written. The broker responds with these values and does not write it again.
        case duplicate(baseOffset: Int64, appendTime: Timestamp)
        /// The batch must not be written. The broker responds with this error.
        case reject(KafkaErrorCode)
    }

    /// The rows that changed since the last drain. They must be written in the same SQLite transaction as their
    /// batches.
    struct Changes: Sendable, Hashable {
        /// The producers to insert or replace, identified by producer ID.
        var producers: [ProducerEntry] = []
        /// The IDs of the producers to delete.
        var removedProducers: [Int64] = []
        /// The aborted transactions to insert.
        var aborted: [AbortedTransaction] = []
        /// A lower bound for `lastOffset`. Aborted transactions below it must be deleted.
        var removeAbortedBelow: Int64?
        /// The `lastOffset` values of individual aborted transactions to delete.
        var removedAborted: [Int64] = []

        var isEmpty: Bool {
            producers.isEmpty && removedProducers.isEmpty && aborted.isEmpty && removeAbortedBelow == nil
                && removedAborted.isEmpty
        }
    }

    private(set) var producers: [Int64: ProducerEntry] = [:]
    /// The aborted transactions, sorted by `lastOffset`. Their `lastStableOffset` values are in ascending order too.
    private(set) var aborted: [AbortedTransaction] = []
    /// The first offset of each open transaction, keyed by producer ID.
    private(set) var openTransactions: [Int64: Int64] = [:]
    /// A counter that increases with every removal from ``aborted``.
    ///
    /// If the counter changes while a fetch reads batches, the list may no longer cover those batches, and the fetch
    /// must read them again.
    private(set) var abortedRemovals = 0

    /// The smallest value of ``openTransactions``.
    private var earliestOpenOffset: Int64?
    private var changedProducers: Set<Int64> = []
    private var pendingAborted: [AbortedTransaction] = []
    private var removeAbortedBelow: Int64?
    private var removedAborted: [Int64] = []

    /// Creates an empty ledger, or restores one from stored rows.
    ///
    /// - Parameters:
    ///   - producers: Every stored ``ProducerEntry`` of the partition.
    ///   - aborted: Every stored ``AbortedTransaction`` of the partition, in any order.
    init(producers: [ProducerEntry] = [], aborted: [AbortedTransaction] = []) {
        for entry in producers {
            self.producers[entry.producerID] = entry
            if let firstOffset = entry.transactionFirstOffset { openTransactions[entry.producerID] = firstOffset }
        }
        earliestOpenOffset = openTransactions.values.min()
        self.aborted = aborted.sorted { $0.lastOffset < $1.lastOffset }
    }

    /// Checks a client's batch without changing the ledger, so that a rejected or failed write has no effect.
    ///
    /// Batches without a producer id need no check.
    func check(_ batch: ProducedBatch) -> Verdict {
        guard batch.producer.producerID >= 0, batch.producer.epoch >= 0, batch.baseSequence >= 0, batch.recordCount > 0
        else { return .reject(.invalidRecord) }
        guard let entry = producers[batch.producer.producerID] else { return .append }
        guard batch.producer.epoch >= entry.epoch else { return .reject(.invalidProducerEpoch) }
        if batch.producer.epoch > entry.epoch {
            return batch.baseSequence == 0 ? .append : .reject(.outOfOrderSequenceNumber)
        }
        if let known = entry.batches.first(where: {
            $0.baseSequence == batch.baseSequence && $0.lastSequence == batch.lastSequence
        }) {
            return .duplicate(baseOffset: known.baseOffset, appendTime: known.appendTime)
        }
        let expected = entry.batches.last.map { ProducedBatch.sequence(after: $0.lastSequence) } ?? 0
        guard batch.baseSequence == expected else { return .reject(.outOfOrderSequenceNumber) }
        guard batch.isTransactional || entry.transactionFirstOffset == nil else {
            return .reject(.invalidTransactionState)
        }
        return .append
    }

    /// Records a written batch for which ``check(_:)`` returned `.append`.
    mutating func append(_ batch: ProducedBatch, baseOffset: Int64, now: Timestamp) {
        let producerID = batch.producer.producerID
        var entry =
            producers[producerID]
            ?? ProducerEntry(
                producerID: producerID, epoch: batch.producer.epoch, batches: [], transactionFirstOffset: nil,
                lastTimestamp: now)
        adopt(batch.producer.epoch, in: &entry)
        entry.batches.append(
            SequencedBatch(
                baseSequence: batch.baseSequence, lastSequence: batch.lastSequence, baseOffset: baseOffset,
                lastOffset: baseOffset + Int64(batch.recordCount) - 1, appendTime: now))
        if entry.batches.count > SequencedBatch.retainedCount { entry.batches.removeFirst() }
        entry.lastTimestamp = now
        if batch.isTransactional, entry.transactionFirstOffset == nil {
            entry.transactionFirstOffset = baseOffset
            openTransactions[producerID] = baseOffset
            earliestOpenOffset = min(earliestOpenOffset ?? baseOffset, baseOffset)
        }
        producers[producerID] = entry
        changedProducers.insert(producerID)
    }

    /// Records a written transaction marker, which ends the producer's transaction in this partition.
    ///
    /// The ledger adopts the marker's epoch, which fences older epochs.
    ///
    /// - Returns: The aborted transaction, or `nil` if the transaction committed or wrote no data to this partition.
    @discardableResult
    mutating func complete(
        _ producer: ProducerIdentity, outcome: TransactionOutcome, markerOffset: Int64, now: Timestamp
    ) -> AbortedTransaction? {
        var entry =
            producers[producer.producerID]
            ?? ProducerEntry(
                producerID: producer.producerID, epoch: producer.epoch, batches: [], transactionFirstOffset: nil,
                lastTimestamp: now)
        adopt(producer.epoch, in: &entry)
        let firstOffset = entry.transactionFirstOffset
        entry.transactionFirstOffset = nil
        entry.lastTimestamp = now
        producers[producer.producerID] = entry
        changedProducers.insert(producer.producerID)
        guard let firstOffset else { return nil }

        openTransactions[producer.producerID] = nil
        if firstOffset == earliestOpenOffset { earliestOpenOffset = openTransactions.values.min() }
        guard outcome == .abort else { return nil }
        let transaction = AbortedTransaction(
            producerID: producer.producerID, firstOffset: firstOffset, lastOffset: markerOffset,
            lastStableOffset: lastStableOffset(logEndOffset: markerOffset + 1))
        aborted.append(transaction)
        pendingAborted.append(transaction)
        return transaction
    }

    /// Returns the first offset that is hidden from `read_committed` consumers. This is the start of the earliest open
    /// transaction, or the log end offset if no transaction is open.
    func lastStableOffset(logEndOffset: Int64) -> Int64 {
        min(earliestOpenOffset ?? logEndOffset, logEndOffset)
    }

    /// Returns the aborted transactions that overlap `fetchOffset ..< upperBound`, for a `read_committed` fetch
    /// response.
    ///
    /// Transactions that ended before `fetchOffset` must be omitted. Otherwise the client would discard the committed
    /// records that the same producer wrote next.
    func abortedTransactions(fetchOffset: Int64, upperBound: Int64) -> [AbortedTransaction] {
        var found: [AbortedTransaction] = []
        for transaction in aborted[firstAborted(endingAtOrAfter: fetchOffset)...] {
            if transaction.firstOffset < upperBound { found.append(transaction) }
            // All transactions that were aborted later started at or after this last stable offset.
            if transaction.lastStableOffset >= upperBound { break }
        }
        return found
    }

    /// Discards the state below a new log start offset, after retention or DeleteRecords has advanced it.
    mutating func truncate(before logStartOffset: Int64) {
        let kept = firstAborted(endingAtOrAfter: logStartOffset)
        if kept > 0 {
            aborted.removeFirst(kept)
            pendingAborted.removeAll { $0.lastOffset < logStartOffset }
            removeAbortedBelow = logStartOffset
            abortedRemovals += 1
        }
        // An open transaction whose first records were deleted still holds back the last stable offset, but not below
        // the log start offset.
        for (producerID, firstOffset) in openTransactions where firstOffset < logStartOffset {
            openTransactions[producerID] = logStartOffset
            producers[producerID]?.transactionFirstOffset = logStartOffset
            changedProducers.insert(producerID)
        }
        earliestOpenOffset = openTransactions.values.min()
    }

    /// Removes the aborted transactions whose markers are at the given offsets.
    ///
    /// Call this after their records are deleted and before their markers are deleted.
    mutating func removeAborted(markersAt offsets: Set<Int64>) {
        let removed = aborted.map(\.lastOffset).filter(offsets.contains)
        guard !removed.isEmpty else { return }
        aborted.removeAll { offsets.contains($0.lastOffset) }
        pendingAborted.removeAll { offsets.contains($0.lastOffset) }
        removedAborted += removed
        abortedRemovals += 1
    }

    /// The time of the last activity of each producer that has no open transaction.
    var idleSince: [Timestamp] {
        producers.values.filter { $0.transactionFirstOffset == nil }.map(\.lastTimestamp)
    }

    /// Removes producers that have been idle since `horizon` and have no open transaction.
    ///
    /// If a removed producer retries a batch, the batch is written twice. Kafka's `producer.id.expiration.ms` makes the
    /// same trade-off.
    mutating func expire(idleSince horizon: Timestamp) {
        for (producerID, entry) in producers
        where entry.transactionFirstOffset == nil && entry.lastTimestamp <= horizon {
            producers[producerID] = nil
            changedProducers.insert(producerID)
        }
    }

    /// Returns the rows that changed since the last call.
    mutating func drainChanges() -> Changes {
        var changes = Changes()
        for producerID in changedProducers.sorted() {
            if let entry = producers[producerID] {
                changes.producers.append(entry)
            } else {
                changes.removedProducers.append(producerID)
            }
        }
        changes.aborted = pendingAborted
        changes.removeAbortedBelow = removeAbortedBelow
        changes.removedAborted = removedAborted
        changedProducers.removeAll(keepingCapacity: true)
        pendingAborted.removeAll()
        removeAbortedBelow = nil
        removedAborted.removeAll()
        return changes
    }

    /// Adopts `epoch` and resets the sequence if the epoch is newer than the entry's.
    private func adopt(_ epoch: Int16, in entry: inout ProducerEntry) {
        guard epoch > entry.epoch else { return }
        entry.epoch = epoch
        entry.batches.removeAll()
    }

    /// Returns the index of the first aborted transaction whose marker is at or after `offset`.
    private func firstAborted(endingAtOrAfter offset: Int64) -> Int {
        var low = 0
        var high = aborted.count
        while low < high {
            let middle = (low + high) / 2
            if aborted[middle].lastOffset < offset { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
