import DequeModule
import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka
import OrchestraRecords

/// Forms batches, publishes their results, and handles failed commits.
///
/// The partition waits for one batch at a time, and the inputs that arrive in the meantime form the next one. Batches
/// therefore grow with the load, and an idle partition starts no transactions. The turns of slow tenants continue in
/// the background. See ``TenantBacklogs``.
extension Partition {
    /// The delay after which advanced positions are committed even if there is no other work. This prevents the offsets
    /// of an idle partition from falling behind the retention of its topics.
    package static let positionDelay = Duration.seconds(5)
    private static let abortBackoff = Duration.milliseconds(200)
    /// The retry delay when the schema registry, or the owner of a grain that a turn queries, is unreachable.
    static let unavailableBackoff = Duration.seconds(1)

    // MARK: Forming batches

    package enum Next: Sendable {
        case wait
        case run(Batch)
        case end(PartitionLifecycle.Event)
    }

    /// Whether the input buffer can accept more records.
    package var hasCapacity: Bool { events.count < limits.maximumBatchRecords && eventBytes < limits.maximumBatchBytes }

    package mutating func enqueue(_ new: [RecordStreamEvent]) {
        events.append(contentsOf: new)
        eventBytes += new.reduce(0) { $0 + $1.size }
        dropFloods()
    }

    /// Returns the partition's next action.
    package mutating func next(at now: Now) -> Next {
        let next = choose(at: now)
        if case .run = next { isRunning = true } else { isRunning = false }
        return next
    }

    private mutating func choose(at now: Now) -> Next {
        if isDraining { return nextWhileDraining() }
        if let inputError { return .end(.failed(inputError)) }
        if let pausedUntil, pausedUntil > now.instant { return .wait }
        pausedUntil = nil
        if let first = pending.popFirst() { return .run(first) }
        if let obstructedUntil, obstructedUntil <= now.instant { self.obstructedUntil = nil }
        backlogs.endObstructions(at: now.instant)
        if let recordsBlockedUntil, recordsBlockedUntil <= now.instant { self.recordsBlockedUntil = nil }
        // A commit must remove the offsets of a closed backlog, or they would fall behind the retention of the topics.
        if !backlogs.isEmpty, backlogs.closeFinished(at: processedOffsets, mailbox: mailbox), positionsAheadSince == nil
        {
            positionsAheadSince = now.instant
        }
        guard let batch = makeBatch(at: now) else { return .wait }
        inFlight = batch.calls
        if case .backlog = batch.source { backlogWasLast = true } else { backlogWasLast = false }
        return .run(batch)
    }

    /// Forms the next batch. Backlogs and shared batches take turns.
    private mutating func makeBatch(at now: Now) -> Batch? {
        if !backlogWasLast, let batch = makeBacklogBatch() { return batch }
        // Forming a shared batch also moves due reminders to their backlogs, so the backlogs are checked after it.
        return makeSharedBatch(at: now) ?? makeBacklogBatch()
    }

    /// Commits positions that have advanced past transaction markers, if that is currently possible.
    ///
    /// Otherwise, if the partition stayed unserved for longer than the retention of its topics, the deleted markers
    /// would look like lost records.
    private mutating func nextWhileDraining() -> Next {
        // The rest of a batch that was split has already run its turns.
        if inputError == nil, pending.first?.finishedJobs != nil { return .run(pending.removeFirst()) }
        guard positionsAheadSince != nil, pending.isEmpty, pausedUntil == nil, inputError == nil else {
            return .end(.drained)
        }
        var batch = Batch()
        batch.commitsPositions = true
        return .run(batch)
    }

    var mayFireTimers: Bool { obstructedUntil == nil && !holdsTimers }

    /// A full silo consumes no records. Its mailbox admits only essential commands, and those still run.
    var mayConsumeRecords: Bool { !isOverBudget && recordsBlockedUntil == nil && obstructedUntil == nil }

