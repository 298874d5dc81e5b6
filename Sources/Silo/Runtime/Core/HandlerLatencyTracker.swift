import Synchronization

/// Tracks the average duration of a grain type's synchronous handlers.
///
/// Calls arrive on the event loop of the node's connections, which gossip and the whole silo share. Handlers that are
/// consistently fast run directly on that event loop. Slow handlers, and handlers that have not been measured yet, run
/// in tasks.
package final class HandlerLatencyTracker: Sendable {
    /// The average duration below which handlers run on the event loop, in nanoseconds.
    ///
    /// Above this limit, the overhead of a task is insignificant, and tasks can use all cores. One socket read delivers
    /// at most a few thousand calls, so they block the event loop for less than the timeout of a membership probe.
    private static let limit: Int64 = 20_000
    /// The approximate number of calls in the moving average.
    private static let span: Int64 = 64
    /// The cap on one sample, in nanoseconds. On a busy machine, any handler can be preempted for milliseconds.
    private static let longest = 50 * limit
    /// A duration that preemption cannot explain. Blocking for a few times longer would cost the silo its lease.
    private static let stall = Duration.milliseconds(500)
    /// The number of calls that run in tasks after a stall, regardless of their speed.
    private static let probation = 1_000_000

    /// The moving average, in nanoseconds. If two calls finish concurrently, one sample may be lost.
    private let average = Atomic<Int64>(2 * HandlerLatencyTracker.limit)
    private let callsOnProbation = Atomic(0)

    package init() {}

    package var isQuick: Bool { average.load(ordering: .relaxed) < HandlerLatencyTracker.limit && !isOnProbation }

    private var isOnProbation: Bool { callsOnProbation.load(ordering: .relaxed) > 0 }

    package func record(_ duration: Duration) {
        if duration >= HandlerLatencyTracker.stall {
            callsOnProbation.store(HandlerLatencyTracker.probation, ordering: .relaxed)
        } else if isOnProbation {
            callsOnProbation.subtract(1, ordering: .relaxed)
        }
        let before = average.load(ordering: .relaxed)
        let counted = min(duration.nanoseconds, HandlerLatencyTracker.longest)
        average.store(before + (counted - before) / HandlerLatencyTracker.span, ordering: .relaxed)
    }
}
