package import OrchestraCore

/// A bounded set of queries that are waiting for a newer version of their grain, for records to be processed, or for
/// the partition to be served.
package struct QueryWaiters: Sendable {
    /// The event that a query waits for.
    package enum Condition: Sendable {
        /// The next commit of its grain.
        case commit
        /// Each of these topics has been processed up to the given offset.
        case positions([String: Int64])
        /// The partition is being served.
        case serving
    }

    private var forCommit: [GrainID: [QueryWait]] = [:]
    private var forPositions: [(wait: QueryWait, positions: [String: Int64])] = []
    private var forServing: [QueryWait] = []
    private var capacity: Capacity
    /// The time of the next scan for expired queries, or `nil` to scan at the next tick.
    package private(set) var nextScan: ContinuousClock.Instant?
    /// The end of the pause that follows a scan.
    private var earliestScan: ContinuousClock.Instant?

    package init(limit: Int) {
        capacity = Capacity(maximumCount: limit)
    }

    package var count: Int { capacity.count }

    /// Adds a waiting query.
    ///
    /// - Throws: ``OrchestraError`` with `overloaded` if the limit, or the tenant's share of it, has been reached.
    package mutating func add(_ wait: QueryWait, until condition: Condition) throws(OrchestraError) {
        guard capacity.acquire(for: wait.grain.capacityHolder) else {
            throw OrchestraError(
                .overloaded, "The partition of \(wait.grain) already has \(count) waiting queries.",
                nextStep: "Try again later.")
        }
        nextScan = nextScan.map { min($0, max(wait.deadline, earliestScan ?? wait.deadline)) }
        switch condition {
        case .commit: forCommit[wait.grain, default: []].append(wait)
        case .positions(let positions): forPositions.append((wait, positions))
        case .serving: forServing.append(wait)
        }
    }

    /// Removes and returns the queries that a commit of these grains, or the new positions, may satisfy.
    package mutating func removeReady(
        committed: some Sequence<GrainID>, processedOffsets: (GrainID) -> [String: Int64]
    ) -> [QueryWait] {
        var ready: [QueryWait] = []
        if !forCommit.isEmpty {
            for grain in committed {
                if let waits = forCommit.removeValue(forKey: grain) { ready += waits }
            }
        }
        if !forPositions.isEmpty {
            let place = forPositions.partition { waiter in
                let offsets = processedOffsets(waiter.wait.grain)
                return waiter.positions.allSatisfy { offsets[$0.key, default: 0] >= $0.value }
            }
            ready += forPositions[place...].map(\.wait)
            forPositions.removeSubrange(place...)
        }
        release(ready)
        return ready
    }

    /// Removes and returns all waiting queries.
    package mutating func removeAll() -> [QueryWait] {
        // Sort by name so that simulation runs are deterministic.
        let waits = forCommit.sorted { $0.key.description < $1.key.description }.flatMap(\.value)
        let all = waits + forPositions.map(\.wait) + forServing
        forCommit = [:]
        forPositions = []
        forServing = []
        capacity.releaseAll()
        return all
    }

    /// Makes the next call of ``removeExpired(at:)`` look for cancelled queries.
    mutating func requestScan() { nextScan = nil }

    /// The interval between scans for cancelled queries.
    private static let scanInterval = Duration.seconds(1)

    /// Removes and returns the expired queries and, periodically, the cancelled ones.
    package mutating func removeExpired(at now: ContinuousClock.Instant) -> [QueryWait] {
        guard now >= nextScan ?? now else { return [] }
        let isOver = { (wait: QueryWait) in wait.deadline <= now || wait.isOver }
        var expired: [QueryWait] = []
        // Evaluate `isOver` once for each query, because a concurrent cancellation can change its result.
        func removingExpired(_ waits: [QueryWait]) -> [QueryWait] {
            var kept: [QueryWait] = []
            for wait in waits {
                if isOver(wait) { expired.append(wait) } else { kept.append(wait) }
            }
            return kept
        }
        for (grain, waits) in forCommit where waits.contains(where: isOver) {
            let kept = removingExpired(waits)
            forCommit[grain] = kept.isEmpty ? nil : kept
        }
        let place = forPositions.partition { isOver($0.wait) }
        expired += forPositions[place...].map(\.wait)
        forPositions.removeSubrange(place...)
        forServing = removingExpired(forServing)
        release(expired)
        let rest = [Array(forCommit.values.joined()), forPositions.map(\.wait), forServing].joined()
        let due = rest.reduce(now + QueryWaiters.scanInterval) { min($0, $1.deadline) }
        let pauseEnd = now + .minimumSweepInterval(itemCount: count)
        earliestScan = pauseEnd
        nextScan = rest.isEmpty ? nil : max(due, pauseEnd)
        return expired
    }

    private mutating func release(_ waits: [QueryWait]) {
        for wait in waits { capacity.release(for: wait.grain.capacityHolder) }
    }
}