    private mutating func makeSharedBatch(at now: Now) -> Batch? {
        openBacklogsForFloods(at: now.instant)
        var batch = Batch()
        batch.source = .shared(skipping: backlogs.tenants)
        // While a poison message is suspected, records run one at a time. Calls are not redelivered after a crash, so
        // they run together in every other batch.
        let isIsolating = !suspectTopics.isEmpty
        let limit = isIsolating ? 1 : limits.maximumBatchRecords
        // Thousands of timers may be due after an outage, so timers alternate with the other inputs.
        let othersAreFirst = isSuspicious && timerWasLast
        if mayFireTimers, !othersAreFirst { addTimers(into: &batch, at: now, limit: limit) }
        if !isSuspicious || batch.timers.isEmpty {
            if !isIsolating || !callsWereLast { addCalls(into: &batch) }
            if mayConsumeRecords, !isIsolating || batch.calls.isEmpty { addEvents(into: &batch, limit: limit) }
            if isIsolating, batch.calls.isEmpty, batch.events.isEmpty { addCalls(into: &batch) }
        }
        if mayFireTimers, othersAreFirst, batch.calls.isEmpty, batch.events.isEmpty {
            addTimers(into: &batch, at: now, limit: limit)
        }
        timerWasLast = !batch.timers.isEmpty
        if !timerWasLast { callsWereLast = !batch.calls.isEmpty }
        let isAlone = isIsolating || suspectsTimers && !batch.timers.isEmpty
        if isAlone, batch.inputName != nil { batch.isolation = .unrecorded }
        if batch.isWithoutInput, batch.events.isEmpty {
            guard let positionsAheadSince, now.instant - positionsAheadSince >= Partition.positionDelay else {
                return nil
            }
            // Only the positions have changed, so commit them.
            batch.commitsPositions = true
        }
        return batch
    }

    private mutating func addTimers(into batch: inout Batch, at now: Now, limit: Int) {
        let limit = isSuspicious ? 1 : isolatedTimers == nil ? limit : min(limit, Partition.maximumIsolatedTimers)
        let due = state.removeDueTimers(at: state.time(at: now), limit: limit)
        if due.isEmpty { isolatedTimers = nil }
        batch.timers = backlogs.takeReminders(from: due)
    }

    private mutating func addCalls(into batch: inout Batch) {
        let limit = limits.maximumBatchRecords
        batch.calls =
            backlogs.isEmpty
            ? mailbox.dequeue(maximum: limit)
            : mailbox.dequeue(maximum: limit) { [backlogs] in backlogs[$0.tenant] == nil }
    }

    private mutating func addEvents(into batch: inout Batch, limit: Int) {
        var bytes = 0
        while batch.events.count < limit, bytes < limits.maximumBatchBytes,
            let event = events.popFirst()
        {
            bytes += event.size
            batch.events.append(event)
        }
        eventBytes -= bytes
    }

    // MARK: Running

    /// The snapshot that a batch starts from. Nothing else changes its grains until the batch is published, so any
    /// thread can run its turns.
    package struct Basis: Sendable {
        fileprivate var state: PartitionState
        fileprivate var now: Timestamp
        fileprivate var processedOffsets: [String: Int64]
        fileprivate var backlogOffsets: [String: [String: Int64]]
        fileprivate var suspects: [SuspectInput]
        /// The time after which slow tenants leave the batch, or `nil` if the batch cannot be split.
        let splitTimeout: Duration?

        /// Returns those of the given grains that must first be loaded from the local store.
        func missingGrains(among grains: some Sequence<GrainID>) -> Set<GrainID> {
            Set(grains.lazy.filter { !state.isResident($0) })
        }

        /// Returns one job for each grain that has inputs in the batch.
        package func jobs(
            for prepared: PreparedBatch, _ catalog: GrainCatalog, calls: TurnCalls
        ) -> [GrainJob] {
            var jobs = [GrainJob]()
            var pages = ReplyLog.OpenPages()
            var calls = calls
            let groups = prepared.grouped()
            let sequence = state.sequence + 1
            let grains = state.grains
            let live = state.live
            let lists = state.lists
            jobs.reserveCapacity(groups.count)
            for (grain, inputs) in groups {
                guard let kind = catalog.kinds[grain.type] else { continue }
                let committed = grains[grain]
                if case .readable(let record) = committed {
                    calls.lists = lists.only(record.lists, of: grain)
                } else {
                    calls.lists = ListStore()
                }
                jobs.append(
                    GrainJob(
                        grain: grain, kind: kind, committed: committed, live: live[grain], inputs: inputs,
                        memory: state.memory(of: inputs, of: grain, at: now, open: &pages), now: now,
                        sequence: sequence, calls: calls))
            }
            return jobs
        }

        /// Advances the batch's time, so that turns do not start in the past after decoding has waited for the
        /// registry.
        mutating func advance(to wall: Timestamp) { now = max(now, wall) }

        /// Returns an output without turns that contains the partition's progress after the batch.
        package func output(of batch: Batch) -> BatchOutput {
            let progress = PartitionProgress(
                sequence: state.sequence + 1, nextOffsets: batch.positions(from: processedOffsets), lastTime: now,
                forgottenCallsEnd: state.forgottenCallsEnd, suspects: suspects.filter { $0.input != batch.inputName },
                inputResets: state.inputResets, backlogOffsets: backlogOffsets)
            return BatchOutput(progress: progress, replies: state.replies.vacancies)
        }
    }

