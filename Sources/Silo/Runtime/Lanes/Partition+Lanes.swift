import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// Moves slow tenants into lanes, and forms the batches of those lanes. See ``TenantLanes``.
extension Partition {
    /// The age of a lane's oldest record from which its tenant cannot start more workflows.
    private static let maximumLaneDelay = Duration.seconds(60)

    /// Returns the offsets before which all records of a grain's tenant have been processed.
    func processedOffsets(for grain: GrainID) -> [String: Int64] {
        lanes.processedOffsets(for: grain, shared: processedOffsets)
    }

    /// Returns whether a tenant has so many unprocessed records that it must not add more.
    func isFarBehind(_ tenant: Tenant, at now: Timestamp) -> Bool {
        lanes[tenant]?.oldestRecordTime.map { now.duration(since: $0) > Partition.maximumLaneDelay } ?? false
    }

    // MARK: Splitting a batch

    /// Returns whether slow tenants may leave a batch.
    ///
    /// They may not while the partition looks for the input that causes a crash or an abort, because that input must
    /// run by itself. The remaining parts of an aborted batch must not overtake a lane either.
    func canSplit(_ batch: Batch) -> Bool {
        if case .lane(let tenant) = batch.source, lanes[tenant]?.isolatedInputCount != 0, batch.calls.isEmpty {
            return false
        }
        return !isSuspicious && pending.isEmpty && batch.contentAborts == 0
    }

    /// Moves the inputs of slow tenants from a batch to their lanes. The rest of the batch commits next.
    ///
    /// - Parameters:
    ///   - batch: The running batch.
    ///   - tenants: The tenants whose turns continue in the background.
    ///   - finishedJobs: The jobs of the other tenants.
    mutating func split(_ batch: Batch, leavingBehind tenants: [Tenant], finishedJobs: [GrainJob]) {
        guard case .shared(let skipped) = batch.source else {
            for tenant in tenants { lanes.update(tenant) { $0.turns = .running(batch) } }
            inFlight = []
            return
        }
        var rest = batch
        for tenant in tenants {
            let part = rest.removeInputs(of: tenant)
            lanes.open(TenantLane(tenant, at: processedOffsets, limits: limits))
            lanes.update(tenant) { [processedOffsets] lane in
                lane.read(batch.events, from: processedOffsets, isBounded: false)
                lane.turns = .running(part)
            }
        }
        rest.source = .shared(skipping: skipped.union(tenants))
        rest.finishedJobs = finishedJobs
        inFlight = rest.calls
        pending.prepend(rest)
    }

    /// Records that the turns of a lane have ended, so that their batch can commit.
    mutating func finishTurns(of tenant: Tenant, jobs: [GrainJob]) {
        lanes.update(tenant) { lane in
            guard case .running(var batch) = lane.turns else { return }
            batch.finishedJobs = jobs
            lane.turns = .finished(batch)
        }
    }

    // MARK: Forming batches

    /// Returns the next batch of a lane.
    mutating func makeLaneBatch() -> Batch? {
        let readsRecords = mayConsumeRecords
        let firesTimers = mayFireTimers
        // The closure cannot use the partition while its lanes are being changed.
        var lanes = exchange(&self.lanes, with: TenantLanes())
        defer { self.lanes = lanes }
        return lanes.nextBatch { lane in
            switch lane.turns {
            case .running: return nil
            case .finished(let batch):
                lane.turns = .idle
                return batch
            case .idle: return makeBatch(in: &lane, readsRecords: readsRecords, firesTimers: firesTimers)
            }
        }
    }

    private mutating func makeBatch(in lane: inout TenantLane, readsRecords: Bool, firesTimers: Bool) -> Batch? {
        let tenant = lane.tenant
        let isIsolating = lane.isolatedInputCount > 0
        let limit = isIsolating ? 1 : limits.maximumBatchRecords
        var batch = Batch()
        batch.source = .lane(tenant)
        batch.calls = mailbox.dequeue(maximum: limits.maximumBatchRecords) { $0.tenant == tenant }
        if isIsolating, !batch.calls.isEmpty { return batch }
        if readsRecords { batch.events = lane.nextRecords(limit: limit) }
        if firesTimers, !isIsolating || batch.events.isEmpty {
            // A full silo consumes no records, but its reminders must fire, because they free memory.
            let time =
                isOverBudget
                ? Timestamp(millisecondsSinceEpoch: .max)
                : lane.completeTime(after: batch.events, before: processedOffsets)
            batch.timers = lane.removeTimers(dueBy: time, limit: limit)
        }
        guard !batch.isWithoutInput else { return nil }
        batch.isSuspect = isIsolating
        if isIsolating { lane.isolatedInputCount -= 1 }
        return batch
    }

    /// Updates the lanes after a batch. Call it before the shared offsets advance.
    mutating func advanceLanes(past batch: Batch) {
        switch batch.source {
        case .lane(let tenant): lanes.update(tenant) { $0.remove(batch.events) }
        case .shared: lanes.updateAll { [processedOffsets] in $0.read(batch.events, from: processedOffsets) }
        }
    }

    // MARK: Reading missed records

    /// Returns the next read of records that a lane has missed.
    mutating func nextLaneRead() -> LaneRead? { lanes.nextRead(before: processedOffsets) }

    /// Passes the next page of a read to its lane, and returns whether to read another.
    mutating func advance(_ read: inout LaneRead, with events: [RecordStreamEvent]) -> Bool {
        lanes.update(read.tenant) { [read] in $0.read(events, from: read.positions) }
        read.advance(past: events)
        return !read.isExhausted
            && lanes[read.tenant]?.needsEvents(from: read.positions, before: processedOffsets) == true
    }
}

extension TenantLanes {
    /// Returns the offsets before which all records of a grain's tenant have been processed.
    func processedOffsets(for grain: GrainID, shared: [String: Int64]) -> [String: Int64] {
        guard !isEmpty, let lane = self[Tenant(owning: grain.key)] else { return shared }
        return lane.nextOffsets()
    }
}

extension Batch {
    /// Removes the calls and reminders of a tenant, and returns them and its records as a batch of its lane.
    ///
    /// The records also stay in this batch, which advances the shared offsets past them.
    fileprivate mutating func removeInputs(of tenant: Tenant) -> Batch {
        var part = Batch()
        part.source = .lane(tenant)
        part.events = events.filter { if case .record(let record) = $0 { record.tenant == tenant } else { false } }
        part.calls = calls.filter { $0.tenant == tenant }
        part.timers = timers.filter { $0.tenant == tenant }
        calls.removeAll { $0.tenant == tenant }
        timers.removeAll { $0.tenant == tenant }
        return part
    }
}
