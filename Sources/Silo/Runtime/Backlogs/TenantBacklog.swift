import DequeModule
import OrchestraCore
import OrchestraGrains

/// The inputs of one tenant that a partition has set aside, so that the inputs of other tenants can overtake them.
///
/// The tenant's commands stay in the partition's mailbox until the backlog forms a batch. See ``TenantBacklogs``.
struct TenantBacklog: Sendable {
    /// The progress of the backlog's current batch.
    enum Turns: Sendable {
        /// No turns run in the background.
        case idle
        /// The turns of this batch have been running in the background since an instant.
        case running(Batch, since: ContinuousClock.Instant)
        /// This batch has its ``Batch/finishedJobs``, and waits for its commit.
        case finished(Batch)
    }

    /// The state of the partition that determines which inputs can run.
    struct Conditions {
        var sharedOffsets: [String: Int64]
        var mayConsumeRecords: Bool
        var mayFireTimers: Bool
        /// A full silo consumes no records, but its reminders must fire, because they free memory.
        var timersWaitForRecords: Bool
    }

    /// The reason why a tenant's inputs return to its backlog.
    enum Postponement {
        /// The inputs load or write too much for one batch, so the next batches are smaller.
        case tooLarge
        /// A turn cannot reach a grain that it queries, so the records and reminders wait until an instant.
        case obstructed(until: ContinuousClock.Instant)
        /// The inputs need a large grain, so they wait for the ``LargeGrainLoader``.
        case loading(GrainID)
    }

    enum InputKind: CaseIterable { case calls, records, timers }

    /// The search for an input that has crashed previous owners. The kinds of input take turns, and records and
    /// reminders run one at a time.
    struct Isolation: Sendable {
        /// The number of inputs of each kind that must still run one at a time.
        var remaining: [InputKind: Int]
        var order = Deque(InputKind.allCases)
    }

    /// The time that the records and reminders of one batch should take. The tenant's commands wait that long.
    private static let targetBatchTime = Duration.seconds(1)

    var records: BacklogRecords
    /// The reminders that are due, in the order of their due times.
    var timers: Deque<TimerEntry> = []
    var turns = Turns.idle
    /// The instant until which records and reminders wait because a grain that their turns query is unreachable.
    var obstructedUntil: ContinuousClock.Instant?
    /// The large grain without which the backlog cannot continue.
    var awaitedGrain: GrainID?
    /// The large grains that were loaded for the next commit, and that must not be evicted before it.
    var pinnedGrains: [GrainID] = []
    /// The kind of the one input that the next batch has, so that it needs few large grains at once.
    private var singleInput: InputKind?
    private(set) var isolation: Isolation?
    /// The maximum number of inputs of each kind in the next batch.
    private var batchSize: Int
    private let limits: GrainLimits

    init(_ records: BacklogRecords, limits: GrainLimits) {
        self.records = records
        self.limits = limits
        batchSize = limits.maximumBatchRecords
    }

    var tenant: Tenant { records.tenant }

    /// The batch whose turns have started in the background.
    var startedBatch: Batch? {
        switch turns {
        case .idle: nil
        case .running(let batch, _), .finished(let batch): batch
        }
    }

    /// Returns whether the backlog has nothing to do, and is level with the shared offsets.
    func canClose(at sharedOffsets: [String: Int64], mailbox: CallMailbox) -> Bool {
        guard startedBatch == nil, awaitedGrain == nil, timers.isEmpty, records.isLevel(with: sharedOffsets) else {
            return false
        }
        // A shared batch would take all commands at once again.
        return batchSize == limits.maximumBatchRecords || !mailbox.contains { $0.tenant == tenant }
    }

    /// Takes back the reminders of a batch that cannot commit. The records have not left the backlog.
    mutating func takeBack(_ batch: Batch, because reason: Postponement) {
        timers.prepend(contentsOf: batch.timers)
        switch reason {
        case .loading(let grain):
            let isCall = batch.calls.contains { $0.request.grain == grain }
            let isTimer = batch.timers.contains { $0.remindedGrain == grain }
            let kind: InputKind = isCall ? .calls : isTimer ? .timers : .records
            singleInput = kind
            batchSize = 1
            // A record can need several grains. Any other input needs one, and a call may have been replaced.
            if kind != .records || batch.inputCount > 1 { pinnedGrains = [] }
            // The first input of a larger batch may not need the grain.
            guard batch.inputCount == 1 else { return }
            awaitedGrain = grain
            pinnedGrains.append(grain)
        case .tooLarge: batchSize = max(batch.largestInputCount / 4, 1)
        case .obstructed(let instant): obstructedUntil = instant
        }
    }