    /// Returns a snapshot for the next batch. Release it before publishing the batch, or publishing copies the state.
    package mutating func basis(for batch: Batch, at moment: Now) -> Basis {
        let now = state.time(at: moment)
        let keepsSuspects = isSuspicious || batch.isolation != .none || backlogs.hasSuspects
        return Basis(
            state: state, now: now, processedOffsets: processedOffsets, backlogOffsets: backlogs.offsets(after: batch),
            suspects: keepsSuspects ? state.progress?.suspects ?? [] : [],
            splitTimeout: canSplit(batch) ? TenantBacklogs.splitTimeout : nil)
    }

    /// Applies a batch that has committed or had nothing to commit, and returns the replies to send.
    package mutating func publish(_ output: BatchOutput, of batch: Batch) -> PendingReplies {
        committing = []
        markProcessed(batch)
        // Timers fire in order of their due times, so keep running them one at a time while the timer that crashed a
        // previous owner may still be queued.
        if suspectsTimers, let timer = batch.timers.first,
            isolatedTimers != 1 || !output.progress.suspects.contains(where: { $0.mayCome(after: timer) })
        {
            isolatedTimers? -= 1
        }
        if output.transaction != nil {
            state.apply(output, fired: batch.timers)
            positionsAheadSince = nil
        }
        for grain in output.unchanged { _ = state.liveGrain(grain) }
        processedOffsets = output.progress.nextOffsets
        // If an aborted batch was divided, the commands in its remaining parts are still in flight.
        inFlight = pending.flatMap(\.calls)
        let replies = output.replies.map { call, reply in
            (call, GrainCallReply(version: state.version(of: call.request.grain), payload: reply))
        }
        return PendingReplies(
            replies: replies, rejections: output.rejections,
            queries: removeReadyQueries(committed: output.commits.lazy.map(\.grain)))
    }

    /// Applies positions that only advanced past transaction markers, without starting a transaction for them.
    package mutating func publishPositions(of batch: Batch, at instant: ContinuousClock.Instant) -> PendingReplies {
        inFlight = pending.flatMap(\.calls)
        markProcessed(batch)
        processedOffsets = batch.positions(from: processedOffsets)
        if processedOffsets != state.progress?.nextOffsets, positionsAheadSince == nil { positionsAheadSince = instant }
        return PendingReplies(queries: removeReadyQueries(committed: EmptyCollection()))
    }

    // MARK: Unavailable dependencies

    /// Returns a batch's timers, and its records from `index` onward, to their queues because the schema registry is
    /// unreachable. The partition then pauses consuming records.
    ///
    /// If other parts of a divided batch are pending, they would overtake these records. In that case the whole batch
    /// is retried later.
    package mutating func requeue(_ batch: inout Batch, from index: Int, at instant: ContinuousClock.Instant) {
        let until = instant + Partition.unavailableBackoff
        guard pending.isEmpty else {
            retry(batch, until: until)
            batch = Batch()
            return
        }
        returnInputs(of: batch, fromEvent: index)
        batch.events.removeSubrange(index...)
        batch.timers = []
        batch.finishedJobs = nil
        recordsBlockedUntil = until
    }

