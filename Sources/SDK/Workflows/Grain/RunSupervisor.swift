import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Keeps a workflow's function in memory, replays it when necessary, and decides when a function that could not
/// continue is tried again.
struct RunSupervisor: Sendable {
    /// The number of slow runs that may be lost before the function becomes idle. Each of them may have crashed its
    /// silo.
    private static let maximumLongRuns = 5
    /// The limits on reading the journal in one turn. Pages are small because an entry can have a megabyte.
    private static let historyPerTurn = (bytes: 8 << 20, entries: 10_000, page: 16)
    private static let firstPostponement = Backoff(minimum: .milliseconds(200), maximum: .seconds(20))
    /// The time by which each entry of the journal lengthens the interval between two replays.
    private static let replayIntervalPerEntry = Duration.milliseconds(2)
    private static let maximumReplayInterval = Duration.seconds(20)

    /// The version of the function, or 0 if it has not started.
    private(set) var version: Int32
    /// The reason why the function cannot continue.
    private(set) var suspension: Suspension?
    /// The time at which the function runs without a new event.
    var checkAt: Timestamp?
    /// The number of checks since the function was last idle.
    private var checks: Int32
    /// The number of slow runs that were started since the function was last idle.
    private var longRuns: Int32

    /// The running function, if it is cached in memory.
    private var live: CachedRun?
    /// The journal entries that have been read for a replay. Reading a long journal takes several turns.
    private var history: [JournalEntry] = []
    /// Whether the function is being retried after a suspension and has not become idle since.
    private var isRetryingSuspension = false
    /// The delays of a run that has to wait for memory.
    private var postponements = RunSupervisor.firstPostponement
    /// The end of the latest such delay.
    private var postponedUntil: Timestamp?
    /// The time before which the results of a tenant's fan-out do not cause another replay. Fan-outs that evict each
    /// other would otherwise be replayed for every result.
    private var nextReplayAt: Timestamp?

    init(_ state: ExecutionState) {
        version = state.version
        suspension = state.suspension
        checkAt = state.checkAt
        checks = state.checks
        longRuns = state.longRuns
    }

    func save(to state: inout ExecutionState) {
        state.version = version
        state.suspension = suspension
        state.checkAt = checkAt
        state.checks = checks
        state.longRuns = longRuns
    }

    /// Whether the function has not processed all events yet. It may no longer be waiting for some of its pending
    /// steps.
    var isBehind: Bool { suspension != nil || checkAt != nil }

    /// Returns whether the function is waiting for memory.
    func isPostponed(at now: Timestamp) -> Bool { postponedUntil.map { $0 > now } ?? false }

    // MARK: Running the function

    /// Describes what a turn needs from a replay, if there is no cached run.
    struct ReplayNeed {
        /// The number of pending steps, which the replay will await again.
        var pendingCount: Int
        /// Whether the replay may wait for more events.
        var canWait: Bool
    }

    /// Caches the first entry of a new journal, so that the first run need not read it.
    mutating func preload(input: Payload) { history = [.started(input: input)] }

    /// Returns the cached run after delivering the events to it, or else a new run that replays the journal.
    ///
    /// - Returns: `nil` if the function cannot run in this turn.
    mutating func run(
        delivering events: [HistoryEvent], from origin: GetReplayOrigin.Reply, of workflow: WorkflowInstance,
        need: ReplayNeed, turn: inout Turn
    ) throws -> WorkflowRun? {
        let catalog = turn.workflows
        // A slow run would never become idle if every turn replayed it from the start.
        if let run = live?.claim(), !catalog.alwaysReplays || run.isKnownToTakeLong {
            run.deliver(events)
            return run
        }
        guard !workflow.isVacant else { return nil }
        guard longRuns < RunSupervisor.maximumLongRuns else {
            let reason =
                "The workflow's function was started \(longRuns) times and never became idle. Each time, its silo "
                + "crashed or the function computed for too long."
            try suspendUntilResumed(workflow, reason: reason, turn: &turn)
            return nil
        }
        var reservation: RunCache.Reservation?
        if Tenant(owning: turn.key) != .none {
            reservation = reserveRoom(for: need, turn)
            guard reservation != nil else { return nil }
        }
        guard try readHistory(from: origin.firstEntry, turn) else {
            // The silo caches the entries that were read only if the turn changes the state, so the time must differ.
            checkAt = turn.now.advanced(by: .milliseconds(1))
            return nil
        }
        let interval = RunSupervisor.replayIntervalPerEntry * (history.count - 1)
        nextReplayAt = turn.now + min(interval, RunSupervisor.maximumReplayInterval)
        let journal = WorkflowJournal(origin, exchange(&history, with: []))
        do throws(OrchestraError) {
            let started = try journal.begin(workflow.name, id: turn.key, catalog, reservation: reservation)
            version = Int32(started.version)
            live = CachedRun(started.run)
            return live?.claim()
        } catch  where error.code == .memoryExhausted {
            postpone(turn)
            return nil
        } catch {
            try suspend(workflow, for: error, turn: &turn)
            return nil
        }
    }