    /// Takes back a batch that has finished in the background, but cannot commit because a large grain was evicted.
    mutating func takeBack(finished batch: Batch, loading grain: GrainID) {
        turns = .finished(batch)
        awaitedGrain = grain
        pinnedGrains.append(grain)
    }

    /// Runs as many of the next records and reminders one at a time as a batch of the previous owner can have had.
    mutating func beginIsolation() {
        isolation = Isolation(remaining: [.records: limits.maximumBatchRecords, .timers: limits.maximumBatchRecords])
    }

    /// Records that the turns in the background have ended, and sizes the next batch by the time that they took.
    mutating func finishTurns(jobs: [GrainJob], at instant: ContinuousClock.Instant) {
        guard case .running(var batch, let start) = turns else { return }
        let time = instant - start + TenantBacklogs.splitTimeout
        let count = Double(batch.inputCount) * (TenantBacklog.targetBatchTime / time)
        batchSize = min(max(Int(count), 1), limits.maximumBatchRecords)
        batch.finishedJobs = jobs
        turns = .finished(batch)
    }

    // MARK: Forming batches

    /// Returns the batch that has finished in the background, or else forms the next one.
    mutating func nextBatch(_ conditions: Conditions, mailbox: inout CallMailbox) -> Batch? {
        guard awaitedGrain == nil else { return nil }
        switch turns {
        case .running: return nil
        case .finished(let batch):
            turns = .idle
            return batch
        case .idle:
            // A reminder may have to wait for an earlier record, so the other kinds are tried too.
            for kind in singleInput.take().map({ [$0] + InputKind.allCases }) ?? [] {
                if let batch = makeBatch(of: [kind], limit: 1, conditions, mailbox: &mailbox) { return batch }
            }
            pinnedGrains = []
            let batch =
                isolation == nil
                ? makeBatch(of: InputKind.allCases, limit: batchSize, conditions, mailbox: &mailbox)
                : nextIsolatedBatch(conditions, mailbox: &mailbox)
            // Batches grow again unless this one is slow too.
            if batch != nil { batchSize = min(2 * batchSize, limits.maximumBatchRecords) }
            return batch
        }
    }

    private mutating func nextIsolatedBatch(_ conditions: Conditions, mailbox: inout CallMailbox) -> Batch? {
        guard var current = isolation else { return nil }
        defer { isolation = current.remaining.isEmpty ? nil : current }
        for _ in current.order.indices {
            let kind = current.order.removeFirst()
            current.order.append(kind)
            let remaining = current.remaining[kind]
            guard
                var batch = makeBatch(
                    of: [kind], limit: remaining == nil ? batchSize : 1, conditions, mailbox: &mailbox)
            else { continue }
            if let remaining {
                batch.isolation = .unrecorded
                current.remaining[kind] = remaining > 1 ? remaining - 1 : nil
            }
            return batch
        }
        return nil
    }

    private mutating func makeBatch(
        of kinds: [InputKind], limit: Int, _ conditions: Conditions, mailbox: inout CallMailbox
    ) -> Batch? {
        var batch = Batch()
        batch.source = .backlog(tenant)
        if kinds.contains(.calls) {
            batch.calls = mailbox.dequeue(maximum: limit) { [tenant] in $0.tenant == tenant }
        }
        guard obstructedUntil == nil else { return batch.isWithoutInput ? nil : batch }
        if kinds.contains(.records), conditions.mayConsumeRecords { batch.events = records.oldest(limit: limit) }
        if kinds.contains(.timers), conditions.mayFireTimers, !timers.isEmpty {
            let time = records.completeTime(after: batch.events, before: conditions.sharedOffsets)
            batch.timers = Array(timers.prefix(limit).prefix { $0.dueAt <= time || !conditions.timersWaitForRecords })
            timers.removeFirst(batch.timers.count)
        }
        return batch.isWithoutInput ? nil : batch
    }
}
