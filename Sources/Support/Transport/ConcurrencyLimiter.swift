import OrchestraCore
import Synchronization

/// Limits the count and size of work in progress, and lets callers wait until all work has finished.
package final class ConcurrencyLimiter: Sendable {
    /// The party whose work is counted.
    package struct Holder: Sendable, Hashable, ExpressibleByStringLiteral {
        package var name: String
        /// The holder's group, such as a tenant. A whole group has the same limit as one holder without a group.
        package var group: String?

        package init(_ name: String, group: String? = nil) {
            self.name = name
            self.group = group
        }
        package init(stringLiteral name: String) { self.init(name) }
    }

    private struct State {
        var count = 0
        var bytes = 0
        var shares: [Holder: Int] = [:]
        var waiters: [OneShot<Bool>] = []
    }

    private let maximumCount: Int
    private let maximumBytes: Int
    private let state = Mutex(State())

    package init(maximumCount: Int, maximumBytes: Int = .max) {
        self.maximumCount = maximumCount
        self.maximumBytes = maximumBytes
    }

    package var count: Int { state.withLock { $0.count } }

    /// Returns the shares that a holder's work counts against, with their limits.
    private func limits(of holder: Holder?) -> [(share: Holder, limit: Int)] {
        guard let holder else { return [] }
        let limit = max(1, maximumCount * 3 / 4)
        guard let group = holder.group else { return [(holder, limit)] }
        return [(Holder("", group: group), limit), (holder, max(1, limit * 3 / 4))]
    }

    /// Reserves capacity for work until ``release(_:bytes:for:)`` is called.
    ///
    /// The byte limit does not apply when no other work is in progress, so a single item of any size is admitted.
    ///
    /// - Parameter holder: The party that the work belongs to. A holder or a group gets at most three quarters of the
    ///   maximum count. A member of a group gets at most three quarters of the group's share.
    /// - Returns: `true` if the capacity was reserved.
    package func acquire(_ count: Int = 1, bytes: Int = 0, for holder: Holder? = nil) -> Bool {
        state.withLock { state in
            guard state.count + count <= maximumCount, state.count == 0 || state.bytes + bytes <= maximumBytes else {
                return false
            }
            let limits = limits(of: holder)
            guard limits.allSatisfy({ state.shares[$0.share, default: 0] + count <= $0.limit }) else { return false }
            for (share, _) in limits { state.shares[share, default: 0] += count }
            state.count += count
            state.bytes += bytes
            return true
        }
    }

    package func release(_ count: Int = 1, bytes: Int = 0, for holder: Holder? = nil) {
        let waiters: [OneShot<Bool>] = state.withLock { state in
            for (share, _) in limits(of: holder) {
                let rest = state.shares[share, default: 0] - count
                state.shares[share] = rest > 0 ? rest : nil
            }
            state.count -= count
            state.bytes -= bytes
            precondition(state.count >= 0 && state.bytes >= 0, "Released more work than was acquired: \(state)")
            guard state.count == 0 else { return [] }
            defer { state.waiters = [] }
            return state.waiters
        }
        for waiter in waiters { waiter.resolve(true) }
    }

    /// Waits until no work is in progress.
    ///
    /// - Returns: `true` if all work finished within `timeout`. `false` if the timeout expired first, or if the task
    ///   was cancelled while work was in progress.
    package func waitUntilIdle(within timeout: Duration) async -> Bool {
        let wait = OneShot<Bool>()
        let isIdle = state.withLock { state in
            if state.count > 0 { state.waiters.append(wait) }
            return state.count == 0
        }
        guard !isIdle else { return true }
        return await withTimeout(timeout) { await wait.value(ifCancelled: false) } ?? false
    }
}
