package import OrchestraCore
package import OrchestraGrains

/// The in-memory grains of a partition, which exist only while the partition is served.
extension Partition {
    /// Accepts a command for an in-memory grain.
    ///
    /// - Returns: The command's turn, if it can start immediately.
    package mutating func add(
        inMemory call: PendingCall, at now: ContinuousClock.Instant
    ) throws(OrchestraError) -> InMemoryActivations.Start? {
        guard isServing else { throw .moved(number) }
        return try inMemory.add(call, at: now)
    }

    /// Starts a turn that runs inline on the thread that received its call.
    ///
    /// - Returns: The turn, or `nil` if the grain is busy.
    package mutating func begin(
        inline grain: GrainID, at now: ContinuousClock.Instant
    ) throws(OrchestraError) -> InMemoryActivations.Start? {
        guard isServing else { throw .moved(number) }
        return inMemory.begin(here: grain, at: now)
    }

    /// Returns a grain's state after its last finished turn, or `nil` if it has no state.
    package mutating func read(
        inMemory grain: GrainID, at now: ContinuousClock.Instant
    ) throws(OrchestraError) -> (value: any Grain, version: UInt64)? {
        guard isServing else { throw .moved(number) }
        return inMemory.read(grain, at: now)
    }

    /// Registers a query that waits for a newer version of its grain.
    ///
    /// - Returns: The wait, or `nil` if the grain is already newer or the query does not request a newer version.
    package mutating func wait(
        inMemory request: GrainCallRequest, until deadline: ContinuousClock.Instant
    ) throws(OrchestraError) -> QueryWait? {
        guard isServing else { throw .moved(number) }
        guard let newerThan = request.newerThan, inMemory.version(of: request.grain) <= newerThan else { return nil }
        let wait = QueryWait(grain: request.grain, deadline: deadline)
        try waiters.add(wait, until: .commit)
        return wait
    }

    /// Finishes a turn.
    ///
    /// - Returns: The result of ``InMemoryActivations/finish(_:_:turnTime:at:)``, and the queries that were waiting for
    ///   the turn.
    package mutating func finish(
        _ start: InMemoryActivations.Start, _ end: InMemoryActivations.End, turnTime: Timestamp,
        at now: ContinuousClock.Instant
    ) -> (counts: Bool, next: InMemoryActivations.Start?, queries: [QueryWait]) {
        let (counts, next) = inMemory.finish(start, end, turnTime: turnTime, at: now)
        guard counts, waiters.count > 0 else { return (counts, next, []) }
        return (counts, next, removeReadyQueries(committed: CollectionOfOne(start.grain)))
    }

    /// Discards the in-memory grains and fails their calls when the partition is no longer served.
    mutating func discardInMemoryGrains() -> PendingReplies {
        let (waiting, begun) = inMemory.removeAll()
        var replies = PendingReplies(abandoned: begun.compactMap(\.task))
        let moved = OrchestraError.moved(number)
        replies.reject(waiting) { _ in moved }
        replies.reject(begun.lazy.compactMap(\.call), OrchestraError.lost)
        return replies
    }

    /// Abandons the turns whose callers are no longer waiting.
    mutating func abandonExpiredInMemoryTurns(at instant: ContinuousClock.Instant, _ result: inout TickResult) {
        let (waiting, begun, next) = inMemory.removeExpired(at: instant)
        result.inMemoryTurns = next
        result.abandonedTurns = begun.count
        result.replies.abandoned = begun.compactMap(\.task)
        result.replies.reject(waiting, OrchestraError.late)
        result.replies.reject(begun.lazy.compactMap(\.call)) { request in
            OrchestraError(
                .deadlineExceeded,
                "\(request.method) of \(request.grain) timed out, and its changes to the grain were discarded.",
                nextStep: "Increase the timeout. Calls that the handler made may have taken effect.")
        }
    }
}
