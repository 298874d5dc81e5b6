import OrchestraCore

/// The lease that allows a silo to serve requests from its cached state. While it is held, no other silo can have
/// changed this silo's committed state.
///
/// Each committed heartbeat renews the lease, measured from the time at which the heartbeat was *sent*. A new owner
/// first fences this silo, so that no more heartbeats commit, and then waits until the last lease has expired. The
/// clock keeps running while a process is paused, so a silo that resumes sees that its lease has expired. The only
/// assumption is that all clocks run at about the same rate.
actor ServingLease: SiloActor {
    /// The time for which one heartbeat renews the lease.
    static let duration = Duration.seconds(2)
    /// The additional time that a new owner waits, to allow for clock drift.
    static let margin = Duration.milliseconds(100)

    let executor: any SerialExecutor
    private let clocks: Clocks
    private let time: TimeKeeper
    private var until: ContinuousClock.Instant?
    private var hasEnded = false
    private var waiting: [OneShot<Void>] = []
    /// Counts the epochs of the silo's producer. State that was read in one epoch must not be returned in another.
    private(set) var epoch = 0

    /// Creates a lease that requests a tick from `time` whenever a caller starts waiting.
    init(clocks: Clocks, time: TimeKeeper) {
        self.clocks = clocks
        self.time = time
        executor = time.executor
    }

    var isHeld: Bool { until.map { clocks.monotonic() < $0 } ?? false }

    /// The number of callers that are waiting for the lease.
    var waitingCount: Int { waiting.count }

    /// Whether the lease is held, and has not been revoked since `epoch`.
    func isHeld(in epoch: Int) -> Bool { self.epoch == epoch && isHeld }

    /// Revokes the lease because the producer's epoch has ended. Other silos may now change the committed state.
    func revoke() {
        until = nil
        epoch += 1
    }

    /// Renews the lease after a heartbeat that was sent at `sentAt` has been committed.
    func renew(sentAt: ContinuousClock.Instant) {
        until = max(until ?? sentAt, sentAt + ServingLease.duration)
        tick()
    }

    /// Waits until the lease is held.
    ///
    /// - Returns: `false` if the deadline passes or the task is cancelled. The deadline is checked once per tick.
    func waitUntilHeld(deadline: ContinuousClock.Instant) async -> Bool {
        while !isHeld {
            guard !Task.isCancelled, !hasEnded, clocks.monotonic() < deadline else { return false }
            let wait = OneShot<Void>()
            waiting.append(wait)
            await time.requestTick()
            await wait.value(ifCancelled: ())
        }
        return true
    }

    /// Releases all waiters because the silo has stopped.
    func end() {
        hasEnded = true
        tick()
    }

    /// Wakes all waiters so that they can check their deadlines. Call it on every tick while there are waiters.
    ///
    /// - Returns: Whether there were any waiters.
    @discardableResult
    func tick() -> Bool {
        let waiting = exchange(&waiting, with: [])
        for wait in waiting { wait.resolve(()) }
        return !waiting.isEmpty
    }
}
