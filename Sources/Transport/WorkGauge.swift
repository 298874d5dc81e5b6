import OrchestraCore
import Synchronization

/// Counts work in progress against bounds, and tells when there is none left.
package final class WorkGauge: Sendable {
    private struct State {
        var count = 0
        var bytes = 0
        var shares: [String: Int] = [:]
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

    /// - Parameter name: whose work it is. Nobody gets more than three quarters of the count: probes would starve otherwise.
    /// - Returns: whether so much more work fits; if so it counts until ``release(_:bytes:for:)``. The first piece always fits the
    ///   byte bound, however large.
    package func acquire(_ count: Int = 1, bytes: Int = 0, for name: String? = nil) -> Bool {
        state.withLock { state in
            guard state.count + count <= maximumCount, state.count == 0 || state.bytes + bytes <= maximumBytes else {
                return false
            }
            if let name {
                let share = state.shares[name, default: 0] + count
                guard share <= max(1, maximumCount * 3 / 4) else { return false }
                state.shares[name] = share
            }
            state.count += count
            state.bytes += bytes
            return true
        }
    }

    package func release(_ count: Int = 1, bytes: Int = 0, for name: String? = nil) {
        let waiters: [OneShot<Bool>] = state.withLock { state in
            if let name, let share = state.shares[name] { state.shares[name] = share > count ? share - count : nil }
            state.count -= count
            state.bytes -= bytes
            precondition(state.count >= 0 && state.bytes >= 0, "released more than acquired: \(state)")
            guard state.count == 0 else { return [] }
            defer { state.waiters = [] }
            return state.waiters
        }
        for waiter in waiters { waiter.resolve(true) }
    }

    /// - Returns: whether all work ended within `timeout`; `false` also when the waiting task is cancelled
    ///   while there is work.
    package func waitUntilIdle(within timeout: Duration) async -> Bool {
        let wait = OneShot<Bool>()
        let isIdle = state.withLock { state in
            if state.count > 0 { state.waiters.append(wait) }
            return state.count == 0
        }
        guard !isIdle else { return true }
        let timer = Task {
            try await Task.sleep(for: timeout)
            wait.resolve(false)
        }
        defer { timer.cancel() }
        return await wait.value(ifCancelled: false)
    }
}
