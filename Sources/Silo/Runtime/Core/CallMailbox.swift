import DequeModule
package import OrchestraCore

/// A queue of commands that are waiting for their turns, bounded by count and by size.
package struct CallMailbox: Sendable {
    private var calls: Deque<PendingCall> = []
    private var bytes = 0
    private let maximumCount: Int
    private let maximumBytes: Int

    package init(maximumCount: Int, maximumBytes: Int) {
        self.maximumCount = maximumCount
        self.maximumBytes = maximumBytes
    }

    package var isEmpty: Bool { calls.isEmpty }
    package var count: Int { calls.count }

    /// Adds a command to the queue.
    ///
    /// - Throws: ``OrchestraError`` with `overloaded` if the mailbox is full.
    package mutating func add(_ call: PendingCall) throws(OrchestraError) {
        guard calls.count < maximumCount, bytes + call.size <= maximumBytes || calls.isEmpty else {
            throw OrchestraError(
                .overloaded,
                "The partition of \(call.request.grain) already has \(calls.count) queued commands (\(bytes) bytes).",
                nextStep: "Try again later.")
        }
        calls.append(call)
        bytes += call.size
    }

    /// Removes and returns the oldest calls whose callers are still waiting.
    package mutating func dequeue(maximum: Int) -> [PendingCall] {
        var taken: [PendingCall] = []
        while taken.count < maximum, let call = calls.popFirst() {
            bytes -= call.size
            if !call.isAnswered { taken.append(call) }
        }
        return taken
    }

    /// Removes and returns the calls that have expired or were cancelled. Their turns have not started.
    package mutating func removeExpired(at now: ContinuousClock.Instant) -> [PendingCall] {
        guard calls.contains(where: { $0.deadline <= now || $0.isAnswered }) else { return [] }
        let expired = calls.filter { $0.deadline <= now || $0.isAnswered }
        calls.removeAll { $0.deadline <= now || $0.isAnswered }
        bytes = calls.reduce(0) { $0 + $1.size }
        return Array(expired)
    }
}
