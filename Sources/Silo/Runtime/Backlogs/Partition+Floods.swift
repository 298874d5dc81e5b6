import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// Keeps a tenant that writes records faster than the partition processes them from delaying the records behind them.
///
/// The tenant gets a backlog, and its records are then dropped from the input buffer as fast as they are read. The
/// backlog reads them from Kafka again at its own pace.
extension Partition {
    /// The tenants whose records fill more than a quarter of the input buffer.
    private var floodingTenants: Set<Tenant> {
        var counts: [Tenant: Int] = [:]
        var sizes: [Tenant: Int] = [:]
        for event in events {
            guard let tenant = event.record?.tenant, tenant != .none else { continue }
            counts[tenant, default: 0] += 1
            sizes[tenant, default: 0] += event.size
        }
        return Set(counts.filter { 4 * $0.value > limits.maximumBatchRecords }.keys)
            .union(sizes.filter { 4 * $0.value > limits.maximumBatchBytes }.keys)
    }

    /// Opens backlogs for the flooding tenants if the input buffer has been full for too long.
    ///
    /// Call this method only between batches, when all records before the shared offsets have been processed.
    mutating func openBacklogsForFloods(at now: ContinuousClock.Instant) {
        guard !hasCapacity, mayConsumeRecords, !isSuspicious else {
            inputFullSince = nil
            return
        }
        let start = inputFullSince ?? now
        inputFullSince = start
        guard now - start >= limits.floodDetectionTime else { return }
        for tenant in floodingTenants.sorted(by: { $0.name < $1.name }) where backlogs[tenant] == nil {
            let records = BacklogRecords(of: tenant, at: processedOffsets, limits: limits)
            backlogs.open(TenantBacklog(records, limits: limits))
        }
    }

    /// Makes room in a full input buffer by dropping the records of flooding tenants that have a backlog.
    ///
    /// A placeholder without a value replaces consecutive dropped records of one topic. Shared batches skip it like any
    /// record of a backlog, and their offsets advance past it.
    mutating func dropFloods() {
        guard !hasCapacity, !backlogs.isEmpty else { return }
        let tenants = floodingTenants.intersection(backlogs.tenants)
        guard !tenants.isEmpty else { return }
        var kept: Deque<RecordStreamEvent> = []
        var endsWithPlaceholder = false
        for event in events {
            guard var record = event.record, tenants.contains(record.tenant) else {
                kept.append(event)
                endsWithPlaceholder = false
                continue
            }
            backlogs.update(record.tenant) { $0.records.didDrop(record) }
            if endsWithPlaceholder, kept.last?.topic == event.topic { kept.removeLast() }
            record.value = nil
            kept.append(.record(record))
            endsWithPlaceholder = true
        }
        events = kept
        eventBytes = kept.reduce(0) { $0 + $1.size }
    }
}
