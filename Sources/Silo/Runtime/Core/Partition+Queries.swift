package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// Looks up the state for queries, and registers the queries that have to wait.
extension Partition {
    package enum QueryLookup: Sendable {
        /// The grain's committed state.
        ///
        /// - Parameters:
        ///   - record: The committed record, or `nil` if the grain has no state.
        ///   - live: The decoded state, if it is cached.
        ///   - claim: The offset of the claim under which the state was read.
        ///   - lists: The grain's lists, if the query reads one.
        case at(record: GrainStateRecord?, live: (any Grain)?, claim: Int64, lists: ListStore)
        case wait(QueryWait)
        /// The grain must first be loaded from the local store.
        case notResident
        case failed(OrchestraError)
    }

    /// Returns the committed state for a query, or a wait if the query cannot run yet.
    ///
    /// Set `hasWaited` if the query has already waited. It then does not wait for another commit in progress, because a
    /// busy grain is always committing.
    mutating func lookUp(
        _ request: GrainCallRequest, readsList: Bool, hasWaited: Bool = false,
        until deadline: ContinuousClock.Instant
    ) -> QueryLookup {
        if let failure { return .failed(failure) }
        guard isServing else { return wait(request, deadline, for: .serving) }
        if let after = request.after {
            guard let position = tenantOffsets(for: request.grain)[after.topic] else {
                return .failed(
                    OrchestraError(
                        .invalidArgument, "\"\(after.topic)\" is not an input topic of \(request.grain.type)."))
            }
            if position < after.offset { return wait(request, deadline, for: .positions([after.topic: after.offset])) }
        }
        // The commit in progress may have caused the turn that is reading. A commit never waits for a turn, so this
        // cannot deadlock.
        if request.kind == .read, !hasWaited, committing.contains(request.grain) {
            return wait(request, deadline, for: .commit)
        }
        guard state.isResident(request.grain) else { return .notResident }
        switch state.grains[request.grain] {
        case .unreadable(let reason): return .failed(GrainJob.quarantined(request.grain, reason))
        case .readable(let record) where record.state != nil:
            if let newerThan = request.newerThan, UInt64(clamping: record.version) <= newerThan {
                return wait(request, deadline, for: .commit)
            }
            return .at(
                record: record, live: state.liveGrain(request.grain), claim: claim,
                lists: state.lists.only(readsList ? record.lists : [], of: request.grain))
        case .readable, nil:
            // A long poll waits for the grain to appear.
            if request.newerThan == 0 { return wait(request, deadline, for: .commit) }
            return .at(record: nil, live: nil, claim: claim, lists: ListStore())
        }
    }

    private mutating func wait(
        _ request: GrainCallRequest, _ deadline: ContinuousClock.Instant, for condition: QueryWaiters.Condition
    ) -> QueryLookup {
        let wait = QueryWait(grain: request.grain, deadline: deadline)
        do throws(OrchestraError) {
            try waiters.add(wait, until: condition)
            return .wait(wait)
        } catch {
            return .failed(error)
        }
    }

    /// Returns a wait that ends when the inputs have been processed up to `ends`, or `nil` if they already have been.
    package mutating func wait(
        _ request: GrainCallRequest, until deadline: ContinuousClock.Instant, for ends: [String: Int64]
    ) throws(OrchestraError) -> QueryWait? {
        if let failure { throw failure }
        let offsets = tenantOffsets(for: request.grain)
        if isServing, ends.allSatisfy({ offsets[$0.key, default: 0] >= $0.value }) { return nil }
        let wait = QueryWait(grain: request.grain, deadline: deadline)
        try waiters.add(wait, until: .positions(ends))
        return wait
    }

    /// Removes and returns the queries that a commit of these grains, or the current offsets, may satisfy.
    mutating func removeReadyQueries(committed: some Sequence<GrainID>) -> [QueryWait] {
        waiters.removeReady(committed: committed) { [backlogs, processedOffsets] grain in
            backlogs.processedOffsets(for: grain, shared: processedOffsets)
        }
    }
}
