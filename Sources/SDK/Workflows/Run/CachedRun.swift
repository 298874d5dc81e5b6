import Synchronization

/// A run that the in-memory value of its workflow grain keeps between turns.
///
/// When the silo drops the grain from its cache, the run is evicted, and the next turn replays the journal. The
/// ``RunCache`` can evict an idle run earlier.
struct CachedRun: Sendable {
    private final class Holder: Sendable {
        let run: WorkflowRun
        let claims = Atomic(0)

        init(_ run: WorkflowRun) { self.run = run }

        deinit { run.evict() }
    }

    private let holder: Holder
    private var claims = 0

    init(_ run: WorkflowRun) { holder = Holder(run) }

    /// Claims the run in order to advance it. Afterwards, copies of the earlier value can no longer claim it.
    ///
    /// If a turn does not commit, the grain falls back to such a copy. Its run has seen uncommitted events and must not
    /// be reused.
    ///
    /// - Returns: `nil` if another copy has advanced the run, or if the ``RunCache`` has evicted it.
    mutating func claim() -> WorkflowRun? {
        guard holder.claims.compareExchange(expected: claims, desired: claims + 1, ordering: .relaxed).exchanged else {
            // The run's replacement must not be refused because of it.
            holder.run.reservation?.close()
            return nil
        }
        claims += 1
        return holder.run.reservation?.markActive() == false ? nil : holder.run
    }
}
