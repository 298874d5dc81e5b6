import DequeModule
import OrchestraCore
import Synchronization

/// The state of a workflow's function, as a turn sees it.
enum RunState: Sendable {
    /// The function is waiting for its steps.
    case waiting
    case ended(Result<Payload, OrchestraError>)
    /// The function broke a rule or did not match its journal.
    case suspended(OrchestraError)
    /// The function is still running. `step` is the step after which it has blocked its thread, or `nil` if it is
    /// making progress or waiting for a thread.
    case busy(step: String?)
}

/// The changes in a run since a turn last collected them.
struct RunProgress: Sendable {
    /// The new steps that the function has requested.
    var commands: [StepCommand]
    /// Whether there are more new steps than the turn asked for.
    var hasMore: Bool
    /// The earlier steps that the function has cancelled.
    var cancelled: Set<String> = []
    var state: RunState
    /// Whether a busy function has a thread.
    var hasThread: Bool
    var metadata: RunMetadata
}

/// The values that a function sets without a step. A value is `nil` until the function sets it.
struct RunMetadata: Sendable {
    var customStatus: String?
    var queryValues: [String: String]?
    var searchAttributes: [String: String]?
    var priority: Scheduling.Priority?
    var fairnessKey: String?
}

/// Passes history events from turns to a workflow's function, and new steps back.
///
/// It is the only part of a ``WorkflowRun`` that several threads use at the same time.
final class RunMailbox: Sendable {
    /// The reason why a run that has no more jobs must keep its thread.
    struct Interruption {
        /// Jobs from other threads. They mean that the function has awaited something other than a step.
        var externalJobs: [UnownedJob]
        var isEvicted: Bool
    }

    private struct State {
        var events: Deque<HistoryEvent> = []
        var externalJobs: [UnownedJob] = []
        /// Whether a thread is running the function or is about to.
        var isScheduled = false
        var isEvicted = false
        /// Whether the function has run, or waited for a thread, for so long that turns no longer wait for it.
        var isLate = false
        var hasThread = false
        /// Whether the function is waiting for the blob store, which is not a fault of the function.
        var isTransferring = false
        var waiter: CheckedContinuation<Void, Never>?
        var commands: Deque<StepCommand> = []
        /// The steps that the function no longer awaits, because it has cancelled a child task.
        var cancelled: Set<String> = []
        var runState = RunState.waiting
        var lastStep = ""
        var lastEventAt = ContinuousClock.now
        var metadata = RunMetadata()
    }

    private let state = Mutex(State())

    // MARK: Called from a turn or the watchdog

    var isScheduled: Bool { state.withLock { $0.isScheduled } }
    var hasEnded: Bool { state.withLock { if case .ended = $0.runState { true } else { false } } }

    /// The time at which the function has last received an event. A long replay takes time, but it is not blocked.
    var lastProgress: ContinuousClock.Instant { state.withLock { $0.lastEventAt } }

    // Each of these three methods returns `true` if the caller must give the run to a thread.
    func add(_ events: [HistoryEvent]) -> Bool { schedule { $0.events.append(contentsOf: events) } }
    func add(externalJob job: UnownedJob) -> Bool { schedule { $0.externalJobs.append(job) } }
    func evict() -> Bool {
        schedule { state in
            state.isEvicted = true
            state.events = []
        }
    }

    private func schedule(_ change: (inout State) -> Void) -> Bool {
        state.withLock { state in
            change(&state)
            defer { state.isScheduled = true }
            return !state.isScheduled
        }
    }

    /// Waits until the function is idle or late.
    func waitUntilIdle() async {
        await withCheckedContinuation { continuation in
            let isIdle = state.withLock { state in
                guard state.isScheduled, !state.isLate else { return true }
                state.waiter = continuation
                return false
            }
            if isIdle { continuation.resume() }
        }
    }

    /// Records that the function has run, or waited for a thread, for too long, and releases the turn that waits for
    /// it.
    func markLate(hasThread: Bool) {
        state.withLock { state in
            state.isLate = state.isScheduled
            state.hasThread = hasThread
            return state.waiter.take()
        }?.resume()
    }

    /// Removes and returns at most `limit` new steps, with inputs of about `bytes` bytes in total.
    func collect(limit: Int, bytes: Int) -> RunProgress {
        state.withLock { state in
            var commands: [StepCommand] = []
            var size = 0
            while commands.count < limit, size < bytes, var command = state.commands.popFirst() {
                size += command.request.input?.utf8.count ?? 0
                command.isCancelled = state.cancelled.remove(command.request.name) != nil || command.isCancelled
                commands.append(command)
            }
            let isBlocked =
                state.hasThread && !state.isTransferring
                && state.lastEventAt + WorkflowThreads.blockingThreshold / 2 <= .now
            var progress = RunProgress(
                commands: commands, hasMore: !state.commands.isEmpty,
                state: state.isLate ? .busy(step: isBlocked ? state.lastStep : nil) : state.runState,
                hasThread: state.hasThread, metadata: state.metadata)
            if !progress.hasMore { swap(&progress.cancelled, &state.cancelled) }
            return progress
        }
    }

    /// Returns steps that did not fit into the turn.
    func putBack(_ commands: ArraySlice<StepCommand>) { state.withLock { $0.commands.prepend(contentsOf: commands) } }

    // MARK: Used by the function's thread

    func nextEvent(after lastStep: String) -> HistoryEvent? {
        state.withLock { state in
            guard let next = state.events.popFirst() else { return nil }
            state.lastEventAt = .now
            state.lastStep = lastStep
            return next
        }
    }

    func submit(_ commands: [StepCommand], cancelling cancelled: [String], lastStep: String) {
        state.withLock { state in
            state.commands.append(contentsOf: commands)
            state.cancelled.formUnion(cancelled)
            state.lastStep = lastStep
        }
    }

    func setTransferring(_ isTransferring: Bool) {
        state.withLock {
            $0.isTransferring = isTransferring
            $0.lastEventAt = .now
        }
    }

    func updateMetadata(_ change: (inout RunMetadata) -> Void) { state.withLock { change(&$0.metadata) } }

    func end(with result: Result<Payload, OrchestraError>) { state.withLock { $0.runState = .ended(result) } }

    /// Discards all events and steps.
    func stop(in runState: RunState) {
        state.withLock {
            $0.runState = runState
            $0.events = []
            $0.commands = []
            $0.cancelled = []
        }
    }

    /// Marks the run as idle and wakes the waiting turn, unless there is more to do.
    ///
    /// - Parameters:
    ///   - isActive: Whether the function has neither ended nor been stopped.
    ///   - hasPendingSteps: Whether the function is awaiting a step.
    /// - Returns: `nil` if the thread has been released. Another thread may take over the run from then on.
    func releaseThread(isActive: Bool, hasPendingSteps: Bool) -> Interruption? {
        var waiter: CheckedContinuation<Void, Never>?
        defer { waiter?.resume() }
        return state.withLock { state in
            let interruption = Interruption(
                externalJobs: exchange(&state.externalJobs, with: []), isEvicted: isActive && state.isEvicted)
            if interruption.isEvicted || isActive && !hasPendingSteps || !interruption.externalJobs.isEmpty
                || isActive && !state.events.isEmpty
            {
                return interruption
            }
            state.isScheduled = false
            state.isLate = false
            waiter = state.waiter.take()
            return nil
        }
    }
}
