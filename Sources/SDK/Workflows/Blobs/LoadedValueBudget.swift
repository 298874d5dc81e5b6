import OrchestraCore
import Synchronization

/// Limits the total size of the blobs that the workflow functions of a silo have in memory.
///
/// A journal has only references to these values, so neither the silo's cache nor a storage quota counts them. A tenant
/// can use half of the budget. Functions that wait for a step can keep half of that, and the rest is left for those
/// that are working.
final class LoadedValueBudget: Sendable {
    /// The part of the budget that one run of a function uses.
    final class Account: Sendable {
        private let budget: LoadedValueBudget
        private let tenant: Tenant
        /// The bytes that the run has loaded. It changes only while the budget is locked.
        private let loaded = Atomic(0)

        init(in budget: LoadedValueBudget, tenant: Tenant) {
            self.budget = budget
            self.tenant = tenant
        }

        deinit { close() }

        /// Counts a value that the run is about to load.
        ///
        /// A run can exceed the budget if no other run is working with large values, so that it can always finish.
        ///
        /// - Throws: ``OrchestraError`` with ``LoadedValueBudget/exhausted`` if other runs must finish first.
        func reserve(_ size: Int) throws(OrchestraError) {
            let isReserved = budget.usage.withLock { usage in
                let own = loaded.load(ordering: .relaxed)
                let fits = usage.isWithin(budget.limit, for: tenant, adding: size)
                guard fits || usage.isWithin(budget.limit / 2, for: tenant, adding: -own) else { return false }
                usage.add(size, for: tenant)
                loaded.add(size, ordering: .relaxed)
                return true
            }
            guard isReserved else {
                throw OrchestraError(LoadedValueBudget.exhausted, "The silo has no memory left for large values.")
            }
        }

        /// Returns a reservation whose value could not be loaded.
        func release(_ size: Int) {
            budget.usage.withLock { usage in
                let released = min(size, loaded.load(ordering: .relaxed))
                loaded.subtract(released, ordering: .relaxed)
                usage.add(-released, for: tenant)
            }
        }

        /// Returns everything that the run has loaded.
        func close() {
            if loaded.load(ordering: .relaxed) > 0 { release(.max) }
        }

        /// Whether the run can stay in memory while it waits for a step.
        var mayStayWhileWaiting: Bool {
            loaded.load(ordering: .relaxed) == 0
                || budget.usage.withLock { $0.isWithin(budget.limit / 2, for: tenant, adding: 0) }
        }
    }

    private struct Usage {
        private var byTenant: [Tenant: Int] = [:]

        func isWithin(_ limit: Int, for tenant: Tenant, adding size: Int) -> Bool {
            // A run that exceeds its tenant's share must not take the share of other tenants.
            let total = byTenant.values.reduce(0) { $0 + min($1, limit / 2) }
            return total + size <= limit && byTenant[tenant, default: 0] + size <= limit / 2
        }

        mutating func add(_ size: Int, for tenant: Tenant) {
            let used = byTenant[tenant, default: 0] + size
            byTenant[tenant] = used == 0 ? nil : used
        }
    }

    /// The code of a refused reservation. The run must not wait for the budget, because all tenants share its thread.
    /// It is dropped and replayed later instead.
    static let exhausted = OrchestraError.Code(rawValue: "loadedValueBudgetExhausted")

    private let limit: Int
    private let usage = Mutex(Usage())

    /// Creates a budget of `limit` bytes.
    init(limit: Int) { self.limit = limit }
}
