import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The backlogs of a partition, which keep the slow turns of one tenant from delaying the others.
///
/// A batch commits when all its turns have ended, and records are processed in the order of their offsets. Without
/// backlogs, a tenant with slow turns would therefore stop the whole partition.
///
/// 1. If a tenant's turns have not ended after ``splitTimeout``, all its inputs leave the batch. Their turns continue
///    in the background, and the rest of the batch commits.
/// 2. The tenant now has a ``TenantBacklog``. Shared batches skip its inputs, so nothing else changes its grains.
/// 3. When the turns have ended, their batch commits by itself. The backlog then forms its next batch. Backlogs and
///    shared batches take turns.
/// 4. When the backlog has caught up with the shared offsets, it is closed.
///
/// A tenant also gets a backlog if a batch would load or write too much for it. Its inputs then run in smaller batches.
/// It gets one too if its turn cannot reach another grain, which the tenant can cause by overloading that grain, if its
/// output waits for the ``CommitWindow``, or if its records flood the partition. See
/// ``Partition/openBacklogsForFloods(at:)``.
///
/// Every commit records the offsets of all backlogs. A record has been processed if it is before the offset of its
/// tenant's backlog, or, if the tenant has no backlog, before the shared offset. Each record is therefore still
/// processed exactly once, and the records of one tenant in one topic keep their order.
///
/// Grains without a tenant never get a backlog.
struct TenantBacklogs: Sendable {
    /// The time for which a batch waits for the turns of a tenant.
    static let splitTimeout = Duration.milliseconds(200)

    private var backlogs: [Tenant: TenantBacklog] = [:]
    /// The tenants, in the order in which their backlogs may form a batch.
    private var batchOrder: Deque<Tenant> = []
    /// The tenants, in the order in which their backlogs may read records from Kafka.
    private var readOrder: Deque<Tenant> = []

    var isEmpty: Bool { backlogs.isEmpty }
    var tenants: Set<Tenant> { Set(backlogs.keys) }
    /// Whether an input of a backlog may have crashed previous owners.
    var hasSuspects: Bool { backlogs.values.contains { $0.isolation != nil } }
    /// The tenants whose turns run in the background.
    var runningTenants: [Tenant] {
        batchOrder.filter { if case .running = backlogs[$0]?.turns { true } else { false } }
    }

    /// The earliest instant at which a backlog tries again to reach a grain.
    var nextRetry: ContinuousClock.Instant? { backlogs.values.compactMap(\.obstructedUntil).min() }

    subscript(tenant: Tenant) -> TenantBacklog? { backlogs[tenant] }

    /// Adds the backlog of a tenant that has none. Shared batches have no inputs of the other tenants.
    mutating func open(_ backlog: TenantBacklog) {
        precondition(backlogs[backlog.tenant] == nil, "A tenant cannot have two backlogs in one partition.")
        backlogs[backlog.tenant] = backlog
        batchOrder.append(backlog.tenant)
        readOrder.append(backlog.tenant)
    }

    /// Changes the backlog of a tenant, if it has one.
    mutating func update(_ tenant: Tenant, _ change: (inout TenantBacklog) -> Void) {
        guard let index = backlogs.index(forKey: tenant) else { return }
        change(&backlogs.values[index])
    }

    mutating func updateAll(_ change: (inout TenantBacklog) -> Void) {
        for tenant in batchOrder { update(tenant, change) }
    }

    /// Lets the backlogs continue whose wait for an unreachable grain has ended.
    mutating func endObstructions(at now: ContinuousClock.Instant) {
        updateAll { backlog in
            if let end = backlog.obstructedUntil, end <= now { backlog.obstructedUntil = nil }
        }
    }

