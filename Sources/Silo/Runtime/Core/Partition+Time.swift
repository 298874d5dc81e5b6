package import OrchestraCore
import OrchestraGrains

/// The time-driven work of a partition: deadlines, timers and eviction.
extension Partition {
    /// The clock skew between silos that is tolerated without a warning.
    private static let toleratedLead = Duration.seconds(60)

    /// The result of one tick, including the time at which the next tick is needed.
    package struct TickResult: Sendable {
        /// The errors for calls and queries that have timed out.
        package var replies = PendingReplies()
        /// The number of abandoned in-memory turns. `inMemoryTurns` contains the turns that start in their place.
        package var abandonedTurns = 0
        package var inMemoryTurns: [InMemoryActivations.Start] = []
        /// The number of grains that were evicted because they were idle or exceeded the ``BufferBudget``.
        package var collected = 0
        /// Whether the silo's state has crossed its memory limit, in either direction, since the last tick.
        package var hasCrossedBudget = false
        /// The amount by which the partition's time is ahead of the clock. It is set only when the tolerance is first
        /// exceeded.
        package var lead: Duration?
        /// The time at which the next timer, retry or position commit is due. It may be in the past.
        package var nextWork: ContinuousClock.Instant?
        /// The time at which to check the end offset of the changelog. It may be in the past.
        package var nextEndCheck: ContinuousClock.Instant?
        /// The time of the next tick. While a caller is waiting, this is the current time.
        package var next: ContinuousClock.Instant?
    }

    package mutating func tick(at now: Now, isOverBudget: Bool) -> TickResult {
        var result = TickResult()
        result.replies.reject(mailbox.removeExpired(at: now.instant), OrchestraError.late)
        let started = backlogs.isEmpty ? inFlight : inFlight + backlogs.startedCalls
        result.replies.reject(started.filter { $0.deadline <= now.instant && !$0.isAnswered }) { request in
            OrchestraError(
                .outcomeUnknown, "\(request.method) of \(request.grain) timed out after it had started.",
                nextStep: "Retry the call with the same request id.")
        }
        for query in waiters.removeExpired(at: now.instant) {
            let error = OrchestraError(.deadlineExceeded, "A query of \(query.grain) timed out while waiting.")
            result.replies.lostQueries.append((query, error))
        }
        abandonExpiredInMemoryTurns(at: now.instant, &result)
        result.hasCrossedBudget = self.isOverBudget != isOverBudget
        self.isOverBudget = isOverBudget
        let isAwaited = !mailbox.isEmpty || !started.isEmpty || inMemory.callCount > 0
        if isServing {
            result.nextWork = nextWork(at: now)
            result.lead = noticeLead(at: now)
        }
        if lifecycle.state == .following { result.nextEndCheck = reading?.nextEndCheck }
        let collection = collectIdleGrains(at: now.instant, &result.collected)
        result.collected += inMemory.discardExcessBuffers(at: now.instant)
        let due = [result.nextWork, result.nextEndCheck, waiters.nextScan, inMemory.nextBufferScan, collection]
        result.next = isAwaited ? now.instant : due.reduce(nil) { .earliest($0, $1) }
        return result
    }

    private mutating func noticeLead(at now: Now) -> Duration? {
        let lead = state.time(at: now).duration(since: now.wall)
        let wasAhead = isAhead
        isAhead = lead > Partition.toleratedLead
        return isAhead && !wasAhead ? lead : nil
    }

    private mutating func nextWork(at now: Now) -> ContinuousClock.Instant? {
        var next = obstructedUntil
        if next == nil, !holdsTimers, let due = state.nextDue {
            next = now.instant + Partition.wait(for: due, from: state.time(at: now))
        }
        if let pausedUntil { return .earliest(next, pausedUntil) }
        next = .earliest(next, backlogs.nextRetry)
        if let recordsBlockedUntil { return .earliest(next, recordsBlockedUntil) }
        return .earliest(next, positionsAheadSince.map { $0 + Partition.positionDelay })
    }

    /// Returns the delay until `due`. It is capped at one hour, because the wall clock may jump and a distant time may
    /// overflow.
    package static func wait(for due: Timestamp, from now: Timestamp) -> Duration {
        let hour = Duration.seconds(3_600)
        guard due > now else { return .zero }
        guard due < now.advanced(by: hour) else { return hour }
        return .milliseconds(due.millisecondsSinceEpoch - now.millisecondsSinceEpoch)
    }

    /// Evicts the grains that have been unused for at least half of the idle time.
    ///
    /// - Returns: The time of the next eviction.
    private mutating func collectIdleGrains(
        at instant: ContinuousClock.Instant, _ count: inout Int
    ) -> ContinuousClock.Instant {
        let period = limits.idleTime / 2
        let last = collectedAt ?? instant
        guard instant - last >= period else {
            collectedAt = last
            return last + period
        }
        collectedAt = instant
        count = state.dropIdle() + inMemory.collect(idleSince: instant - period)
        return instant + period
    }
}

extension ContinuousClock.Instant? {
    /// Returns the earlier of two instants, where `nil` means never.
    package static func earliest(_ one: Self, _ other: Self) -> Self {
        guard let one, let other else { return one ?? other }
        return Swift.min(one, other)
    }
}
