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

    /// Runs an operation when it is its turn.
    ///
    /// - Parameter user: The user who asks for the operation. One user takes at most half of the tenant's places.
    /// - Throws: `CancellationError` if the task is cancelled while it waits, and the errors of the operation.
    package func run<Value>(
        for tenant: Tenant, user: String? = nil, _ operation: () async throws -> Value
    ) async throws -> Value {
        let result: Value? =
            if let user {
                try await run(in: Owner(tenant: tenant, user: user)) { try await run(for: tenant, operation) }
            } else {
                try await runUnlessCancelled(for: tenant, operation)
            }
        guard let result else { throw CancellationError() }
        return result
    }

    /// Runs an operation when it is its turn. Returns `nil` if the task is cancelled while it waits.
    package func runUnlessCancelled<Value, Failure>(
        for tenant: Tenant, _ operation: () async throws(Failure) -> Value
    ) async throws(Failure) -> Value? {
        try await run(in: Owner(tenant: tenant), operation)
    }

    /// Returns whether any operation of a tenant waits for its turn.
    package func hasWaiters(for tenant: Tenant) -> Bool {
        queues.withLock { $0[Owner(tenant: tenant)]?.waiting.isEmpty == false }
    }

    private func run<Value, Failure>(
        in owner: Owner, _ operation: () async throws(Failure) -> Value
    ) async throws(Failure) -> Value? {
        guard owner.tenant != .none else { return try await operation() }
        if let turn = join(owner), await !turn.value(ifCancelled: false) { return nil }
        defer { leave(owner) }
        return try await operation()
    }

    /// Returns the turn to wait for, or `nil` if the operation can start at once.
    private func join(_ owner: Owner) -> OneShot<Bool>? {
        let limit = owner.user == nil ? concurrency : max(1, concurrency / 2)
        return queues.withLock { queues in
            guard queues[owner, default: Queue()].runningCount >= limit else {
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
