import OrchestraCore

/// Checks that the batches of one partition are consistent with each other and with the stored producer state.
///
/// The check performs no I/O. It receives the batches in offset order, followed by the partition's producer rows and
/// aborted transactions.
///
/// The log is compacted below `compactedOffset`. Records, batches and markers may be missing there, and every
/// transaction is complete. From `compactedOffset` on, the log must have no gaps, and its transactions must match the
/// producer rows and the list of aborted transactions.
struct PartitionCheck {
    /// A row of the `batch` table.
    struct Row {
        var id: Int64
        var baseOffset: Int64
        var lastOffset: Int64
        var maximumTimestamp: Int64
        var size: Int64
        var attributes: Int16
        var producerID: Int64
        var producerEpoch: Int16
        var baseSequence: Int32
        var bytes: [UInt8]
    }

    /// The state of a producer, as derived from the log.
    private struct ObservedProducer {
        var epoch: Int16
        /// The last offset of the producer's most recent data batch.
        var lastOffset: Int64
        var openSince: Int64?
    }

    let partition: StoredPartition
    let place: String
    private var previousLastOffset: Int64?
    private var seen: [Int64: ObservedProducer] = [:]
    /// The aborted transactions found in the log from `compactedOffset` on, keyed by the offset of their marker.
    private var aborted: [Int64: AbortedTransaction] = [:]
    /// The abort markers below `compactedOffset`.
    private var oldMarkers: Set<Int64> = []
    private var hasBrokenBatch = false
    private(set) var recordCount = 0
    private(set) var batchCount = 0
    private(set) var byteCount: Int64 = 0

    init(_ partition: StoredPartition, topic: String) {
        self.partition = partition
        place = "topic \(topic), partition \(partition.number)"
    }

    /// The offset after the last record.
    var endOffset: Int64 { max(previousLastOffset.map { $0 + 1 } ?? 0, partition.nextOffset) }

    // MARK: The log

    mutating func add(_ row: Row, to report: inout BrokerCheckReport) {
        batchCount += 1
        byteCount += Int64(row.bytes.count)
        let place = "\(place), offset \(row.baseOffset)"
        checkOrder(of: row, at: place, report: &report)
        previousLastOffset = max(previousLastOffset ?? row.lastOffset, row.lastOffset)
        let problem = row.bytes.withUnsafeBytes { Self.problem(of: row, $0, isCompacted: isCompacted(row)) }
        if let problem {
            hasBrokenBatch = true
            report.add(place, problem, nextStep: CheckAdvice.dropRecords)
        } else if let header = row.bytes.withUnsafeBytes({ RecordBatchHeader($0) }) {
            recordCount += Int(header.recordCount)
            follow(row, header)
        }
    }

    private func isCompacted(_ row: Row) -> Bool { row.lastOffset < partition.compactedOffset }

    private func checkOrder(of row: Row, at place: String, report: inout BrokerCheckReport) {
        guard row.lastOffset >= row.baseOffset else {
            return report.add(
                place, "The batch ends at \(row.lastOffset), before its base offset.", nextStep: CheckAdvice.report)
        }
        let expected = previousLastOffset.map { $0 + 1 } ?? min(partition.logStartOffset, row.baseOffset)
        if row.baseOffset < expected {
            report.add(
                place, "The batch overlaps the previous batch, which ends at \(expected - 1).",
                nextStep: CheckAdvice.dropTopic)
        } else if row.baseOffset > expected, row.baseOffset > max(partition.compactedOffset, partition.logStartOffset) {
            let first = max(expected, partition.compactedOffset, partition.logStartOffset)
            report.add(
                place, "The records from offset \(first) to \(row.baseOffset - 1) are missing.",
                nextStep: CheckAdvice.restore)
        }
    }