    /// Closes the backlogs that have caught up, and returns whether there were any.
    mutating func closeFinished(at sharedOffsets: [String: Int64], mailbox: CallMailbox) -> Bool {
        let finished = Set(backlogs.values.filter { $0.canClose(at: sharedOffsets, mailbox: mailbox) }.map(\.tenant))
        for tenant in finished { backlogs[tenant] = nil }
        batchOrder.removeAll(where: finished.contains)
        readOrder.removeAll(where: finished.contains)
        return !finished.isEmpty
    }

    /// Returns the batch of the next backlog that has one. Its commands come from `mailbox`.
    mutating func nextBatch(_ conditions: TenantBacklog.Conditions, mailbox: inout CallMailbox) -> Batch? {
        for _ in batchOrder.indices {
            let tenant = batchOrder.removeFirst()
            batchOrder.append(tenant)
            if let batch = backlogs[tenant]?.nextBatch(conditions, mailbox: &mailbox) { return batch }
        }
        return nil
    }

    /// Returns the read for the next backlog that needs more records from Kafka.
    mutating func nextRead(before sharedOffsets: [String: Int64]) -> BacklogRead? {
        for _ in readOrder.indices {
            let tenant = readOrder.removeFirst()
            readOrder.append(tenant)
            guard let offsets = backlogs[tenant]?.records.offsetsToRead(before: sharedOffsets), !offsets.isEmpty else {
                continue
            }
            return BacklogRead(tenant: tenant, positions: offsets)
        }
        return nil
    }

    /// Moves the reminders of the tenants that have a backlog into their backlogs, and returns the other timers.
    mutating func takeReminders(from timers: [TimerEntry]) -> [TimerEntry] {
        guard !backlogs.isEmpty else { return timers }
        var others: [TimerEntry] = []
        for timer in timers {
            if backlogs[timer.tenant] == nil {
                others.append(timer)
            } else {
                backlogs[timer.tenant]?.timers.append(timer)
            }
        }
        return others
    }

    /// Returns the offsets of each backlog after a batch, by the name of its tenant.
    func offsets(after batch: Batch) -> [String: [String: Int64]] {
        var offsets: [String: [String: Int64]] = [:]
        for (tenant, backlog) in backlogs {
            offsets[tenant.name] = backlog.records.nextOffsets(
                after: batch.source == .backlog(tenant) ? batch.events : [])
        }
        return offsets
    }

    /// Returns the offsets before which all records of a grain's tenant have been processed.
    func processedOffsets(for grain: GrainID, shared: [String: Int64]) -> [String: Int64] {
        guard !backlogs.isEmpty, let backlog = backlogs[Tenant(owning: grain.key)] else { return shared }
        return backlog.records.nextOffsets()
    }

    /// The commands whose turns have started in the background.
    var startedCalls: [PendingCall] { backlogs.values.flatMap { $0.startedBatch?.calls ?? [] } }

    /// The large grains that backlogs are waiting for.
    var awaitedGrains: [GrainID] { batchOrder.compactMap { backlogs[$0]?.awaitedGrain } }

    /// The large grains that were loaded for the next commits of backlogs.
    var pinnedGrains: [GrainID] { backlogs.values.flatMap(\.pinnedGrains) }

    /// The grains that have a due reminder in a backlog.
    var remindedGrains: Set<GrainID> {
        let timers = backlogs.values.flatMap { $0.timers + ($0.startedBatch?.timers ?? []) }
        return Set(timers.compactMap(\.remindedGrain))
    }
}

/// A second reading of the input topics, for the records that a backlog had no room for.
struct BacklogRead: Sendable {
    /// The number of pages after which a read ends, so that other backlogs get their turn.
    private static let maximumPages = 256

    let tenant: Tenant
    /// The offset of the next event in each topic that is read.
    private(set) var positions: [String: Int64]
    private var pageCount = 0

    init(tenant: Tenant, positions: [String: Int64]) {
        self.tenant = tenant
        self.positions = positions
    }

    var isExhausted: Bool { pageCount >= BacklogRead.maximumPages }

    mutating func advance(past events: [RecordStreamEvent]) {
        pageCount += 1
        positions.advance(past: events)
    }
}
