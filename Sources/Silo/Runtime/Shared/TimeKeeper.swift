import OrchestraCore

/// Runs a silo's ticks. A tick is a check of deadlines, reminders, the lease and the placement of partitions.
///
/// Between ticks, the time keeper sleeps until work is due or a tick is requested.
actor TimeKeeper: SiloActor {
    let executor: any SerialExecutor
    private let tick: Duration
    private let clocks: Clocks
    private let notification = AsyncNotification()
    private var isTickRequested = false
    private var hasChanged = false

    init(tick: Duration, clocks: Clocks, on executor: any SerialExecutor) {
        self.tick = tick
        self.clocks = clocks
        self.executor = executor
    }

    /// Requests a tick within one tick interval. Call this when there is a new deadline, delay or running turn.
    func requestTick() {
        if !isTickRequested { notification.notify() }
        isTickRequested = true
    }

    /// Requests a call of ``SiloPartitions/reconcile()``, because one of its inputs has changed.
    func requestReconcile() {
        hasChanged = true
        requestTick()
    }

    /// Runs ticks until the task is cancelled or the clock throws a cancellation error.
    func run(_ partitions: SiloPartitions, _ lease: ServingLease) async throws {
        var plan = TimePlan(tick: tick)
        while !Task.isCancelled {
            let hasChanged = begin()
            let now = clocks.monotonic()
            var due = await partitions.tick(at: now)
            if await lease.tick() { due = now }
            if plan.reconciles(at: now, isWanted: hasChanged) { await partitions.reconcile() }
            let pause = plan.delay(at: now, due: due)
            if pause > tick {
                guard try await wait(pause) else { continue }
                // Delay the requested tick by one tick interval, so that it also serves any further requests.
            }
            try await clocks.sleep(tick)
        }
    }

    /// Clears the pending requests at the start of a tick.
    ///
    /// - Returns: Whether a reconciliation was requested.
    func begin() -> Bool {
        defer {
            isTickRequested = false
            hasChanged = false
        }
        return hasChanged
    }

    /// Waits for the duration or until a tick is requested.
    ///
    /// - Returns: Whether a tick was requested.
    func wait(_ duration: Duration) async throws -> Bool {
        try await notification.wait(atMost: duration, clocks)
        return isTickRequested
    }
}
