package import Logging
import Metrics
import OrchestraCore
package import OrchestraKafka

/// The shared transactional producer, which commits the ready batches of all of a silo's partitions in one Kafka
/// transaction.
///
/// A transaction costs librdkafka and the broker a few milliseconds of CPU time, regardless of its size. One producer
/// per partition would pay that cost for each partition. This producer pays it once for all batches that were ready
/// when the previous transaction ended, so under load transactions become larger instead of more frequent. Kafka
/// Streams made the same change, from one producer per task to one per thread.
///
/// A small transaction also waits briefly for partitions that are preparing a batch. Otherwise two partitions that
/// become ready alternately would need two transactions, and each would wait for the other's.
///
/// Each initialization of the Kafka producer starts an *epoch*. A partition joins an epoch during its takeover, and can
/// commit only in that epoch. If the producer is fenced or a transaction's outcome is unknown, the epoch ends for all
/// partitions. Each must then repeat its takeover, including the restore from its changelog. ``PartitionClaims``
/// explains why takeovers are safe.
///
/// If a transaction is aborted because of its content, its batches are retried one by one, so that only the partition
/// with the offending batch gets the error.
package actor SharedProducer: SiloActor {
    private enum Phase {
        /// There is no producer. The next phase is `opening` or `ended`.
        case closed
        /// One caller is initializing a producer while the others wait. The next phase is `open`, `closed` or `ended`.
        case opening([OneShot<Result<Int, KafkaError>>])
        /// The producer can commit. The next phase is `closed` or `ended`.
        case open(any TransactionSink, since: ContinuousClock.Instant)
        /// The final phase.
        case ended
    }

    private struct QueuedCommit {
        /// The sink that submitted the batch, if it announced the batch beforehand.
        var sink: ObjectIdentifier?
        var batch: TransactionBatch
        var outcome: OneShot<Result<Void, KafkaError>>
    }

    package let executor: any SerialExecutor
    private let makeProducer: @Sendable () async throws(KafkaError) -> any TransactionSink
    private let clocks: Clocks
    private let linger: Duration
    private let logger: Logger
    private let didCommit: @Sendable (TransactionBatch) -> Void
    private let work = AsyncNotification()
    private let batchCount = Recorder(label: "orchestra_silo_batches_per_transaction")

    private var phase = Phase.closed
    /// The number of the current epoch, or of the last one.
    private var epoch = 0
    private var isSuperseded = false
    private var queue: [QueuedCommit] = []
    /// The partitions that are expected to submit a batch, with the time at which each started preparing it.
    private var busy: [ObjectIdentifier: ContinuousClock.Instant] = [:]
    private var spread: StickyPartitioner?
    private var onEnd: @Sendable (KafkaError) -> Void = { _ in }
    private var onForbidden: @Sendable (KafkaError) -> Void = { _ in }

    /// Creates the shared producer.
    ///
    /// - Parameters:
    ///   - linger: The maximum time that a transaction waits for a batch that is being prepared.
    ///   - spread: Chooses the partitions of tasks and of records for external topics. If it is `nil`, they are
    ///     partitioned by key.
    ///   - didCommit: Called for each committed transaction.
    ///   - makeProducer: Creates a producer with the silo's transactional id.
    package init(
        logger: Logger, on executor: any SerialExecutor, clocks: Clocks = .system, linger: Duration = .zero,
        spread: StickyPartitioner? = nil,
        didCommit: @escaping @Sendable (TransactionBatch) -> Void = { _ in },
        makeProducer: @escaping @Sendable () async throws(KafkaError) -> any TransactionSink
    ) {
        self.executor = executor
        self.clocks = clocks
        self.linger = linger
        self.spread = spread
        self.logger = logger
        self.didCommit = didCommit
        self.makeProducer = makeProducer
    }

    /// Creates the sink through which one partition commits.
    package nonisolated func makeSink() -> any TransactionSink { PartitionSink(sharedProducer: self) }

    /// The number of batches that are waiting for the current transaction to end.
    package var queuedCommits: Int { queue.count }

    /// Whether the silo can commit. If it can, earlier processes with its name and its own earlier epochs are fenced.
    package var isOpen: Bool { if case .open = phase { true } else { false } }

    /// The age of the current epoch, or zero if there is none.
    var epochAge: Duration { if case .open(_, let start) = phase { clocks.monotonic() - start } else { .zero } }

    /// Sets the handler that is called when an epoch ends early. The silo then no longer owns its partitions.
    package func onEndOfEpoch(_ body: @escaping @Sendable (KafkaError) -> Void) {
        onEnd = body
    }

    /// Sets the handler that is called if the Kafka user may not use the silo's transactional id.
    ///
    /// No epoch can start in that case. The handler reports the error, so callers that wait for an epoch need not log
    /// it.
    package func onForbidden(_ body: @escaping @Sendable (KafkaError) -> Void) {
        onForbidden = body
    }

    /// Starts using partitions that were added to task topics and external topics, until the task is cancelled.
    ///
    /// - Parameter describe: Looks up topics without using the producer, so that it never delays a commit.
    func followPartitionCounts(_ describe: @Sendable ([String]) async throws -> [String: TopicDescription]) async {
        while let topics = spread?.counts.keys.sorted(), (try? await clocks.sleep(.seconds(2))) != nil {
            // A failed lookup is repeated in the next round.
            for (topic, found) in (try? await describe(topics)) ?? [:] {
                guard found.partitionCount != spread?.counts[topic], case .open(let producer, _) = phase else {
                    continue
                }
                let known = epoch
                guard let count = await producer.refreshPartitionCount(of: topic), epoch == known else { continue }
                spread?.setPartitionCount(count, of: topic)
            }
        }
    }

    /// Commits queued batches until ``end()`` is called. It ignores cancellation, so that started work is finished.
    package func run() async {
        var hasWaited = false
        while true {
            switch phase {
            case .ended: return
            case .open where !queue.isEmpty && !hasWaited:
                await waitForBusyPartitions()
                hasWaited = true
            case .open(let producer, _) where !queue.isEmpty:
                let next = Array(queue.prefix(TransactionBatch.countThatFits(queue.lazy.map(\.batch))))
                queue.removeFirst(next.count)
                await commit(next, producer)
                hasWaited = false
            case .open, .closed, .opening: await work.waitThroughCancellation()
            }
        }
    }

    /// Below this number of records, a transaction's overhead exceeds the cost of its content. A larger transaction
    /// commits without waiting, while other partitions run their turns.
    private static let worthwhileRecords = 40

    private var isSmall: Bool { queue.reduce(0) { $0 + $1.batch.records.count } < SharedProducer.worthwhileRecords }

    private func waitForBusyPartitions() async {
        guard let end = busy.values.max()?.advanced(by: linger) else { return }
        while !Task.isCancelled, isSmall, let latest = busy.values.max() {
            let left = min(latest + linger, end) - clocks.monotonic()
            guard left > .zero, (try? await work.wait(atMost: left, clocks)) != nil else { return }
        }
    }

    fileprivate func announce(_ sink: ObjectIdentifier, isBusy: Bool) {
        busy[sink] = isBusy ? clocks.monotonic() : nil
        if busy.isEmpty, !queue.isEmpty { work.notify() }
    }

    /// Fails the queued batches, closes the producer, and makes ``run()`` return. Call it after all partitions have
    /// ended.
    package func end() async {
        let last = exchange(&phase, with: .ended)
        // Break the reference cycle: the handlers hold the silo's partitions, which hold this producer.
        onEnd = { _ in }
        onForbidden = { _ in }
        for commit in exchange(&queue, with: []) { commit.outcome.resolve(.failure(.closed("The silo is stopping."))) }
        work.notify()
        if case .open(let producer, _) = last { await producer.close() }
    }

    // MARK: Epochs

    /// Prevents new epochs, including one that is being initialized, because a newer process with the same name exists.
    func supersede() { isSuperseded = true }

    private func checkForSuccessor() throws(KafkaError) {
        guard isSuperseded else { return }
        throw KafkaError(kind: .fenced, name: "_FENCED", message: "Another process runs under this silo's name.")
    }

    /// Joins the current epoch, or starts the next one.
    ///
    /// - Returns: The number of the epoch.
    fileprivate func join(timeout: Duration) async throws(KafkaError) -> Int {
        switch phase {
        case .open: return epoch
        case .ended: throw .closed("The silo is stopping.")
        case .opening(let waiters):
            let waiter = OneShot<Result<Int, KafkaError>>()
            phase = .opening(waiters + [waiter])
            return try await waiter.value(ifCancelled: .failure(.closed("The task was cancelled."))).get()
        case .closed:
            phase = .opening([])
            return try await open(timeout).get()
        }
    }

    private func open(_ timeout: Duration) async -> Result<Int, KafkaError> {
        var made: (any TransactionSink)?
        let outcome: Result<any TransactionSink, KafkaError>
        do throws(KafkaError) {
            try checkForSuccessor()
            let producer = try await makeProducer()
            made = producer
            try await producer.initialize(timeout: timeout)
            // If a newer process with this silo's name started in the meantime, `initialize` has just fenced it. That
            // process serves its cached state until it detects the fencing, so this silo must not commit.
            try checkForSuccessor()
            outcome = .success(producer)
        } catch {
            var error = error
            if error.isForbidden {
                onForbidden(error)
                error.isAlreadyLogged = true
            }
            outcome = .failure(error)
        }
        guard case .opening(let waiters) = phase else {
            await made?.close()
            return .failure(.closed("The silo is stopping."))
        }
        if case .success(let producer) = outcome {
            epoch += 1
            spread?.resetTaskTopics()
            phase = .open(producer, since: clocks.monotonic())
        } else {
            phase = .closed
            await made?.close()
        }
        let result = outcome.map { _ in epoch }
        for waiter in waiters { waiter.resolve(result) }
        return result
    }

    /// Ends the current epoch, because the producer cannot or must not commit any more.
    private func endEpoch(_ producer: any TransactionSink, _ error: KafkaError) async {
        // Call the handler before the next epoch can start, so that the error is not attributed to the new epoch.
        onEnd(SharedProducer.epochIsOver)
        if case .open = phase { phase = .closed }
        logger.log(
            level: error.level(.error),
            "The silo's transactional producer has ended, so all partitions repeat their takeover",
            metadata: ["error": "\(error)"])
        for commit in exchange(&queue, with: []) { commit.outcome.resolve(.failure(SharedProducer.epochIsOver)) }
        await producer.close()
    }

    private static let epochIsOver = KafkaError(
        kind: .fenced, name: "_FENCED", message: "The silo's transactional producer has ended. Nothing was committed.",
        isAlreadyLogged: true)

    // MARK: Commits

    fileprivate func commit(_ batch: TransactionBatch, of sink: ObjectIdentifier, epoch: Int)
        async throws(KafkaError)
    {
        let isAnnounced = busy.removeValue(forKey: sink) != nil
        guard case .open = phase, self.epoch == epoch else { throw SharedProducer.epochIsOver }
        let outcome = OneShot<Result<Void, KafkaError>>()
        queue.append(QueuedCommit(sink: isAnnounced ? sink : nil, batch: batch, outcome: outcome))
        work.notify()
        // Cancellation is ignored, because the transaction may be in progress and its outcome matters.
        try await outcome.value().get()
    }

    private func commit(_ commits: [QueuedCommit], _ producer: any TransactionSink) async {
        guard let error = await attempt(commits, producer) else { return }
        guard CommitFailure(error) == .abortedByContent, commits.count > 1 else {
            for commit in commits { commit.outcome.resolve(.failure(error)) }
            if CommitFailure(error) == .ownershipInDoubt { await endEpoch(producer, error) }
            return
        }
        logger.info(
            "Retrying a transaction batch by batch", metadata: ["error": "\(error)", "batches": "\(commits.count)"])
        for (index, commit) in commits.enumerated() {
            guard let error = await attempt([commit], producer) else { continue }
            commit.outcome.resolve(.failure(error))
            guard CommitFailure(error) == .ownershipInDoubt else { continue }
            for rest in commits[(index + 1)...] { rest.outcome.resolve(.failure(SharedProducer.epochIsOver)) }
            return await endEpoch(producer, error)
        }
    }

    /// Commits one transaction, and completes its batches if it succeeds.
    private func attempt(_ commits: [QueuedCommit], _ producer: any TransactionSink) async -> KafkaError? {
        var transaction = TransactionBatch.merged(commits.map(\.batch))
        spread?.place(&transaction.records, at: clocks.monotonic())
        do throws(KafkaError) {
            try await producer.commit(transaction)
        } catch {
            return error
        }
        batchCount.record(commits.count)
        didCommit(transaction)
        let now = clocks.monotonic()
        for commit in commits {
            // The partition is expected to build its next batch from the inputs that arrived in the meantime.
            if let sink = commit.sink { busy[sink] = now }
            commit.outcome.resolve(.success(()))
        }
        return nil
    }
}

/// One partition's handle to the shared transactional producer.
private actor PartitionSink: TransactionSink, SiloActor {
    let executor: any SerialExecutor
    private let sharedProducer: SharedProducer
    private var epoch: Int?

    init(sharedProducer: SharedProducer) {
        self.sharedProducer = sharedProducer
        executor = sharedProducer.executor
    }

    func initialize(timeout: Duration) async throws(KafkaError) {
        epoch = try await sharedProducer.join(timeout: timeout)
    }

    nonisolated func announce(isBusy: Bool) {
        sharedProducer.assumeIsolated { $0.announce(ObjectIdentifier(self), isBusy: isBusy) }
    }

    func commit(_ batch: TransactionBatch) async throws(KafkaError) {
        guard let epoch else {
            throw KafkaError(kind: .retriable, name: "_STATE", message: "The partition has not joined the producer.")
        }
        try await sharedProducer.commit(batch, of: ObjectIdentifier(self), epoch: epoch)
    }

    /// Leaves the epoch. The producer stays open for the other partitions.
    func close() { epoch = nil }
}
