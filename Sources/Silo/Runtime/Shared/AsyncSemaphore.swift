import DequeModule
import OrchestraCore

/// Limits the number of tasks that run concurrently. Urgent tasks are admitted first, and the others in arrival order.
actor AsyncSemaphore: SiloActor {
    let executor: any SerialExecutor
    private var free: Int
    private var waiting: Deque<(wait: OneShot<Bool>, isUrgent: @Sendable () -> Bool)> = []

    init(limit: Int, on executor: any SerialExecutor) {
        free = limit
        self.executor = executor
    }

    /// The number of tasks that are waiting for a permit.
    var waitingCount: Int { waiting.count }

    /// Runs `body` when a permit is available. A cancelled task proceeds without a permit, because its own calls will
    /// fail.
    ///
    /// `isUrgent` is evaluated on the executor each time that a permit becomes available.
    nonisolated func enter<Value>(
        isUrgent: @escaping @Sendable () -> Bool = { false }, _ body: () async throws -> Value
    ) async rethrows -> Value {
        guard await acquire(isUrgent) else { return try await body() }
        do {
            let value = try await body()
            await release()
            return value
        } catch {
            await release()
            throw error
        }
    }

    /// Runs `body` when a permit is available, and waits for one even if the task is cancelled. Use it if the semaphore
    /// protects state.
    nonisolated func enterThroughCancellation<Value>(_ body: () async -> Value) async -> Value {
        _ = await join(isUrgent: { false })?.value()
        let value = await body()
        await release()
        return value
    }

    private func acquire(_ isUrgent: @escaping @Sendable () -> Bool) async -> Bool {
        await join(isUrgent: isUrgent)?.value(ifCancelled: false) ?? true
    }

    /// Takes a permit, or else returns the wait for one.
    private func join(isUrgent: @escaping @Sendable () -> Bool) -> OneShot<Bool>? {
        if free > 0 {
            free -= 1
            return nil
        }
        let wait = OneShot<Bool>()
        waiting.append((wait, isUrgent))
        return wait
    }

    private func release() {
        while !waiting.isEmpty {
            let next = waiting.firstIndex { $0.isUrgent() } ?? waiting.startIndex
            if waiting.remove(at: next).wait.resolve(true) { return }
        }
        free += 1
    }
}
