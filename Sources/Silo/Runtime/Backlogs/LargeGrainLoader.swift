import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Loads the large grains of tenants while the partition continues with other batches.
///
/// A grain is loaded with all its lists, which can take seconds. A batch that needs such a grain returns the tenant's
/// inputs to its backlog, which waits for this loader. The loader also loads the large grains whose reminders are due.
final class LargeGrainLoader: PartitionComponent {
    let host: PartitionHost
    private let storage: PartitionStorage
    /// The tenants for which a grain is being loaded.
    private var busyTenants: Set<Tenant> = []
    /// The grain that was last loaded for each tenant's reminders, and the time of that load.
    private var lastDue: [Tenant: (grain: GrainID, loadedAt: Timestamp)] = [:]

    init(host: PartitionHost, storage: PartitionStorage) {
        self.host = host
        self.storage = storage
    }

    /// Returns the grains that the caller must pass to ``load(_:)`` now. Each tenant loads one at a time.
    func beginLoads() -> [GrainID] {
        // A grain with a due reminder cannot be evicted, so the next one waits until that reminder has fired.
        lastDue = lastDue.filter { hasReminder($0.value.grain, dueBy: $0.value.loadedAt) }
        let due = host.dueLargeGrains.filter { lastDue[$0.key] == nil }.sorted { $0.key.name < $1.key.name }
            .compactMap(\.value.first)
        // A tenant's commands wait for the grain of its backlog, so that grain comes first.
        return (partition.backlogs.awaitedGrains + due).filter { busyTenants.insert(Tenant(owning: $0.key)).inserted }
    }

    private func hasReminder(_ grain: GrainID, dueBy time: Timestamp) -> Bool {
        guard case .readable(let record) = partition.state.grains[grain] else { return false }
        return record.timers.contains { $0.dueAt <= time }
    }

    /// Forgets all loads, because the partition is no longer served.
    func reset() {
        busyTenants = []
        lastDue = [:]
        host.dueLargeGrains = [:]
    }

    /// Loads a grain, and lets the backlog that waits for it continue.
    func load(_ grain: GrainID) async {
        let tenant = Tenant(owning: grain.key)
        do {
            try await storage.loadInParts(grain, queuingTenant: tenant)
        } catch {
            if !Task.isCancelled { host.failInputs(with: error) }
            return
        }
        partition.backlogs.update(tenant) { if $0.awaitedGrain == grain { $0.awaitedGrain = nil } }
        if var due = host.dueLargeGrains[tenant], let index = due.firstIndex(of: grain) {
            due.remove(at: index)
            host.dueLargeGrains[tenant] = due.isEmpty ? nil : due
            lastDue[tenant] = (grain, context.clocks.wall())
        }
        busyTenants.remove(tenant)
        host.largeGrainDemand.notify()
        host.work.notify()
        requestTick()
    }
}
