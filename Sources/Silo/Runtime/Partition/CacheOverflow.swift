import OrchestraCore
import Synchronization

/// Counts the grains that each tenant has loaded into full caches, in all partitions of a silo.
///
/// A grain cannot be evicted while a batch uses it, or until the local store has its changes. Small requests to many
/// large grains could therefore fill the memory. A tenant that is over its limit waits before it loads another grain.
final class CacheOverflow: Sendable {
    /// The longest wait for one load. The loaded grains may belong to a batch that needs this one too.
    private static let maximumWait = Duration.seconds(10)

    private struct State {
        var bytes: [Tenant: Int] = [:]
        var waiters: [Tenant: AsyncNotification] = [:]
    }

    private let state = Mutex(State())

    /// Returns the tenants whose counted grains have more than `limit` bytes.
    func tenants(over limit: Int) -> Set<Tenant> {
        state.withLock { Set($0.bytes.filter { $0.value > limit }.keys) }
    }

    func add(bytes: Int, for tenant: Tenant) { state.withLock { $0.bytes[tenant, default: 0] += bytes } }

    func remove(bytes: Int, for tenant: Tenant, limit: Int) {
        let waiter = state.withLock { state in
            let rest = state.bytes[tenant, default: 0] - bytes
            state.bytes[tenant] = rest > 0 ? rest : nil
            return rest > limit ? nil : state.waiters[tenant]
        }
        waiter?.notify()
    }

    /// Waits until a tenant is within its limit, for a limited time. Only one task may wait for each tenant.
    func waitForRoom(for tenant: Tenant, limit: Int, clocks: Clocks) async {
        let waiter = state.withLock { state in
            if state.bytes[tenant, default: 0] > limit { state.waiters[tenant] = AsyncNotification() }
            return state.waiters[tenant]
        }
        guard let waiter else { return }
        // The wait fails only if the task is cancelled, which the load then notices.
        try? await waiter.wait(atMost: CacheOverflow.maximumWait, clocks)
        state.withLock { $0.waiters[tenant] = nil }
    }
}
