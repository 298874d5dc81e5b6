/// Schedules a silo's time-driven work. This type performs no I/O.
///
/// The silo wakes up when work is due, when a component requests it, or after ``maximumDelay``. Wake-ups are at least
/// one tick apart, so a busy silo wakes up once per tick and an idle silo rarely does.
package struct TimePlan: Sendable {
    /// The minimum number of ticks between two reconciliations of the partitions with the view and the heartbeats.
    package static let reconcileTicks = 5
    /// The interval after which the silo reconciles even if no change was reported. It also checks the wall clock then,
    /// because that clock may jump.
    package static let maximumDelay = Duration.seconds(2)

    private let tick: Duration
    private var lastReconcile: ContinuousClock.Instant?
    private var wantsReconcile = false

    /// Creates a schedule. `tick` is its resolution, which is the longest that due work can be delayed.
    package init(tick: Duration) {
        self.tick = tick
    }

    /// Returns whether to reconcile the partitions now. `isWanted` indicates that something changed since the last
    /// call.
    package mutating func reconciles(at now: ContinuousClock.Instant, isWanted: Bool) -> Bool {
        wantsReconcile = wantsReconcile || isWanted
        guard nextReconcile.map({ $0 <= now }) ?? true else { return false }
        lastReconcile = now
        wantsReconcile = false
        return true
    }

    /// Returns the delay before the next wake-up. `due` is the time of the earliest scheduled work, if there is any.
    package func delay(at now: ContinuousClock.Instant, due: ContinuousClock.Instant?) -> Duration {
        let reconcile = nextReconcile ?? now
        return max(min(due ?? reconcile, reconcile) - now, tick)
    }

    private var nextReconcile: ContinuousClock.Instant? {
        lastReconcile.map { $0 + (wantsReconcile ? tick * TimePlan.reconcileTicks : TimePlan.maximumDelay) }
    }
}
