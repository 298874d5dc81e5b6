import DequeModule
package import OrchestraCore

/// A queue of commands that are waiting for their turns, bounded by count and by size.
package struct CallMailbox: Sendable {
    private var calls: Deque<PendingCall> = []
    private var capacity: Capacity

    package init(maximumCount: Int, maximumBytes: Int) {
        capacity = Capacity(maximumCount: maximumCount, maximumBytes: maximumBytes)
    }

    package var isEmpty: Bool { calls.isEmpty }
    package var count: Int { calls.count }

    /// Adds a command to the queue.
    ///
    /// - Throws: ``OrchestraError`` with `overloaded` if the mailbox, or the tenant's share of it, is full.
    package mutating func add(_ call: PendingCall) throws(OrchestraError) {
        try reserve(call)
        calls.append(call)
    }

    /// Returns calls to the front of the queue.
    ///
    /// - Returns: The calls that no longer fit, with their errors.
    mutating func putBack(_ returned: [PendingCall]) -> [(call: PendingCall, error: OrchestraError)] {
        var accepted: [PendingCall] = []
        var refused: [(call: PendingCall, error: OrchestraError)] = []
        for call in returned {
            do {
                try reserve(call)
                accepted.append(call)
            } catch {
                refused.append((call, error))
            }
        }
        calls.prepend(contentsOf: accepted)
        return refused
    }

    func contains(where isMatch: (PendingCall) -> Bool) -> Bool { calls.contains(where: isMatch) }

    private mutating func reserve(_ call: PendingCall) throws(OrchestraError) {
        guard capacity.acquire(bytes: call.size, for: call.request.capacityHolder) else {
            throw OrchestraError(
                .overloaded,
                "The partition of \(call.request.grain) already has \(calls.count) queued commands "
                    + "(\(capacity.bytes) bytes).",
                nextStep: "Try again later.")
        }
    }

    /// Removes and returns the oldest calls whose callers are still waiting.
    package mutating func dequeue(maximum: Int) -> [PendingCall] {
        var taken: [PendingCall] = []
        while taken.count < maximum, let call = calls.popFirst() {
            release(call)
            if !call.isAnswered { taken.append(call) }
        }
        return taken
    }

    /// Removes and returns the oldest calls that match a condition and whose callers are still waiting.
    mutating func dequeue(maximum: Int, where isIncluded: (PendingCall) -> Bool) -> [PendingCall] {
        var taken: [PendingCall] = []
        for call in exchange(&calls, with: []) {
            guard taken.count < maximum, isIncluded(call) else {
                calls.append(call)
                continue
            }
            release(call)
            if !call.isAnswered { taken.append(call) }
        }
        return taken
    }

    /// Removes and returns the calls that have expired or were cancelled. Their turns have not started.
    package mutating func removeExpired(at now: ContinuousClock.Instant) -> [PendingCall] {
        guard calls.contains(where: { $0.deadline <= now || $0.isAnswered }) else { return [] }
        // A call can be cancelled at any moment, so each one is examined only once.
        var expired: [PendingCall] = []
        for call in exchange(&calls, with: []) {
            if call.deadline <= now || call.isAnswered {
                release(call)
                expired.append(call)
            } else {
                calls.append(call)
            }
        }
        return expired
    }

    private mutating func release(_ call: PendingCall) {
        capacity.release(bytes: call.size, for: call.request.capacityHolder)
    }
}
