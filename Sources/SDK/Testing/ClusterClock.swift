import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraSilo
import Synchronization

/// The virtual clock of a ``TestCluster``. It moves only while the cluster is idle.
///
/// The cluster is idle when the silo, the workers and the blob store have no work, and every call in progress is a
/// query that waits for a commit. The clock checks this whenever the silo's executor runs out of jobs, and whenever
/// other work ends. The check and the move are one operation on that executor, so the silo cannot change in between.
///
/// The silo's monotonic clock never moves. Its lease, its turns and its calls therefore never time out, however long
/// the machine stalls. The silo still sleeps in real time, for example between heartbeats and before it restores a
/// partition. That only makes a test take longer, because the silo bases its decisions on the clocks that it reads.
final class ClusterClock: Sendable {
    /// The parts of a running cluster that can have outstanding work.
    struct Cluster: Sendable {
        let silo: Silo
        let log: MemoryLog
        /// Returns whether the workers and the blob store are idle. They must call ``notify()`` when that changes.
        let areWorkersIdle: @Sendable () -> Bool
    }

    private typealias Outcome = OneShot<Result<Void, any Error>>

    /// A client that follows a conversation. See ``ListenerScope``.
    private struct Listener {
        let reportsEvents: Bool
        /// The readers that have not started their next call.
        var busyReaders: Set<ListenerScope.Reader>
    }

    private struct State {
        var now = Timestamp.now
        var cluster: Cluster?
        /// The error that keeps the silo from serving.
        var failure: (any Error)?
        /// The number of calls in progress.
        var calls = 0
        var listeners: [ObjectIdentifier: Listener] = [:]
        /// The tasks that wait until the silo serves calls.
        var starts: [Outcome] = []
        /// The tasks that wait until all work up to a time is done.
        var advances: [(end: Timestamp, outcome: Outcome)] = []
        /// Counts the changes from outside the silo, so that a check can detect that it is out of date.
        var version = 0
        /// Whether the cluster is idle and the clock cannot move, so that only the test can cause more work.
        var isAtStandstill = false
    }

    /// The clock skips a delay up to this length even while a test streams an agent's output, so that default retries
    /// happen.
    private static let longestJumpWhileListening = Duration.seconds(2)
    /// The interval at which `waitForTimeout` checks for a standstill. Each check counts as this much time, however
    /// long it took, so a stalled machine cannot cause a timeout.
    private static let timeoutStep = Duration.milliseconds(50)

    /// The executor on which the silo must run.
    let executor = ObservedExecutor()
    private let monotonicTime = ContinuousClock.now
    private let state = Mutex(State())

    init() {
        executor.observe { [weak self] in self?.check() }
    }

    var now: Timestamp { state.withLock { $0.now } }

    /// The silo, unless the cluster is restarting or has stopped.
    var silo: Silo? { state.withLock { $0.cluster?.silo } }

    var siloClocks: Clocks {
        Clocks(wall: { [weak self] in self?.now ?? .now }, monotonic: { [monotonicTime] in monotonicTime })
    }

    var clientClock: ClientClock {
        ClientClock(now: { [monotonicTime] in monotonicTime }, waitForTimeout: { try await self.waitForTimeout($0) })
    }

    // MARK: Reporting changes

    /// Sets the cluster that the clock drives, or `nil` when it stops.
    func attach(_ cluster: Cluster?) {
        update { state in
            state.cluster = cluster
            state.failure = nil
        }
    }

    /// Fails the tasks that wait for the silo, because it cannot run.
    func fail(with error: any Error) { update { $0.failure = error } }

    /// Reports that work outside the silo has started or ended.
    func notify() { update { _ in } }

    /// Moves the clock without waiting until the cluster is idle.
    func skip(_ duration: Duration) { update { $0.now = $0.now.advanced(by: duration) } }

    /// Reports that the current task starts a call. The clock then stands still until the call waits or ends.
    func beginCall() {
        update { state in
            state.calls += 1
            guard let scope = ListenerScope.current else { return }
            let id = ObjectIdentifier(scope)
            if state.listeners[id] == nil, scope.observeEnd({ self.removeListener(id) }) {
                state.listeners[id] = Listener(reportsEvents: scope.reportsEvents, busyReaders: scope.readers)
            }
            if let reader = ListenerScope.currentReader { state.listeners[id]?.busyReaders.remove(reader) }
        }
    }

    /// Reports that the current task's call has ended, with an error if it has failed.
    func endCall(error: OrchestraError?) {
        update { state in
            state.calls -= 1
            guard let scope = ListenerScope.current, let reader = ListenerScope.currentReader else { return }
            // The error may persist until a timer fires, so the clock must not wait for a reader that retries it.
            if let error, error.code != .deadlineExceeded, reader.retriesErrors { return }
            state.listeners[ObjectIdentifier(scope)]?.busyReaders.insert(reader)
        }
    }

