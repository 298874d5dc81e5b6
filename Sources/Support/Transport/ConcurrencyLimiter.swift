package import OrchestraCore
import Synchronization

/// Limits the count and size of work in progress, and lets callers wait until all work has finished.
package final class ConcurrencyLimiter: Sendable {
    package typealias Holder = Capacity.Holder

    private struct State {
        var capacity: Capacity
        var waiters: [OneShot<Bool>] = []
    }

    private let state: Mutex<State>

    package init(maximumCount: Int, maximumBytes: Int = .max) {
        state = Mutex(State(capacity: Capacity(maximumCount: maximumCount, maximumBytes: maximumBytes)))
    }

    package var count: Int { state.withLock { $0.capacity.count } }

    /// Reserves capacity for work until ``release(_:bytes:for:)`` is called.
    ///
    /// - Parameter holder: The party that the work belongs to, which gets only a share. See ``Capacity``.
    /// - Returns: `true` if the capacity was reserved.
    package func acquire(_ count: Int = 1, bytes: Int = 0, for holder: Holder?) -> Bool {
        state.withLock { $0.capacity.acquire(count, bytes: bytes, for: holder) }
    }

    package func release(_ count: Int = 1, bytes: Int = 0, for holder: Holder?) {
        let waiters: [OneShot<Bool>] = state.withLock { state in
            state.capacity.release(count, bytes: bytes, for: holder)
            return state.capacity.count == 0 ? exchange(&state.waiters, with: []) : []
        }
        for waiter in waiters { waiter.resolve(true) }
    }

    /// Reserves capacity for a call, within the share of its grain's tenant.
    func acquire(for call: GrainCallRequest) -> Bool {
        acquire(bytes: call.payload.count, for: call.capacityHolder)
    }

    func release(for call: GrainCallRequest) { release(bytes: call.payload.count, for: call.capacityHolder) }

    /// Waits until no work is in progress.
    ///
    /// - Returns: `true` if all work finished within `timeout`. `false` if the timeout expired first, or if the task
    ///   was cancelled while work was in progress.
    package func waitUntilIdle(within timeout: Duration) async -> Bool {
        let wait = OneShot<Bool>()
        let isIdle = state.withLock { state in
            if state.capacity.count > 0 { state.waiters.append(wait) }
            return state.capacity.count == 0
        }
        guard !isIdle else { return true }
        return await withTimeout(timeout) { await wait.value(ifCancelled: false) } ?? false
    }
}
