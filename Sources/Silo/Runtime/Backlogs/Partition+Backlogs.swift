import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// Moves slow tenants into backlogs, and forms the batches of those backlogs. See ``TenantBacklogs``.
extension Partition {
    /// The age of a backlog's oldest record from which its tenant cannot start more workflows.
    private static let maximumBacklogDelay = Duration.seconds(60)

    /// Returns the offsets before which all records of a grain's tenant have been processed.
    func tenantOffsets(for grain: GrainID) -> [String: Int64] {
        backlogs.processedOffsets(for: grain, shared: processedOffsets)
    }

    /// Opens the backlogs that the last commit has recorded.
    ///
    /// - Parameters:
    ///   - offsets: The offsets at which each backlog resumes, by the name of its tenant.
    ///   - handledTopics: The topics that this silo reads.
    mutating func restoreBacklogs(at offsets: [String: [String: Int64]], handledTopics: Set<String>) {
        backlogs = TenantBacklogs()
        for (name, offsets) in offsets.sorted(by: { $0.key < $1.key }) {
            let records = BacklogRecords(
                of: Tenant(stored: name), at: offsets.filter { handledTopics.contains($0.key) },
                unhandledOffsets: offsets.filter { !handledTopics.contains($0.key) }, limits: limits)
            backlogs.open(TenantBacklog(records, limits: limits))
        }
    }

    /// Returns whether a tenant has so many unprocessed records that it must not add more.
    func isFarBehind(_ tenant: Tenant, at now: Timestamp) -> Bool {
        backlogs[tenant]?.records.oldestTime.map { now.duration(since: $0) > Partition.maximumBacklogDelay } ?? false
    }

    // MARK: Splitting a batch

    /// Returns whether slow tenants may leave a batch.
    ///
    /// They may not while the partition looks for the input that causes a crash or an abort, because that input must
    /// run by itself. The remaining parts of an aborted batch must not overtake a backlog either.
    func canSplit(_ batch: Batch) -> Bool {
        !isSuspicious && batch.isolation == .none && batch.contentAborts == 0 && pending.isEmpty
    }

    /// Returns whether a tenant's part of a batch can wait in its backlog while a large grain is loaded.
    func canWaitForLoad(_ batch: Batch) -> Bool {
        if case .shared = batch.source, batch.finishedJobs != nil { return false }
        return canSplit(batch)
    }

    /// Returns whether the given tenants can wait for an unreachable grain while the other tenants continue.
    func canWaitInBacklogs(_ tenants: Set<Tenant>, of batch: Batch) -> Bool {
        guard case .backlog = batch.source else { return !tenants.contains(.none) && canSplit(batch) }
        return batch.contentAborts == 0 && pending.isEmpty
    }

    /// Moves the inputs of slow tenants from a batch to their backlogs. The rest of the batch commits next.
    ///
    /// - Parameters:
    ///   - batch: The running batch.
    ///   - tenants: The tenants whose turns continue in the background.
    ///   - finishedJobs: The jobs of the other tenants.
    ///   - instant: The current time.
    mutating func split(
        _ batch: Batch, leavingBehind tenants: [Tenant], finishedJobs: [GrainJob], at instant: ContinuousClock.Instant
    ) {
        moveToBacklogs(inputsOf: tenants, in: batch, finishedJobs: finishedJobs) { backlog, part in
            backlog.turns = .running(part, since: instant)
        }
    }

    /// Returns the inputs of tenants from a batch to their backlogs. The rest of the batch runs again next.
    ///
    /// - Returns: The errors for the commands that no longer fit into the mailbox.
    mutating func postpone(
        inputsOf tenants: [Tenant], in batch: Batch, because reason: TenantBacklog.Postponement
    ) -> PendingReplies {
        var calls: [PendingCall] = []
        moveToBacklogs(inputsOf: tenants, in: batch, finishedJobs: nil) { backlog, part in
            backlog.takeBack(part, because: reason)
            calls += part.calls
        }
        return PendingReplies(rejections: mailbox.putBack(calls))
    }

    /// Makes the backlog of a grain's tenant wait until that grain has been loaded.
    ///
    /// - Returns: The errors for the commands that no longer fit into the mailbox.
    mutating func postpone(_ batch: Batch, untilLoaded grain: GrainID) -> PendingReplies {
        let tenant = Tenant(owning: grain.key)
        guard batch.finishedJobs != nil else {
            return postpone(inputsOf: [tenant], in: batch, because: .loading(grain))
        }
        // Finished jobs must not run again only because their grains were evicted in the meantime.
        moveToBacklogs(inputsOf: [tenant], in: batch, finishedJobs: nil) { $0.takeBack(finished: $1, loading: grain) }
        return PendingReplies()
    }

