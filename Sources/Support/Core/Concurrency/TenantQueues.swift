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

    private struct Owner: Hashable {
        var tenant: Tenant
        var user: String?
    }

    private let concurrency: Int
    private let queues = Mutex<[Owner: Queue]>([:])

    /// - Parameter concurrency: The number of operations of one tenant that run at a time.
    package init(concurrency: Int) {
        self.concurrency = concurrency
    }

    /// Runs an operation when it is its turn. Returns `nil` if the task is cancelled before that.
    ///
    /// - Parameter user: A user who has a separate queue within the tenant. By default, all users share one.
    package func run<Value, Failure>(
        for tenant: Tenant, user: String? = nil, _ operation: () async throws(Failure) -> Value
    ) async throws(Failure) -> Value? {
        guard tenant != .none else { return try await operation() }
        let owner = Owner(tenant: tenant, user: user)
        if let turn = join(owner), await !turn.value(ifCancelled: false) { return nil }
        defer { leave(owner) }
        return try await operation()
    }

    /// Returns the turn to wait for, or `nil` if the operation can start at once.
    private func join(_ owner: Owner) -> OneShot<Bool>? {
        queues.withLock { queues in
            guard queues[owner, default: Queue()].runningCount >= concurrency else {
                queues[owner, default: Queue()].runningCount += 1
                return nil
            }
            let turn = OneShot<Bool>()
            queues[owner]?.waiting.append(turn)
            return turn
        }
    }

    /// Passes an operation's place on to the next one that has not been cancelled.
    private func leave(_ owner: Owner) {
        while let next = takeNextOrFreePlace(owner) {
            if next.resolve(true) { return }
        }
    }

    private func takeNextOrFreePlace(_ owner: Owner) -> OneShot<Bool>? {
        queues.withLock { queues in
            if let next = queues[owner]?.waiting.popFirst() { return next }
            queues[owner]?.runningCount -= 1
            if queues[owner]?.runningCount == 0 { queues[owner] = nil }
            return nil
        }
    }
}
