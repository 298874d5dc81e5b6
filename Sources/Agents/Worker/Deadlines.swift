import Synchronization

/// Ends work at its deadline, with one timer for all of it.
///
/// A `Task.sleep` for each task would stay in memory until its time, also when it is cancelled: minutes, for work of a millisecond.
final class Deadlines: Sendable {
    private typealias Work = Task<String, any Error>

    private struct State {
        var watched: [Work: ContinuousClock.Instant] = [:]
        var timer: (at: ContinuousClock.Instant, task: Task<Void, Never>)?
    }

    private let state = Mutex(State())

    deinit { state.withLock { $0.timer?.task.cancel() } }

    /// - Returns: `nil` if the deadline came first. Then the work was cancelled, and has ended.
    /// - Throws: what the work throws.
    func run(
        until deadline: ContinuousClock.Instant, _ body: @escaping @Sendable () async throws -> String
    ) async throws -> String? {
        // Not a child task: the timer needs a handle to cancel it by. It is awaited, and cancelled with its caller.
        let work = Work { try await body() }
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
        // Detached: it outlives the work that has set it, and must not keep its span.
        let task = Task.detached { [weak self] in
            do { try await Task.sleep(until: instant, clock: .continuous) } catch { return }
            self?.ring()
        }
        state.timer = (instant, task)
    }

    private func ring() {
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
