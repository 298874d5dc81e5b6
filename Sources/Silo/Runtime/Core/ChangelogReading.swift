/// Tracks how far a partition's changelog has been read, and whether the reader may have missed a deletion.
///
/// Compaction removes a tombstone `delete.retention.ms` after it first encounters it. A reader that pauses for longer
/// than that, or that needs longer to read the whole changelog, can miss the tombstone and keep the deleted state
/// forever.
///
/// The reader therefore checks the end offset regularly. When it reaches that offset, it has read everything that
/// existed at the time of the check. It must then reach the end offset of a later check within ``window`` of that time.
/// Otherwise it discards its state and reads the changelog again from the beginning.
///
/// The time of a check is the time at which the *request* was sent, because the process can be paused before it
/// receives the response or reaches the offset. An end offset includes the records of open transactions, so those
/// transactions are decided by the time the reader reaches it.
///
/// The clock must keep running while the machine sleeps, and at about the same rate as the broker's clock. A tenth of
/// the retention is reserved for the difference. This type performs no I/O.
package struct ChangelogReading: Sendable {
    /// The number of times per window that a standby checks the end offset.
    private static let checksPerWindow = 4

    /// The maximum age of the last completed check.
    package let window: Duration
    /// The time of the last completed check. Everything that the changelog contained at that time has been read.
    package private(set) var completeAt: ContinuousClock.Instant
    /// The checks whose end offsets have not been reached yet, oldest first. Keeping only the latest would not work,
    /// because a reader that is always slightly behind would never complete it.
    private var checks: [(requestedAt: ContinuousClock.Instant, end: Int64)] = []
    /// The next offset to read.
    package private(set) var next: Int64 = 0
    /// The time at which a standby should next check the end offset.
    package private(set) var nextEndCheck: ContinuousClock.Instant
    /// Whether the last page reached the end. This may never be true for a partition that is written continuously.
    package private(set) var isAtEnd = false
    /// The number of records that have been read.
    package private(set) var count = 0

    /// Creates the state of a reader.
    ///
    /// - Parameters:
    ///   - tombstoneRetention: The changelog's `delete.retention.ms`.
    ///   - start: An instant before the first read, or the instant at which the changelog ended at `offset`.
    ///   - offset: The first offset to read.
    package init(tombstoneRetention: Duration, start: ContinuousClock.Instant, offset: Int64 = 0) {
        next = offset
        window = tombstoneRetention * 9 / 10
        completeAt = start
        nextEndCheck = start + window / ChangelogReading.checksPerWindow
    }

    /// Schedules a standby's next check of the end offset, whether or not the current one succeeds.
    package mutating func scheduleNextCheck(at now: ContinuousClock.Instant) {
        nextEndCheck = now + window / ChangelogReading.checksPerWindow
    }

    /// Records an end offset that was requested at `requestedAt`.
    package mutating func recordEnd(_ end: Int64, requestedAt: ContinuousClock.Instant, at now: ContinuousClock.Instant)
    {
        checks.append((requestedAt, end))
        settle(at: now)
    }

    package mutating func apply(_ page: ChangelogPage, at now: ContinuousClock.Instant) {
        next = max(next, page.next)
        isAtEnd = page.isAtEnd
        count += page.count
        settle(at: now)
    }

    /// The number of offsets left before the most recently checked end. Compaction may have removed some of them.
    package var unread: Int64 { max((checks.last?.end ?? 0) - next, 0) }

    /// Returns whether compaction may have removed unread tombstones. Once the result is `true`, it stays `true`.
    package func isOver(at now: ContinuousClock.Instant) -> Bool { now - completeAt >= window }

    private mutating func settle(at now: ContinuousClock.Instant) {
        while let check = checks.first, next >= check.end {
            checks.removeFirst()
            // A check that completes too late does not count, because a tombstone may already have been missed.
            guard !isOver(at: now) else { return }
            completeAt = max(completeAt, check.requestedAt)
        }
    }
}

/// A sequence of decoded changelog records.
package struct ChangelogPage: Sendable {
    package var changes: [ChangelogChange] = []
    /// The number of records in the page. `bytes` is their total size.
    package var count = 0
    package var bytes = 0
    /// The offset after the last record.
    package var next: Int64 = 0
    /// Whether `next` is the current end of the changelog.
    package var isAtEnd = false
}

extension Partition {
    /// Applies a page of the changelog to the partition's state.
    package mutating func apply(_ page: ChangelogPage, at now: ContinuousClock.Instant) {
        // With a local store, a grain stays on disk until the partition's owner needs it.
        for change in page.changes where state.stored == nil || change.grain == nil { state.restore(change.item) }
        reading?.apply(page, at: now)
    }
}