    /// Passes each tenant's part of a batch to `place`, and queues the rest of the batch.
    private mutating func moveToBacklogs(
        inputsOf tenants: [Tenant], in batch: Batch, finishedJobs: [GrainJob]?,
        place: (inout TenantBacklog, Batch) -> Void
    ) {
        switch batch.source {
        case .backlog(let tenant):
            backlogs.update(tenant) { place(&$0, batch) }
            inFlight = []
        case .shared(let skipped):
            var rest = batch
            for tenant in tenants {
                var backlog = TenantBacklog(
                    BacklogRecords(of: tenant, at: processedOffsets, limits: limits), limits: limits)
                backlog.records.read(batch.events, from: processedOffsets, isBounded: false)
                place(&backlog, rest.splitOff(inputsOf: tenant))
                backlogs.open(backlog)
            }
            rest.source = .shared(skipping: skipped.union(tenants))
            rest.finishedJobs = finishedJobs
            inFlight = rest.calls
            pending.prepend(rest)
        }
    }

    /// Records that the turns of a backlog have ended, so that their batch can commit.
    mutating func finishTurns(of tenant: Tenant, jobs: [GrainJob], at instant: ContinuousClock.Instant) {
        backlogs.update(tenant) { $0.finishTurns(jobs: jobs, at: instant) }
    }

    /// Returns whether turns of a tenant have started in an earlier batch, and will be committed by a later one.
    func hasUncommittedTurns(of tenant: Tenant) -> Bool {
        backlogs[tenant]?.startedBatch != nil
            || pending.first?.finishedJobs?.contains { Tenant(owning: $0.grain.key) == tenant } == true
    }

    // MARK: Forming batches

    /// Returns the next batch of a backlog.
    mutating func makeBacklogBatch() -> Batch? {
        guard !backlogs.isEmpty else { return nil }
        let conditions = TenantBacklog.Conditions(
            sharedOffsets: processedOffsets, mayConsumeRecords: mayConsumeRecords, mayFireTimers: mayFireTimers,
            timersWaitForRecords: !isOverBudget)
        return backlogs.nextBatch(conditions, mailbox: &mailbox)
    }

    /// Updates the backlogs after a batch. Call it before the shared offsets advance.
    mutating func advanceBacklogs(past batch: Batch) {
        switch batch.source {
        case .backlog(let tenant):
            backlogs.update(tenant) { backlog in
                backlog.records.remove(batch.events)
                backlog.pinnedGrains = []
            }
        case .shared:
            backlogs.updateAll { [processedOffsets] in
                $0.records.read(sharedEvents: batch.events, from: processedOffsets)
            }
        }
    }

    // MARK: Reading records from Kafka

    /// Returns the next read of records that a backlog had no room for.
    mutating func nextBacklogRead() -> BacklogRead? { backlogs.nextRead(before: processedOffsets) }

    /// Passes the next page of a read to its backlog, and returns whether to read another.
    mutating func advance(_ read: inout BacklogRead, with events: [RecordStreamEvent]) -> Bool {
        backlogs.update(read.tenant) { [read] in $0.records.read(events, from: read.positions) }
        read.advance(past: events)
        return !read.isExhausted
            && backlogs[read.tenant]?.records.needsEvents(from: read.positions, before: processedOffsets) == true
    }
}

extension Batch {
    /// The number of records, calls or reminders, whichever is the largest.
    var largestInputCount: Int { max(recordCount, calls.count, timers.count) }

    /// The tenants whose backlogs could run their inputs in smaller batches.
    var divisibleTenants: Set<Tenant> {
        let recordTenants = events.compactMap(\.record?.tenant)
        var divisible: Set<Tenant> = []
        for tenants in [recordTenants, calls.map(\.tenant), timers.map(\.tenant)] {
            var seen: Set<Tenant> = []
            for tenant in tenants where tenant != .none && !seen.insert(tenant).inserted { divisible.insert(tenant) }
        }
        return divisible
    }

    /// Returns the inputs of a tenant as a batch of its backlog.
    private func inputs(of tenant: Tenant) -> Batch {
        var part = Batch()
        part.source = .backlog(tenant)
        part.events = events.filter { $0.record?.tenant == tenant }
        part.calls = calls.filter { $0.tenant == tenant }
        part.timers = timers.filter { $0.tenant == tenant }
        return part
    }

    /// Removes the calls and reminders of a tenant, and returns them and its records as a batch of its backlog.
    ///
    /// The records also stay in this batch, which advances the shared offsets past them.
    fileprivate mutating func splitOff(inputsOf tenant: Tenant) -> Batch {
        let part = inputs(of: tenant)
        calls.removeAll { $0.tenant == tenant }
        timers.removeAll { $0.tenant == tenant }
        return part
    }
}