    /// Returns a description of the problem if a batch is malformed or does not match its row, or `nil` if it is valid.
    private static func problem(of row: Row, _ bytes: UnsafeRawBufferPointer, isCompacted: Bool) -> String? {
        guard let header = RecordBatchHeader(bytes), header.magic == 2 else {
            return "The \(bytes.count) stored bytes are not a record batch."
        }
        guard header.byteCount == bytes.count, Int64(bytes.count) == row.size else {
            return "The batch has \(bytes.count) bytes, but its header claims \(header.byteCount) and its row "
                + "claims \(row.size)."
        }
        guard RecordBatchHeader.checksum(ofBatch: bytes) == header.checksum else {
            return "The checksum of the batch is wrong, so its records are corrupt."
        }
        guard
            header.baseOffset == row.baseOffset, header.lastOffset == row.lastOffset,
            header.maximumTimestamp == row.maximumTimestamp, header.attributes == row.attributes,
            header.producerID == row.producerID, header.producerEpoch == row.producerEpoch,
            header.baseSequence == row.baseSequence
        else { return "The batch header and its row disagree." }
        guard isCompacted || header.recordCount == header.lastOffsetDelta + 1 else {
            return "The batch has \(header.recordCount) records but spans \(header.lastOffsetDelta + 1) offsets."
        }
        return header.isCompressed ? nil : recordProblem(header, bytes)
    }

    private static func recordProblem(_ header: RecordBatchHeader, _ bytes: UnsafeRawBufferPointer) -> String? {
        var reader = RecordReader(batch: bytes)
        var previous: Int32 = -1
        for index in 0..<max(0, header.recordCount) {
            guard let record = reader.next() else { return "Record \(index) of the batch cannot be decoded." }
            guard record.offsetDelta > previous, record.offsetDelta <= header.lastOffsetDelta else {
                return "Record \(index) has the invalid offset \(header.baseOffset + Int64(record.offsetDelta))."
            }
            previous = record.offsetDelta
        }
        return reader.isAtEnd ? nil : "The batch has trailing bytes after its \(header.recordCount) records."
    }

    // MARK: Producers and transactions

    private mutating func follow(_ row: Row, _ header: RecordBatchHeader) {
        guard header.producerID >= 0 else { return }
        if header.isControl {
            followMarker(row, header)
            return
        }
        var producer =
            seen[header.producerID]
            ?? ObservedProducer(epoch: header.producerEpoch, lastOffset: header.lastOffset, openSince: nil)
        producer.epoch = max(producer.epoch, header.producerEpoch)
        producer.lastOffset = header.lastOffset
        if header.isTransactional, header.lastOffset >= partition.compactedOffset, producer.openSince == nil {
            producer.openSince = header.baseOffset
        }
        seen[header.producerID] = producer
    }

    private mutating func followMarker(_ row: Row, _ header: RecordBatchHeader) {
        let outcome = row.bytes.withUnsafeBytes { TransactionOutcome(marker: $0) }
        if isCompacted(row) {
            if outcome == .abort { oldMarkers.insert(row.baseOffset) }
            return
        }
        let openSince = seen[header.producerID]?.openSince
        seen[header.producerID]?.openSince = nil
        let epoch = seen[header.producerID]?.epoch ?? header.producerEpoch
        seen[header.producerID]?.epoch = max(epoch, header.producerEpoch)
        guard outcome == .abort else { return }
        if let openSince {
            aborted[row.baseOffset] = AbortedTransaction(
                producerID: header.producerID, firstOffset: openSince, lastOffset: row.baseOffset, lastStableOffset: 0)
        } else {
            // The transaction's records are below `compactedOffset`, or it had no records.
            oldMarkers.insert(row.baseOffset)
        }
    }

    /// Compares the log with the stored producers and aborted transactions.
    ///
    /// - Returns: The first offset of each open transaction in this partition, keyed by producer ID.
    func finish(
        producers: [ProducerEntry], aborted rows: [AbortedTransaction], _ report: inout BrokerCheckReport
    ) -> [Int64: Int64] {
        checkEnds(&report)
        // The producer state cannot be derived from a log that contains a corrupt batch.
        guard !hasBrokenBatch else { return [:] }
        checkAborted(rows, &report)
        var open: [Int64: Int64] = [:]
        for entry in producers {
            if let first = entry.transactionFirstOffset { open[entry.producerID] = first }
            check(entry, &report)
        }
        let known = Set(producers.map(\.producerID))
        for (producerID, producer) in seen.sorted(by: { $0.key < $1.key }) where !known.contains(producerID) {
            guard let first = producer.openSince else { continue }
            report.add(
                place,
                "The log has an open transaction of producer \(producerID) from offset \(first), but the producer "
                    + "has no stored state. Consumers would treat the transaction as committed.",
                nextStep: CheckAdvice.restore)
        }
        return open
    }

