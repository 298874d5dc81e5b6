import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// Keeps a tenant that writes records faster than the partition processes them from delaying the records behind them.
///
/// The tenant gets a backlog, and its records are then dropped from the input buffer as fast as they are read. The
/// backlog reads them from Kafka again at its own pace.
extension Partition {
    /// The time for which a record can wait in a full input buffer before the partition looks for a flood.
    private static let maximumInputDelay = Duration.seconds(1)

    /// Opens a backlog for a tenant that fills more than half of the input buffer, if the records are late.
    ///
    /// Call this method only between batches, when all records before the shared offsets have been processed.
    mutating func openBacklogForFlood(at now: Timestamp) {
        guard !hasCapacity, mayConsumeRecords, !isSuspicious else { return }
        let records = events.lazy.compactMap(\.record)
        guard let first = records.first, now.duration(since: first.timestamp) > Partition.maximumInputDelay else {
            return
        }
        var shares: [Tenant: (count: Int, bytes: Int)] = [:]
        for record in records {
            let tenant = record.tenant
            shares[tenant, default: (0, 0)].count += 1
            shares[tenant, default: (0, 0)].bytes += RecordStreamEvent.record(record).size
        }
        let flooding = shares.filter { tenant, share in
            tenant != .none && backlogs[tenant] == nil
                && (2 * share.count > events.count || 2 * share.bytes > max(eventBytes, limits.maximumBatchBytes))
        }
        for tenant in flooding.keys.sorted(by: { $0.name < $1.name }) {
            let records = BacklogRecords(of: tenant, at: processedOffsets, limits: limits)
            backlogs.open(TenantBacklog(records, limits: limits))
        }
    }

    /// Makes room in the input buffer by dropping the records that shared batches would skip.
    ///
    /// The last record of each run stays without its value, so that the shared offsets advance past the run.
    mutating func dropRecordsOfBacklogs() {
        var kept: Deque<RecordStreamEvent> = []
        var endsWithRun = false
        for event in events {
            guard var record = event.record, case let tenant = record.tenant, backlogs[tenant] != nil else {
                kept.append(event)
                endsWithRun = false
                continue
            }
            backlogs.update(tenant) { $0.records.didDrop(record) }
            if endsWithRun, kept.last?.topic == event.topic { kept.removeLast() }
            record.value = nil
            kept.append(.record(record))
            endsWithRun = true
        }
        events = kept
        eventBytes = kept.reduce(0) { $0 + $1.size }
    }
}
