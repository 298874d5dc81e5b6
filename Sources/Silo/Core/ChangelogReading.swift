/// How far a partition's changelog has been read, and whether that can still be completed by reading on; a value, without I/O.
///
/// Compaction drops a tombstone `delete.retention.ms` after it first came across it. A reader that stops at some place,
/// and goes on later than that, may never hear of a deletion, and keep what was deleted for ever. The same happens to one
/// that takes that long from the beginning to the end. So a reader must know that it has read *everything* often enough:
/// whatever stood in the changelog at some moment, the moment at which it asked for the end. From one such moment to the
/// time at which it has read all that stood there at the next, less than ``window`` may pass. If more does, what it has
/// read is worth nothing, and it begins at the beginning.
///
/// The moment counts at which the end was *asked for*, not the one at which it was reached or heard of: a process can be
/// paused between any two of these. An end that is asked for counts what open transactions have written, so that has
/// been decided and read when it is reached. The clock must go on while the machine sleeps, and go about as fast as the
/// broker's: a tenth of the retention is left for what they differ.
package struct ChangelogReading: Sendable {
    /// How often a reader that only follows asks for the end.
    private static let questionsPerWindow = 4

    /// How long the last moment may be past.
    package let window: Duration
    /// What stood in the changelog then has been read.
    private var completeAt: ContinuousClock.Instant
    /// The questions for the end, in their order, until all below it has been read. More than one, because a reader that
    /// is always a little behind would never be through with the last.
    private var questions: [(askedAt: ContinuousClock.Instant, end: Int64)] = []
    /// All below this offset has been read.
    package private(set) var next: Int64 = 0
    /// When a reader that only follows asks for the end.
    package private(set) var nextQuestion: ContinuousClock.Instant
    /// Whether the last page reached to the end. A partition that is written to all the time may never be seen to end.
    package private(set) var isAtEnd = false
    /// How many records have been read.
    package private(set) var count = 0

    /// - Parameters:
    ///   - tombstoneRetention: how long the changelog keeps tombstones: `delete.retention.ms`.
    ///   - start: before anything is read.
    package init(tombstoneRetention: Duration, start: ContinuousClock.Instant) {
        window = tombstoneRetention * 9 / 10
        completeAt = start
        nextQuestion = start + window / ChangelogReading.questionsPerWindow
    }

    /// A reader that only follows asks, whether it will be answered or not.
    package mutating func asks(at now: ContinuousClock.Instant) {
        nextQuestion = now + window / ChangelogReading.questionsPerWindow
    }

    /// The end was asked for at an instant, and is this.
    package mutating func answered(_ end: Int64, askedAt: ContinuousClock.Instant, at now: ContinuousClock.Instant) {
        questions.append((askedAt, end))
        settle(at: now)
    }

    package mutating func take(_ page: ChangelogPage, at now: ContinuousClock.Instant) {
        next = max(next, page.next)
        isAtEnd = page.isAtEnd
        count += page.count
        settle(at: now)
    }

    /// How many offsets there still are to the end that was asked for last; compaction may have emptied some.
    package var unread: Int64 { max((questions.last?.end ?? 0) - next, 0) }

    /// Whether tombstones may have been dropped that were not read. It stays so.
    package func isOver(at now: ContinuousClock.Instant) -> Bool { now - completeAt >= window }

    private mutating func settle(at now: ContinuousClock.Instant) {
        while let question = questions.first, next >= question.end {
            questions.removeFirst()
            // Too late: what was read does not become complete any more.
            guard !isOver(at: now) else { return }
            completeAt = max(completeAt, question.askedAt)
        }
    }
}

/// Some records of the changelog, decoded.
package struct ChangelogPage: Sendable {
    package var items: [RestoredItem] = []
    /// How many records it was, and how many bytes.
    package var count = 0
    package var bytes = 0
    /// The offset behind them.
    package var next: Int64 = 0
    /// Whether that is the present end.
    package var isAtEnd = false
}

extension Partition {
    /// Takes in what has been read.
    package mutating func take(_ page: ChangelogPage, at now: ContinuousClock.Instant) {
        for item in page.items { state.restore(item) }
        reading?.take(page, at: now)
    }
}