    private func removeListener(_ id: ObjectIdentifier) { update { $0.listeners[id] = nil } }

    private func update(_ change: (inout State) -> Void) {
        state.withLock { state in
            change(&state)
            state.version += 1
            state.isAtStandstill = false
        }
        executor.notify()
    }

    // MARK: Waiting

    /// Waits until the silo serves calls.
    ///
    /// - Throws: The error that keeps the silo from running, or `CancellationError`.
    func waitUntilServing() async throws {
        let outcome = Outcome()
        update { $0.starts.append(outcome) }
        try await outcome.value(ifCancelled: .failure(CancellationError())).get()
    }

    /// Moves the clock from timer to timer, and returns when the duration has passed and the cluster is idle.
    ///
    /// - Throws: The error that keeps the silo from running, or `CancellationError`.
    func advance(by duration: Duration) async throws {
        try Task.checkCancellation()
        let outcome = Outcome()
        update { state in
            let end = state.now.advanced(by: duration)
            state.advances.append((end: end, outcome: outcome))
        }
        try await outcome.value(ifCancelled: .failure(CancellationError())).get()
    }

    /// Returns when the cluster has been at a standstill for a total of `timeout` in real time.
    ///
    /// This is the only limit in real time. It ends a wait that the cluster can never end by itself. It cannot end that
    /// wait at once, because another task of the test may be about to send a signal.
    ///
    /// - Throws: `CancellationError` if the task is cancelled first.
    func waitForTimeout(_ timeout: Duration) async throws {
        var timeLeft = timeout
        while true {
            try await Task.sleep(for: ClusterClock.timeoutStep)
            guard state.withLock({ $0.isAtStandstill }) else { continue }
            timeLeft -= ClusterClock.timeoutStep
            if timeLeft <= .zero { return }
        }
    }

    // MARK: Moving the clock

    /// Runs on the silo's executor whenever the cluster may have become idle.
    private func check() {
        let snapshot = state.withLock { $0 }
        guard let cluster = snapshot.cluster else { return }
        if let failure = snapshot.failure { return failWaitingTasks(with: failure) }
        let version = snapshot.version
        let calls = snapshot.calls
        cluster.silo.assumeIsolated { silo in
            silo.processDueWork()
            guard silo.isServing else {
                if let reason = silo.unavailableReason {
                    self.failWaitingTasks(with: OrchestraError(.unavailable, reason))
                }
                return
            }
            for outcome in self.removeStarts() { outcome.resolve(.success(())) }
            // The workers come first, because they append their results to the log before they become idle.
            guard cluster.areWorkersIdle(), silo.isIdle(calls: calls, end: { cluster.log.end($0) }) else { return }
            self.step(nextTimer: silo.nextTimer, ifVersionIs: version)
        }
    }

    /// Finishes the advances that have reached their end, or else moves the clock. The cluster must be idle.
    private func step(nextTimer: Timestamp?, ifVersionIs version: Int) {
        var finished: [Outcome] = []
        let hasProgressed = state.withLock { state -> Bool in
            // The change that made this check out of date has requested another one.
            guard state.version == version else { return false }
            let now = state.now
            finished = state.advances.filter { $0.end <= now }.map { $0.outcome }
            state.advances.removeAll { $0.end <= now || $0.outcome.isResolved }
            guard finished.isEmpty else { return true }
            guard let time = ClusterClock.nextTime(in: state, nextTimer: nextTimer) else {
                state.isAtStandstill = true
                return false
            }
            state.now = max(now, time)
            return true
        }
        for outcome in finished { outcome.resolve(.success(())) }
        if hasProgressed { notify() }
    }

    /// Returns the time to which the clock of an idle cluster moves, or `nil` if it stands still.
    private static func nextTime(in state: State, nextTimer: Timestamp?) -> Timestamp? {
        if let end = state.advances.map({ $0.end }).min() { return min(end, nextTimer ?? end) }
        guard state.calls > 0, let nextTimer else { return nil }
        let listeners = state.listeners.values
        guard listeners.allSatisfy({ $0.busyReaders.isEmpty }) else { return nil }
        // A test that streams an agent's output may react to it, so only short delays are skipped while it does.
        let isLongDelay = nextTimer > state.now.advanced(by: longestJumpWhileListening)
        if isLongDelay, listeners.contains(where: { $0.reportsEvents }) { return nil }
        return nextTimer
    }

    private func removeStarts() -> [Outcome] { state.withLock { exchange(&$0.starts, with: []) } }

    private func failWaitingTasks(with error: any Error) {
        let advances = state.withLock { exchange(&$0.advances, with: []) }
        for outcome in removeStarts() + advances.map({ $0.outcome }) { outcome.resolve(.failure(error)) }
    }
}