    private func checkEnds(_ report: inout BrokerCheckReport) {
        let end = previousLastOffset.map { $0 + 1 } ?? 0
        if partition.nextOffset > end, partition.logStartOffset < partition.nextOffset {
            report.add(
                place,
                "The stored end offset is \(partition.nextOffset), but the batches end at \(end). "
                    + "The newest batches are missing.",
                nextStep: CheckAdvice.restore)
        }
        if partition.logStartOffset > max(end, partition.nextOffset) {
            report.add(
                place,
                "The log starts at \(partition.logStartOffset), after its end at \(max(end, partition.nextOffset)).",
                nextStep: CheckAdvice.restore)
        }
    }

    private func check(_ entry: ProducerEntry, _ report: inout BrokerCheckReport) {
        let log = seen[entry.producerID]
        if let epoch = log?.epoch, epoch > entry.epoch {
            report.add(
                place,
                "Producer \(entry.producerID) wrote with epoch \(epoch), but its stored epoch is \(entry.epoch). "
                    + "A fenced producer could write.", nextStep: CheckAdvice.restore)
        }
        if let last = entry.batches.last?.lastOffset {
            if last >= endOffset {
                report.add(
                    place,
                    "The stored state of producer \(entry.producerID) has a batch up to offset \(last), but the log "
                        + "ends at \(endOffset). Acknowledged records are missing.", nextStep: CheckAdvice.restore)
            } else if let written = log?.lastOffset, written > last {
                report.add(
                    place,
                    "Producer \(entry.producerID) wrote up to offset \(written), but its stored state ends at \(last). "
                        + "It could write the same records twice.", nextStep: CheckAdvice.restore)
            }
        }
        let logOpen = log?.openSince.map { max($0, partition.logStartOffset) }
        switch (entry.transactionFirstOffset, logOpen) {
        case (let stored?, nil) where stored >= partition.logStartOffset && stored < endOffset:
            // The transaction's records may have been deleted when the log start offset advanced.
            guard stored > partition.logStartOffset else { return }
            report.add(
                place,
                "The stored state of producer \(entry.producerID) has an open transaction from offset \(stored), "
                    + "but the log has none. This would block read_committed consumers.", nextStep: CheckAdvice.restore)
        case (nil, let first?):
            report.add(
                place,
                "The log has an open transaction of producer \(entry.producerID) from offset \(first), but it is "
                    + "stored as ended. Consumers would treat it as committed.", nextStep: CheckAdvice.restore)
        case (let stored?, let first?) where stored > first:
            report.add(
                place,
                "The open transaction of producer \(entry.producerID) begins at offset \(first), but its stored first "
                    + "offset is \(stored). Consumers would treat its first records as committed.",
                nextStep: CheckAdvice.restore)
        default: break
        }
    }

    private func checkAborted(_ rows: [AbortedTransaction], _ report: inout BrokerCheckReport) {
        let stored = Dictionary(rows.map { ($0.lastOffset, $0) }, uniquingKeysWith: { first, _ in first })
        for (offset, transaction) in aborted.sorted(by: { $0.key < $1.key }) where offset >= partition.logStartOffset {
            guard let row = stored[offset], row.producerID == transaction.producerID,
                row.firstOffset <= transaction.firstOffset
            else {
                report.add(
                    place,
                    "The transaction of producer \(transaction.producerID) from offset \(transaction.firstOffset) was "
                        + "aborted at \(offset), but is missing from the aborted list. Consumers would treat it as "
                        + "committed.",
                    nextStep: CheckAdvice.restore)
                continue
            }
        }
        for row in rows where row.lastOffset >= partition.logStartOffset {
            guard aborted[row.lastOffset] == nil, !oldMarkers.contains(row.lastOffset) else { continue }
            report.add(
                place,
                "The aborted list has a transaction of producer \(row.producerID) that ends at offset "
                    + "\(row.lastOffset), where there is no marker. Consumers would skip committed records.",
                nextStep: CheckAdvice.restore)
        }
    }
}
