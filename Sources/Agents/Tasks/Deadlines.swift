import Synchronization

/// Cancels operations at their deadlines, using one shared timer.
///
/// A separate `Task.sleep` for each operation would stay in memory until its deadline, even after cancellation. That
/// could be minutes for an operation that lasts a millisecond.
final class Deadlines<Output: Sendable>: Sendable {
    private typealias Work = Task<Output, any Error>

    private struct State {
        var watched: [Work: ContinuousClock.Instant] = [:]
        var timer: (at: ContinuousClock.Instant, task: Task<Void, Never>)?
    }

    private let state = Mutex(State())

    deinit { state.withLock { $0.timer?.task.cancel() } }

    /// Runs an operation, and cancels it if it is still running at the deadline.
    ///
    /// - Returns: The operation's result, or `nil` if the deadline passed first. In both cases the operation has
    ///   finished.
    /// - Throws: Any error from the operation.
    func run(
        until deadline: ContinuousClock.Instant, on executor: (any TaskExecutor)? = nil,
        _ body: @escaping @Sendable () async throws -> Output
    ) async throws -> Output? {
        // This task is unstructured because the timer needs a handle to cancel it. The caller awaits it and forwards
        // cancellation.
        let work = Work(executorPreference: executor) { try await body() }
        state.withLock { state in
            state.watched[work] = deadline
            setTimer(deadline, &state)
        }
        let result = await withTaskCancellationHandler {
            await work.result
        } onCancel: {
            work.cancel()
        }
        let isInTime = state.withLock { $0.watched.removeValue(forKey: work) != nil }
        return isInTime ? try result.get() : nil
    }

    private func setTimer(_ instant: ContinuousClock.Instant, _ state: inout State) {
        if let timer = state.timer, timer.at <= instant { return }
        state.timer?.task.cancel()
        // The timer is detached because it outlives the operation that set it and must not retain that operation's
        // span.
        let task = Task.detached { [weak self] in
            do { try await Task.sleep(until: instant, clock: .continuous) } catch { return }
            self?.cancelOverdue()
        }
        state.timer = (instant, task)
    }

    private func cancelOverdue() {
        let due = state.withLock { state in
            let now = ContinuousClock.now
            let due = state.watched.filter { $0.value <= now }.keys
            for work in due { state.watched[work] = nil }
            state.timer.take()?.task.cancel()
            if let next = state.watched.values.min() { setTimer(next, &state) }
            return due
        }
        for work in due { work.cancel() }
    }
}
