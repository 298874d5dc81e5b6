package import DequeModule
package import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka
package import OrchestraRecords

/// The state and decision logic of one partition on one silo. This type performs no I/O.
///
/// It receives events and returns actions: which batch to run, which replies to send, and when to tick again.
/// ``PartitionRuntime`` performs those actions, runs the turns, and communicates with Kafka. Extensions in other files
/// handle batches, queries, time, in-memory grains and changelog reading.
package struct Partition: Sendable {
    package let number: Int32
    package let limits: GrainLimits
    package var lifecycle: PartitionLifecycle
    /// The committed state, as far as the changelog has been read.
    package var state: PartitionState
    /// The progress of reading the changelog. It is `nil` once the partition is served.
    package var reading: ChangelogReading?
    /// The instant until which fenced previous owners may still respond to queries from stale state.
    package var fencedLeaseExpiry: ContinuousClock.Instant?
    /// The shared offset of each input topic. All earlier records have been processed and committed, except for those
    /// of the tenants that have a backlog.
    package var processedOffsets: [String: Int64] = [:]
    var backlogs = TenantBacklogs()
    /// Whether the last batch came from a backlog. Used to alternate between backlogs and shared batches.
    var backlogWasLast = false
    /// The end offsets of the input topics at the time of the takeover. An entry is removed when its offset is reached.
    private var takeoverEnds: [String: Int64] = [:]
    /// The error with which all calls are permanently rejected.
    package private(set) var failure: OrchestraError?
    package var isServing = false
    /// The changelog offset of the claim under which the partition is served, or was last served.
    package private(set) var claim: Int64 = -1
    package private(set) var isDraining = false
    /// Whether this silo is the partition's assigned owner. Otherwise it only follows the changelog.
    package var isAssigned = false
    /// The error that ended the producer epoch in which the partition was claimed. If it is set, the partition must not
    /// be served.
    package var endedEpoch: KafkaError?
    package var isOverBudget = false

    /// The in-memory grains, which exist only while the partition is served.
    package var inMemory: InMemoryActivations
    package var mailbox: CallMailbox
    package var waiters: QueryWaiters
    /// The commands whose batch is in progress.
    package var inFlight: [PendingCall] = []
    /// The grains that the commit in progress changes. Other nodes may see the commit before this silo does.
    package var committing: Set<GrainID> = []
    /// The input topics whose next record may be a poison message.
    ///
    /// After repeated crashes of previous owners, every input topic is suspect until one of its records has been
    /// processed. While any topic is suspect, inputs run one at a time.
    private(set) var suspectTopics: Set<String> = []
    /// The number of timers that must still run one at a time. It is `nil` once no more timers are due.
    var isolatedTimers: Int?
    /// Whether calls ran more recently than records. Used to alternate between them while inputs are isolated.
    var callsWereLast = false
    /// Whether the last batch ran a timer. Used to alternate between timers and other inputs while inputs are isolated.
    var timerWasLast = false
    /// The previous owners that exited without releasing the partition.
    private var deadOwners: Set<Owner> = []
    /// The events that were received from the input topics and have not been added to a batch.
    package var events: Deque<RecordStreamEvent> = []
    package var eventBytes = 0
    /// The instant since which every shared batch has found the input buffer full.
    var inputFullSince: ContinuousClock.Instant?
    package var inputError: KafkaError?
    /// Whether a batch is in progress.
    package var isRunning = false
    /// The batches that run before any other work: those that have aborted, and the rest of one that was split.
    package var pending: Deque<Batch> = []

    /// The instant until which no batch runs, for example after a network error aborted a transaction.
    package var pausedUntil: ContinuousClock.Instant?
    /// The instant until which no records are consumed because the schema registry is unreachable.
    package var recordsBlockedUntil: ContinuousClock.Instant?
    /// The instant until which records and timers wait because a grain that their turns query is unreachable.
    package var obstructedUntil: ContinuousClock.Instant?
    /// The instant since which the positions have been ahead of the last commit, with no other work to commit.
    package var positionsAheadSince: ContinuousClock.Instant?
    /// Whether the partition's time is significantly ahead of the clock.
    var isAhead = false
    /// The time at which idle grains were last evicted.
    package var collectedAt: ContinuousClock.Instant?

    /// Creates an unowned partition. `knownTypes` are the grain types that this silo hosts.
    package init(_ number: Int32, knownTypes: Set<GrainType>, limits: GrainLimits) {
        self.number = number
        self.limits = limits
        lifecycle = PartitionLifecycle(partition: number)
        state = PartitionState(knownTypes: knownTypes, limits: limits)
        inMemory = InMemoryActivations(limits: limits)
        mailbox = CallMailbox(maximumCount: limits.maximumQueuedCalls, maximumBytes: limits.maximumQueuedCallBytes)
        waiters = QueryWaiters(limit: limits.maximumWaitingQueries)
    }

    private mutating func rejectWaiting(_ error: OrchestraError) -> PendingReplies {
        var replies = PendingReplies()
        replies.reject(mailbox.dequeue(maximum: .max)) { _ in error }
        replies.lostQueries = waiters.removeAll().map { ($0, error) }
        return replies
    }

    // MARK: Starting and stopping

    private struct Owner: Hashable {
        var silo: String
        var generation: Int64
    }

    /// The number of consecutive owners that must crash without making progress before inputs are isolated.
    private static let crashesBeforeIsolation = 2
    /// The number of owners that an isolated input can crash before it is treated as a poison message.
    static let maximumCrashes = 3
    /// The number of timers that run one at a time after repeated crashes, unless a timer is already a known suspect.
    ///
    /// The remaining due timers then run in batches of this size. If such a batch crashes its owner, a later owner
    /// isolates its timers.
    static let maximumIsolatedTimers = 100
    /// An owner that crashes within this time adds to the crash count even if it processed records, because timers run
    /// after the records that were waiting at the takeover.
    private static let shortService = Duration.seconds(10)
    /// Replaces ``shortService`` if the owner had backlogs, because other tenants make progress for as long as a full
    /// batch of slow turns takes.
    private static let shortServiceWithBacklogs = Duration.seconds(20 * 60)

    /// The sum of the next input offsets, which increases whenever records are processed.
    package var position: Int64 { state.progress?.nextOffsets.values.reduce(0, &+) ?? 0 }

    /// Determines which previous owners have crashed.
    ///
    /// - Returns: The number of consecutive owners that crashed without making progress, or soon after they started.
    package mutating func countCrashes(_ fencing: any OwnerFencing) -> Int32 {
        let dead = state.claims.all.filter { fencing.hasEnded($0.silo, generation: $0.generation) }
        deadOwners = Set(dead.map { Owner(silo: $0.silo, generation: $0.generation) })
        guard let last = state.claims.latest else { return 0 }
        let service = state.progress?.lastTime.duration(since: last.claimedAt) ?? .zero
        let hadBacklogs = state.progress?.backlogOffsets.isEmpty == false
        let shortService = hadBacklogs ? Partition.shortServiceWithBacklogs : Partition.shortService
        guard last.position == position || service < shortService else { return 0 }
        return last.crashCount + (dead.contains(last) ? 1 : 0)
    }

    /// Returns the progress record to commit before an input runs in isolation.
    ///
    /// - Parameters:
    ///   - suspect: The input and the silo that runs it.
    ///   - now: The time to record if the partition has no progress yet.
    /// - Returns: The progress, including the suspect, and the number of owners that the input has crashed. At
    ///   ``maximumCrashes``, the input is a poison message.
    package func progress(
        with suspect: SuspectInput, at now: Timestamp
    ) -> (progress: PartitionProgress, crashCount: Int32) {
        var suspect = suspect
        var suspects = state.progress?.suspects ?? []
        if let index = suspects.firstIndex(where: { $0.input == suspect.input }) {
            let last = suspects.remove(at: index)
            // An owner that lost or released the partition did not crash, so it does not count against the input.
            let hasEnded = deadOwners.contains(Owner(silo: last.silo, generation: last.generation))
            suspect.crashCount = last.crashCount + (hasEnded ? 1 : 0)
        }
        var progress =
            state.progress
            ?? PartitionProgress(
                sequence: state.sequence, nextOffsets: processedOffsets, lastTime: now, inputResets: state.inputResets)
        progress.sequence += 1
        progress.suspects = suspects + [suspect]
        return (progress, suspect.crashCount)
    }

    /// Whether an input that has not run yet may have crashed a previous owner.
    var isSuspicious: Bool { !suspectTopics.isEmpty || suspectsTimers }
    var suspectsTimers: Bool { isolatedTimers ?? 0 > 0 }

    /// Whether timers must wait for unprocessed records.
    ///
    /// A reminder could otherwise time out a step whose result arrived in time but has not been processed. Timers still
    /// fire while the silo is over its memory limit, because running them frees memory.
    var holdsTimers: Bool { !isOverBudget && (!takeoverEnds.isEmpty || recordsBlockedUntil != nil) }

    /// Updates the backlogs, the suspect topics and `takeoverEnds` after a batch was processed without a crash.
    mutating func markProcessed(_ batch: Batch) {
        advanceBacklogs(past: batch)
        guard case .shared = batch.source, !suspectTopics.isEmpty || !takeoverEnds.isEmpty else { return }
        // In a run of records from the same topic, only the last one matters.
        var later: String?
        for event in batch.events.reversed() {
            switch event {
            case .record(let record):
                let topic = record.topicPartition.topic
                guard exchange(&later, with: topic) != topic else { continue }
                suspectTopics.remove(topic)
                // A topic that is written continuously never produces an end-of-partition event.
                if let end = takeoverEnds[topic], record.offset + 1 >= end { takeoverEnds[topic] = nil }
            case .endOfPartition(let source, _):
                suspectTopics.remove(source.topic)
                takeoverEnds[source.topic] = nil
            }
        }
    }

    /// Starts serving the partition from the restored state.
    ///
    /// - Parameter silo: The name of this silo, which holds the claim.
    /// - Throws: ``KafkaError`` if the producer's epoch has ended since the partition was claimed.
    package mutating func beginService(as silo: String) throws(KafkaError) -> PendingReplies {
        if let endedEpoch { throw endedEpoch }
        isServing = true
        claim = state.claims.offset(ofClaimOf: silo) ?? -1
        let crashCount = state.claims.claim(of: silo)?.crashCount ?? 0
        let isSuspicious = crashCount >= Partition.crashesBeforeIsolation || state.progress?.suspects.isEmpty == false
        suspectTopics = isSuspicious ? Set(processedOffsets.keys) : []
        isolatedTimers = isSuspicious ? Partition.maximumIsolatedTimers : nil
        if isSuspicious { backlogs.updateAll { $0.beginIsolation() } }
        return PendingReplies(queries: waiters.removeAll())
    }

    /// Stops serving and discards the work in progress.
    ///
    /// Queued commands keep waiting until their deadlines, because the partition may soon be served again.
    package mutating func endService() -> PendingReplies {
        isServing = false
        events = []
        eventBytes = 0
        inputFullSince = nil
        inputError = nil
        pending = []
        committing = []
        pausedUntil = nil
        recordsBlockedUntil = nil
        obstructedUntil = nil
        var replies = discardInMemoryGrains()
        replies.reject(inFlight) { request in
            OrchestraError(
                .outcomeUnknown, "\(request.method) of \(request.grain) may or may not have been committed.",
                nextStep: "Retry the call with the same request id.")
        }
        inFlight = []
        // The turns of these commands have certainly not been committed.
        replies.reject(exchange(&backlogs, with: TenantBacklogs()).startedCalls) { [number] _ in .moved(number) }
        return replies
    }

    /// Handles the end of the producer's epoch, after which the silo no longer owns the partition.
    package mutating func endEpoch(_ error: KafkaError) -> PendingReplies {
        switch lifecycle.state {
        // A claim in progress will not commit, and a committed claim is no longer valid.
        case .claiming, .restoring, .serving: endedEpoch = error
        default: break
        }
        guard isServing else { return PendingReplies() }
        if inputError == nil { inputError = error }
        // Stop immediately, without waiting for the current batch, so that no response is based on this state.
        isServing = false
        return discardInMemoryGrains()
    }

    /// Removes the partition's assignment to this silo. If the takeover has not started, the silo continues as a
    /// standby.
    package mutating func withdraw() -> PendingReplies {
        isAssigned = false
        // Waiting callers must retry with the owner.
        return rejectWaiting(.moved(number))
    }

    /// Requests that the partition be released after the current batch.
    package mutating func drain() {
        if case .finish = lifecycle.handle(.drainRequested) { isDraining = true }
    }

    /// Whether the current operation should be cancelled.
    package var isStopping: Bool { lifecycle.state == .released || isDraining }

    /// Closes the partition and rejects all waiting calls.
    ///
    /// - Parameter error: The reason that the partition stopped, or `nil` if it was released.
    package mutating func close(_ error: OrchestraError?) -> PendingReplies {
        let reason =
            error.map {
                OrchestraError(
                    .unavailable, "Partition \(number) has stopped: \($0.message)", nextStep: $0.nextStep, cause: $0)
            }
            ?? .moved(number)
        failure = reason
        isServing = false
        return rejectWaiting(reason)
    }

    // MARK: State

    /// Records that a silo with a claim has released the partition or has been fenced.
    package mutating func didRevoke(_ silo: String, _ result: FencingResult) {
        state.didRevoke(silo)
        guard case .fenced(let instant) = result else { return }
        fencedLeaseExpiry = max(fencedLeaseExpiry ?? instant, instant)
    }

    /// Moves the state out of the partition, so that a large state can be modified or freed on another executor.
    package mutating func takeState() -> PartitionState {
        var taken = state.emptied()
        swap(&taken, &state)
        return taken
    }

    /// Stops following the changelog.
    ///
    /// - Returns: The state that had been read.
    package mutating func forget() -> PartitionState {
        reading = nil
        fencedLeaseExpiry = nil
        return takeState()
    }

    /// Installs a completely restored state.
    ///
    /// - Parameters:
    ///   - restored: The restored state.
    ///   - positions: The offsets at which the input topics resume.
    ///   - backlogPositions: The offsets at which each backlog resumes, by the name of its tenant.
    ///   - ends: The current end offsets of the input topics.
    package mutating func install(
        _ restored: PartitionState, at positions: [String: Int64], backlogPositions: [String: [String: Int64]] = [:],
        ends: [String: Int64]
    ) {
        restoreBacklogs(at: backlogPositions, handledTopics: Set(ends.keys))
        state = restored
        reading = nil
        processedOffsets = positions
        takeoverEnds = ends.filter { $0.value > positions[$0.key, default: 0] }
        positionsAheadSince = nil
    }

    /// The error with which commands are rejected while ``isOverBudget`` is `true`.
    var overBudget: OrchestraError {
        OrchestraError(
            .overloaded,
            "The silo is full. Its state exceeds the limit of \(limits.maximumSiloStateBytes) bytes, or more than "
                + "\(limits.maximumMemoryBytes) bytes of it cannot be moved from memory to disk.",
            nextStep: "Raise silo.disk.limit.bytes, free disk space, add silos, or delete workflows with the command "
                + "`workflow batch delete`, which works on a full silo.")
    }

    // MARK: Commands

    /// Queues a command. An essential command is accepted even when the silo is full.
    ///
    /// - Throws: ``OrchestraError`` if the partition has stopped, has moved or is overloaded.
    package mutating func add(_ call: PendingCall, isEssential: Bool = false) throws(OrchestraError) {
        if let failure { throw failure }
        // The assignment may have been withdrawn after the call was routed here.
        guard isAssigned || lifecycle.state.isHolding else { throw .moved(number) }
        if isOverBudget, !isEssential { throw overBudget }
        try mailbox.add(call)
    }
}

/// The current time according to both the monotonic clock and the wall clock.
package struct Now: Sendable {
    package var instant: ContinuousClock.Instant
    package var wall: Timestamp

    package init(instant: ContinuousClock.Instant, wall: Timestamp) {
        self.instant = instant
        self.wall = wall
    }
}
