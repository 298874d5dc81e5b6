import OrchestraCore
import OrchestraGrains

/// Limits the data that the in-memory grains of one partition buffer for each tenant. This type performs no I/O.
///
/// A buffer, such as a streamed response, can outlast its use and would stay until its grain is idle. If a tenant exceeds
/// the budget, its oldest buffers are therefore discarded. Buffers that are still changing are spared, because the memory
/// limits of their senders cover them. All grains without a tenant share one budget.
struct BufferBudget: Sendable {
    /// The size of the buffers that each tenant can keep, in bytes.
    static let tenantLimit = 2 << 20
    /// The time for which a buffer is spared after a change.
    static let gracePeriod = Duration.seconds(10)
    private static let scanInterval = Duration.seconds(1)

    private var buffers: [GrainID: (size: Int, changedAt: ContinuousClock.Instant)] = [:]
    private var totals: [Capacity.Holder?: Int] = [:]
    /// The time of the next search for buffers to discard, or `nil` if no tenant exceeds the budget.
    private(set) var nextScan: ContinuousClock.Instant?

    /// Records a change of a grain. A size of 0 means that the grain has no buffer.
    mutating func setSize(_ size: Int, of grain: GrainID, at now: ContinuousClock.Instant) {
        remove(grain)
        guard size > 0 else { return }
        buffers[grain] = (size, now)
        totals[grain.capacityHolder, default: 0] += size
        if nextScan == nil, isOverBudget(grain.capacityHolder) { nextScan = now + BufferBudget.scanInterval }
    }

    mutating func remove(_ grain: GrainID) {
        // Most partitions have no buffers, and need not hash the id.
        guard !buffers.isEmpty, let buffer = buffers.removeValue(forKey: grain) else { return }
        let total = totals[grain.capacityHolder, default: 0] - buffer.size
        totals[grain.capacityHolder] = total > 0 ? total : nil
    }

    /// Removes the oldest buffers of the tenants that exceed the budget, and returns their grains.
    ///
    /// - Parameter isIdle: Returns whether a grain has no running or queued commands.
    mutating func removeExcess(at now: ContinuousClock.Instant, isIdle: (GrainID) -> Bool) -> [GrainID] {
        guard let due = nextScan, due <= now else { return [] }
        let candidates = buffers.filter { grain, buffer in
            now - buffer.changedAt >= BufferBudget.gracePeriod && isOverBudget(grain.capacityHolder) && isIdle(grain)
        }
        var removed: [GrainID] = []
        // The name decides ties, so that simulation runs are deterministic.
        let order = candidates.map { (changedAt: $0.value.changedAt, name: $0.key.description, grain: $0.key) }
            .sorted { ($0.changedAt, $0.name) < ($1.changedAt, $1.name) }
        for grain in order.map(\.grain) where isOverBudget(grain.capacityHolder) {
            remove(grain)
            removed.append(grain)
        }
        nextScan = totals.keys.contains(where: isOverBudget) ? now + BufferBudget.scanInterval : nil
        return removed
    }

    private func isOverBudget(_ tenant: Capacity.Holder?) -> Bool {
        totals[tenant, default: 0] > BufferBudget.tenantLimit
    }
}