    /// Postpones a batch because data that its turns need is temporarily unavailable.
    ///
    /// If `isBlockedByAnotherGrain` is `true`, only other grains are unavailable. Then the batch's records and timers
    /// wait, and its commands run without them. If pending records would overtake the batch, the whole batch waits.
    package mutating func wait(_ batch: Batch, isBlockedByAnotherGrain: Bool, at instant: ContinuousClock.Instant) {
        let until = instant + Partition.unavailableBackoff
        guard isBlockedByAnotherGrain, pending.isEmpty, batch.contentAborts == 0, !batch.commitsPositions else {
            return retry(batch, until: until)
        }
        returnInputs(of: batch, fromEvent: 0)
        obstructedUntil = until
        var calls = Batch()
        calls.source = batch.source
        calls.calls = batch.calls
        if !calls.calls.isEmpty { pending.append(calls) }
    }

    /// Returns a batch's timers, and its events from an index onward, to their queues.
    private mutating func returnInputs(of batch: Batch, fromEvent index: Int) {
        switch batch.source {
        case .shared:
            events.prepend(contentsOf: batch.events[index...])
            eventBytes += batch.events[index...].reduce(0) { $0 + $1.size }
            state.reinstate(batch.timers)
        // The records have not left the backlog.
        case .backlog(let tenant): backlogs.update(tenant) { $0.timers.prepend(contentsOf: batch.timers) }
        }
    }

    // MARK: Aborts

    /// Wakes the queries that were waiting for the failed commit, so that they read the current state.
    package mutating func abandonCommit() -> PendingReplies {
        defer { committing = [] }
        return PendingReplies(queries: removeReadyQueries(committed: committing))
    }

    /// Decides how to recover from a failed transaction.
    ///
    /// If the batch's content may be the cause, the batch is retried once. After a second abort its inputs run one at a
    /// time, and an input that fails in isolation is treated as a poison message.
    ///
    /// - Returns: An error if the partition can no longer be served.
    package mutating func failed(
        _ batch: Batch, _ error: KafkaError, at instant: ContinuousClock.Instant
    ) -> KafkaError? {
        var batch = batch
        switch CommitFailure(error) {
        case .ownershipInDoubt: return error
        case .abortedByTransport:
            retry(batch, until: instant + Partition.abortBackoff)
            return nil
        case .abortedByContent: batch.contentAborts += 1
        }
        if batch.contentAborts < 2 {
            retry(batch, until: nil)
        } else if batch.inputCount > 1 {
            pending.prepend(contentsOf: batch.singles)
        } else if batch.poisonError?.code != .tooLarge {
            batch.poisonError = OrchestraError(
                .tooLarge, "Kafka rejected the input's transaction: \(error.message) [\(error.name)]", cause: error)
            batch.rejection = OrchestraError(
                .tooLarge, "Kafka rejected the transaction: \(error.message)", cause: error)
            retry(batch, until: nil)
        } else {
            return error
        }
        return nil
    }

    private mutating func retry(_ batch: Batch, until: ContinuousClock.Instant?) {
        var batch = batch
        batch.finishedJobs = nil
        pending.prepend(batch)
        if let until { pausedUntil = until }
    }
}

extension RecordStreamEvent {
    var record: ConsumedRecord? {
        if case .record(let record) = self { record } else { nil }
    }

    var topic: String {
        switch self {
        case .record(let record): record.topicPartition.topic
        case .endOfPartition(let source, _): source.topic
        }
    }

    /// The offset at which reading continues after this event.
    var nextOffset: Int64 {
        switch self {
        case .record(let record): record.offset + 1
        case .endOfPartition(_, let nextOffset): nextOffset
        }
    }

    /// The approximate size of the event in memory, in bytes.
    package var size: Int {
        guard case .record(let record) = self else { return 0 }
        return 128 + (record.key?.count ?? 0) + (record.value?.count ?? 0)
    }
}