    /// Reserves room in the cache for a new run of a tenant's workflow, or else schedules another try.
    private mutating func reserveRoom(for need: ReplayNeed, _ turn: Turn) -> RunCache.Reservation? {
        live = nil
        let earliest = [nextReplayAt, postponedUntil].compactMap(\.self).max() ?? turn.now
        if need.canWait, earliest > turn.now, !turn.workflows.alwaysReplays {
            checkAt = checkAt ?? earliest
            return nil
        }
        let tenant = Tenant(owning: turn.key)
        let limit = turn.environment.limits.cachedStepQuota(of: tenant)
        let reservation = turn.workflows.runCache.reserve(need.pendingCount, for: tenant, limit: limit)
        if reservation == nil { postpone(turn) }
        return reservation
    }

    /// Drops a run for which the silo has no memory yet, and replays it later. The workflow is not suspended.
    mutating func postpone(_ turn: Turn) {
        evictRun()
        longRuns = 0
        // The replay that gets the memory must be checked soon, because it keeps the memory until then.
        checks = 0
        // Without jitter, the runs that were postponed together would return together, and only one would continue.
        // A burst of events must not lengthen the delay.
        if !isPostponed(at: turn.now) { postponedUntil = turn.now + postponements.nextWithJitter() }
        checkAt = postponedUntil
    }

    /// Drops the cached run. The next turn that needs the function replays it.
    mutating func evictRun() {
        live = nil
        history = []
    }

    /// Reads as much of the journal as fits into one turn.
    ///
    /// - Returns: Whether the whole journal has been read.
    private mutating func readHistory(from first: Int, _ turn: Turn) throws -> Bool {
        var bytes = 0
        var entries = 0
        while bytes < RunSupervisor.historyPerTurn.bytes, entries < RunSupervisor.historyPerTurn.entries {
            let (page, _, count) = turn.readElements(
                ofList: DurableList.journal.name, from: first + history.count, limit: RunSupervisor.historyPerTurn.page)
            history += try page.map { try JournalEntry(json: $0) }
            // The page is empty if the silo no longer has the partition.
            if page.isEmpty || first + history.count >= count { return true }
            bytes += page.reduce(0) { $0 + $1.count }
            entries += page.count
        }
        return false
    }

    /// Records that the function has processed its events and is waiting for steps.
    mutating func recordIdle(_ run: WorkflowRun) {
        isRetryingSuspension = false
        postponements = RunSupervisor.firstPostponement
        postponedUntil = nil
        checks = 0
        longRuns = 0
        run.isKnownToTakeLong = false
    }

    /// Schedules the next check of a function that is still running.
    ///
    /// - Parameter holdsThread: Whether the function has held its thread for so long that its turn continues without
    ///   it. If it traps after that, the crash cannot be attributed to a turn, so each such run is counted once.
    mutating func recordBusy(_ run: WorkflowRun, holdsThread: Bool, turn: Turn) {
        if holdsThread, !run.isKnownToTakeLong {
            run.isKnownToTakeLong = true
            longRuns += 1
        }
        switch turn.workflows.watchdog {
        case .realTime: checkLater(turn)
        case .disabled:
            // The silo keeps the cached run only if the turn changes the state, and the time may be the same as before.
            checks += 1
            checkAt = turn.now
        }
    }

    private mutating func checkLater(_ turn: Turn) {
        // Events that arrive in the meantime do not postpone a scheduled check.
        if let checkAt, checkAt > turn.now { return }
        var backoff = Backoff(minimum: .milliseconds(200), maximum: .seconds(60), failures: Int(checks))
        checks += 1
        checkAt = turn.now.advanced(by: backoff.next())
    }

    // MARK: Suspension

    /// Suspends the workflow without losing any state. The function is retried with exponential backoff.
    mutating func suspend(_ workflow: WorkflowInstance, for error: OrchestraError, turn: inout Turn) throws {
        longRuns = 0
        let reason = error.wholeMessage
        turn.workflows.logger.error(
            "A workflow is suspended",
            metadata: ["workflow": "\(turn.key)", "name": "\(workflow.name)", "error": "\(reason)"])
        let code = error.code.rawValue.truncated(toBytes: 100)
        try suspend(workflow, with: Suspension(code: code, message: WorkflowInstance.shortened(reason)), turn: &turn)
    }

    /// Suspends the workflow, and publishes a notification unless this only continues an earlier suspension.
    mutating func suspend(_ workflow: WorkflowInstance, with cause: Suspension, turn: inout Turn) throws {
        evictRun()
        nextReplayAt = nil
        if suspension == nil, !isRetryingSuspension { try workflow.notifier.notifyOfSuspension(cause, &turn) }
        suspension = cause
        checkLater(turn)
    }

    /// Suspends a workflow whose function appears to crash its silos. It is not retried automatically, because it would
    /// crash more silos.
    mutating func suspendUntilResumed(_ workflow: WorkflowInstance, reason: String, turn: inout Turn) throws {
        let error = OrchestraError(
            .poisonMessage, reason,
            nextStep: "Check the logs of those silos, deploy a fixed version, and resume the workflow.")
        try suspend(workflow, for: error, turn: &turn)
        checkAt = nil
    }

    /// Lifts the suspension, so that the function can be tried again.
    mutating func liftSuspension() {
        suspension = nil
        isRetryingSuspension = true
    }

    /// Stops supervising a function whose workflow has ended.
    mutating func stop() {
        evictRun()
        suspension = nil
    }
}
