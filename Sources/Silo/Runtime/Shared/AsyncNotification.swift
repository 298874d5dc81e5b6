import Synchronization

/// Wakes one waiting task. If no task is waiting, the notification is kept for the next one. Pending notifications are
/// coalesced.
///
/// It needs a lock because a task can be cancelled from any thread.
final class AsyncNotification: Sendable {
    private struct State {
        var isPending = false
        var waiter: CheckedContinuation<Void, Never>?
    }

    private let state = Mutex(State())

    func notify() {
        let waiter: CheckedContinuation<Void, Never>? = state.withLock { state in
            guard let waiter = state.waiter else {
                state.isPending = true
                return nil
            }
            state.waiter = nil
            return waiter
        }
        waiter?.resume()
    }

    /// Waits for a notification or for the task's cancellation. Only one task may wait at a time.
    func wait(isolation: isolated (any Actor)? = #isolation) async {
        await withTaskCancellationHandler {
            // Keeps the closure on the caller's executor.
            _ = isolation
            await waitForNotification(orUntil: { Task.isCancelled })
        } onCancel: {
            notify()
        }
    }

    /// Waits for a notification, for at most `duration`.
    ///
    /// - Throws: `CancellationError` if the task or the clock's sleep is cancelled.
    func wait(atMost duration: Duration, _ clocks: Clocks) async throws {
        // `withTimeout` reports a failed sleep as a timeout. A loop around this wait would then spin once the
        // simulation has stopped the clock of a killed silo.
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await clocks.sleep(duration) }
            group.addTask { await self.wait() }
            defer { group.cancelAll() }
            try await group.next()
        }
        try Task.checkCancellation()
    }

    /// Waits for a notification and ignores cancellation. Only one task may wait at a time.
    func waitThroughCancellation() async {
        await waitForNotification(orUntil: { false })
    }

    private func waitForNotification(orUntil isOver: () -> Bool) async {
        await withCheckedContinuation { continuation in
            let isDone = state.withLock { state in
                if state.isPending || isOver() {
                    state.isPending = false
                    return true
                }
                precondition(state.waiter == nil, "Only one task may wait for a notification at a time.")
                state.waiter = continuation
                return false
            }
            if isDone { continuation.resume() }
        }
    }
}
