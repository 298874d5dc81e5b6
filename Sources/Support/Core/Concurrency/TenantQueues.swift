import Synchronization

/// Runs a limited number of each tenant's operations at a time, and queues the others in arrival order.
///
/// Executors serve their jobs in arrival order too. Without this limit, thousands of queries that one commit has woken
/// would all be ahead of the next job of another tenant. Work without a tenant is trusted, and never waits.
package final class TenantQueues: Sendable {
    private struct Queue {
        var runningCount = 0
        var waiting = FIFOQueue<OneShot<Bool>>()
    }

    private let concurrency: Int
    private let queues = Mutex<[Tenant: Queue]>([:])

    /// - Parameter concurrency: The number of operations of one tenant that run at a time.
    package init(concurrency: Int) {
        self.concurrency = concurrency
    }

    /// Runs an operation when it is its turn. Returns `nil` if the task is cancelled before that.
    package func run<Value, Failure>(
        for tenant: Tenant, _ operation: () async throws(Failure) -> Value
    ) async throws(Failure) -> Value? {
        guard tenant != .none else { return try await operation() }
        if let turn = join(tenant), await !turn.value(ifCancelled: false) { return nil }
        defer { leave(tenant) }
        return try await operation()
    }

    /// Returns the turn to wait for, or `nil` if the operation can start at once.
    private func join(_ tenant: Tenant) -> OneShot<Bool>? {
        queues.withLock { queues in
            guard queues[tenant, default: Queue()].runningCount >= concurrency else {
                queues[tenant, default: Queue()].runningCount += 1
                return nil
            }
            let turn = OneShot<Bool>()
            queues[tenant]?.waiting.append(turn)
            return turn
        }
    }

    /// Passes an operation's place on to the next one that has not been cancelled.
    private func leave(_ tenant: Tenant) {
        while let next = takeNextOrFreePlace(tenant) {
            if next.resolve(true) { return }
        }
    }

    private func takeNextOrFreePlace(_ tenant: Tenant) -> OneShot<Bool>? {
        queues.withLock { queues in
            if let next = queues[tenant]?.waiting.popFirst() { return next }
            queues[tenant]?.runningCount -= 1
            if queues[tenant]?.runningCount == 0 { queues[tenant] = nil }
            return nil
        }
    }
}
