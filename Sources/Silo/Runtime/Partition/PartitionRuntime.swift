import Logging
import Metrics
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Runs one partition on one silo.
///
/// The runtime follows the changelog as a standby, takes the partition over when it is assigned to this silo, serves
/// it, and finally releases it.
///
/// The partition's state and decisions are in ``Partition``, a value that is confined to the silo's executor. This
/// actor is the shell that performs the I/O. ``run()`` is the partition's main task: it executes the directives of
/// ``PartitionLifecycle`` and, while serving, loops over batches. Callers and the silo's ticks only access the value.
/// Partitions are independent, so each can be started, drained and closed separately.
///
/// The runtime delegates each phase to a component: ``ChangelogFollower``, ``PartitionTakeover`` and
/// ``BatchProcessor``. ``DurableGrainCalls`` and ``InMemoryGrainCalls`` handle calls, and ``PartitionStorage`` keeps
/// the local store.
actor PartitionRuntime: SiloActor {
    let executor: any SerialExecutor
    let number: Int32
    nonisolated let context: PartitionContext
    private nonisolated let logger: Logger
    private let host: PartitionHost
    private(set) lazy var storage = PartitionStorage(host: host)
    private lazy var follower = ChangelogFollower(host: host, storage: storage, runtime: self)
    private lazy var takeover = PartitionTakeover(host: host, follower: follower)
    private lazy var batches = BatchProcessor(host: host, storage: storage)
    private lazy var largeGrains = LargeGrainLoader(host: host, storage: storage)
    private lazy var durableCalls = DurableGrainCalls(host: host, storage: storage, runtime: self)
    private lazy var inMemoryCalls = InMemoryGrainCalls(host: host, runtime: self)
    /// Signals that the partition has capacity for more input records.
    private let capacity = AsyncNotification()
    /// Signals that the partition must stop.
    private let stop = AsyncNotification()

    init(partition number: Int32, context: PartitionContext) {
        var context = context
        var logger = context.logger
        context.origin.partition = number
        logger[metadataKey: "partition"] = "\(number)"
        self.number = number
        self.context = context
        self.logger = logger
        executor = context.time.executor
        host = PartitionHost(number: number, context: context, logger: logger)
    }

    var partition: Partition {
        _read { yield host.partition }
        _modify { yield &host.partition }
    }

    /// The current time on the silo's clocks.
    var now: Now { batches.now }

    /// The number of abandoned turns that are still running.
    var abandonedTurnCount: Int { batches.abandonedTurnCount }

    /// Returns the bytes that a tenant has stored or reserved in this partition.
    func usage(of tenant: Tenant) -> StoredSize { host.usage(of: tenant) }

    /// The partition's lifecycle state.
    var lifecycleState: PartitionLifecycle.State { partition.lifecycle.state }

    /// The other silo that holds the latest claim, if there is one. It is valid while the partition is being followed.
    var previousOwner: String? {
        guard let latest = claims.latest, latest.silo != context.origin.nodeID else { return nil }
        return latest.silo
    }

    var claims: PartitionClaims { partition.state.claims }

    var report: PartitionReport {
        let silo = context.origin.nodeID
        let state = partition.state
        return PartitionReport(
            partition: number, silo: silo, state: "\(lifecycleState)", isAssigned: partition.isAssigned,
            claim: lifecycleState.isHolding ? state.claims.offset(ofClaimOf: silo) : nil, grains: state.grainCount,
            stateBytes: state.stateBytes, sequence: state.sequence,
            unread: partition.reading.map(\.unread).flatMap { $0 > 0 ? $0 : nil },
            failure: lifecycleState == .stopped ? partition.failure?.wholeMessage : nil)
    }

    // MARK: Calls

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        guard let kind = context.catalog.inMemoryKinds[request.grain.type] else {
            return try await durableCalls.handle(request)
        }
        if let reply = try inMemoryCalls.replyImmediately(request, kind) { return reply }
        return try await inMemoryCalls.answer(request, kind)
    }

    func enqueue(_ request: GrainCallRequest, _ kind: any DurableKind, answer: @escaping GrainCallHandler.ReplyCallback)
        -> PendingCall?
    {
        durableCalls.enqueue(request, kind, answer: answer)
    }

    func replyImmediately(_ request: GrainCallRequest, _ kind: any InMemoryKind) throws(OrchestraError)
        -> GrainCallReply?
    {
        try inMemoryCalls.replyImmediately(request, kind)
    }

    // MARK: Entry points for the components' own tasks

    func readPage(of changelog: any RecordSource) async throws { try await follower.readPage(changelog) }

    func keepLive(_ value: any Grain, _ grain: GrainID, version: Int64) {
        partition.state.keepLive(value, grain, version: version)
    }

    func finishInMemoryTurn(
        _ start: InMemoryActivations.Start, result: Result<HandlerResult, any Error>, turn: InMemoryTurn,
        at now: ContinuousClock.Instant
    ) -> Result<GrainCallReply, OrchestraError>? {
        inMemoryCalls.finish(start, result: result, turn: turn, at: now)
    }

    // MARK: Starting and stopping

    /// Follows the partition, and serves it once it is assigned to this silo, until it is drained or fails. It returns
    /// after all its resources are closed.
    func run() async {
        guard context.stores != nil else { return await runLifecycle() }
        await withDiscardingTaskGroup { group in
            group.addTask { await self.runStorage() }
            group.addTask { await self.runVacuums() }
            await runLifecycle()
            group.cancelAll()
        }
    }

    private func runStorage() async { await storage.run() }

    private func runVacuums() async { await storage.runVacuums() }

    private func runLifecycle() async {
        var directive = transition(.start)
        while true {
            if case .close(let error) = directive { return await close(error) }
            let event = await perform(directive)
            if Task.isCancelled { drain() }
            directive = transition(event)
            // A concurrent drain has changed the state, so the result of the work is discarded.
            if case .nothing = directive { directive = .close(nil) }
        }
    }

    /// Assigns the partition to this silo, which takes it over after reading the changelog to its current end.
    func assign() {
        partition.isAssigned = true
        host.assignment.notify()
    }

    /// Withdraws the assignment. If the takeover has not started, the silo keeps following the changelog.
    func withdraw() { partition.withdraw().send() }

    /// Stops serving because the producer's epoch has ended. The silo no longer owns the partition.
    func endEpoch(_ error: KafkaError) {
        partition.endEpoch(error).send()
        host.work.notify()
    }

    /// Asks the partition to finish its current batch, commit it and close. ``run()`` returns when that is done.
    func drain() {
        partition.drain()
        if lifecycleState != .stopped { logger.debug("Draining") }
        stop.notify()
        host.work.notify()
    }

    private func transition(_ event: PartitionLifecycle.Event) -> PartitionLifecycle.Directive {
        defer { context.time.assumeIsolated { $0.requestReconcile() } }
        return partition.lifecycle.handle(event)
    }

    private func perform(_ directive: PartitionLifecycle.Directive) async -> PartitionLifecycle.Event {
        switch directive {
        case .follow: return await untilStopped { await $0.follower.follow() }
        case .revoke: return await untilStopped { await $0.takeover.revoke() }
        case .join: return await untilStopped { await $0.takeover.join() }
        case .writeClaim: return await takeover.writeClaim()
        case .restore: return await untilStopped { await $0.takeover.restore() }
        case .serve:
            guard let producer = takeover.producer else { return .failed(.closed("The partition has no producer.")) }
            let event = await serve(producer)
            endService(event)
            return event
        case .backOff(let pause):
            await takeover.release()
            logger.debug("Restarting the partition after a backoff", metadata: ["in": "\(pause)"])
            return await untilStopped { _ in
                // The sleep is cancelled when the partition must stop.
                try? await self.context.clocks.sleep(pause)
                return .backedOff
            }
        case .finish, .close, .nothing:
            return .failed(.closed("The directive \(directive) has no work to perform."))
        }
    }

    /// Runs work, and cancels it if the partition must stop.
    private func untilStopped(
        _ work: @escaping @Sendable (isolated PartitionRuntime) async -> PartitionLifecycle.Event
    ) async -> PartitionLifecycle.Event {
        let event = await withTaskGroup(of: PartitionLifecycle.Event?.self) { group in
            group.addTask { await work(self) }
            group.addTask {
                while await !self.isStopping { await self.stop.wait() }
                return nil
            }
            var event: PartitionLifecycle.Event?
            for await outcome in group {
                event = event ?? outcome
                group.cancelAll()
            }
            return event
        }
        guard let event else { preconditionFailure("The work of partition \(number) returned no event.") }
        return event
    }

    // MARK: Serving

    private func serve(_ producer: any TransactionSink) async -> PartitionLifecycle.Event {
        let inputs: any RecordSource
        do throws(KafkaError) {
            let topics = Set(context.catalog.inputTopics)
            let starts = partition.processedOffsets.filter { topics.contains($0.key) }.map {
                (batches.place(in: $0.key), $0.value)
            }
            inputs = try await context.log.openInputs(at: Dictionary(uniqueKeysWithValues: starts))
        } catch {
            return .failed(error)
        }
        do throws(KafkaError) {
            let silo = context.origin.nodeID
            try partition.beginService(as: silo).send()
        } catch {
            await inputs.close()
            return .failed(error)
        }
        batches.requestTick()
        logger.debug("Serving")
        let event = await withTaskGroup(of: Void.self) { group in
            group.addTask { await self.pump(inputs) }
            group.addTask { await self.readForBacklogs() }
            group.addTask { await self.loadLargeGrains() }
            let event = await loop(producer)
            group.cancelAll()
            return event
        }
        largeGrains.reset()
        await inputs.close()
        return event
    }

    /// Moves records from the input stream to the serving loop while the partition has capacity.
    private func pump(_ inputs: any RecordSource) async {
        var pages = InputPages(inputs, limits: context.origin.limits)
        while !Task.isCancelled {
            guard partition.hasCapacity else {
                await capacity.wait()
                continue
            }
            do {
                let events = try await pages.next()
                partition.enqueue(events)
            } catch {
                return host.failInputs(with: error)
            }
            host.work.notify()
            // A flood's records are dropped at once, so neither the buffer nor the stream would ever suspend this loop.
            if !partition.backlogs.isEmpty { await Task.yield() }
        }
    }

    private func readForBacklogs() async { await BacklogReader(host: host).run() }

    private func loadLargeGrains() async {
        await withDiscardingTaskGroup { group in
            while !Task.isCancelled {
                for grain in largeGrains.beginLoads() { group.addTask { await self.loadLargeGrain(grain) } }
                await host.largeGrainDemand.wait()
            }
        }
    }

    private func loadLargeGrain(_ grain: GrainID) async { await largeGrains.load(grain) }

    private func loop(_ producer: any TransactionSink) async -> PartitionLifecycle.Event {
        defer { producer.announce(isBusy: false) }
        while true {
            if Task.isCancelled { drain() }
            do { try await storage.prepareBatch() } catch { return .failed(error) }
            let next = partition.next(at: now)
            capacity.notify()
            if !partition.backlogs.isEmpty { host.backlogDemand.notify() }
            if !host.dueLargeGrains.isEmpty { host.largeGrainDemand.notify() }
            switch next {
            case .wait:
                producer.announce(isBusy: false)
                await host.work.wait()
            case .end(let event): return event
            case .run(let batch):
                producer.announce(isBusy: true)
                if let error = await batches.run(batch, producer) { return .failed(error) }
            }
        }
    }

    // MARK: Ticks

    /// Checks deadlines, due reminders and overdue turns.
    ///
    /// Code that adds one of these must call ``PartitionComponent/requestTick()``.
    ///
    /// - Parameter silo: The totals of all partitions that the silo serves or follows.
    /// - Returns: The latest time for the next tick, or `nil` if none is needed. While a caller is waiting, it is the
    ///   current time, which requests the very next tick.
    @discardableResult
    func tick(at instant: ContinuousClock.Instant, _ silo: SiloUsage) -> ContinuousClock.Instant? {
        batches.tick(at: instant)
        let now = Now(instant: instant, wall: context.clocks.wall())
        let isOverBudget =
            silo.stateBytes > partition.limits.maximumSiloStateBytes
            || silo.pinnedBytes > partition.limits.maximumMemoryBytes
        host.servedPartitionCount = silo.servedPartitions
        let findings = partition.tick(at: now, isOverBudget: isOverBudget)
        findings.replies.send()
        for turn in findings.inMemoryTurns { inMemoryCalls.begin(turn) }
        report(findings, isOverBudget: isOverBudget)
        let hasWork = findings.nextWork.map { $0 <= instant } ?? false
        if findings.hasCrossedBudget || hasWork { host.work.notify() }
        if let question = findings.nextEndCheck, question <= instant { host.assignment.notify() }
        let nextWrite = storage.tick(at: instant)
        return batches.runsTurns ? instant : .earliest(findings.next, nextWrite)
    }

    /// Starts no batch before an instant.
    func pause(until end: ContinuousClock.Instant) {
        guard partition.isServing else { return }
        partition.pausedUntil = end
        batches.requestTick()
        host.work.notify()
    }

    /// Adds this partition to the totals of its silo.
    func adding(to usage: SiloUsage) -> SiloUsage {
        SiloUsage(
            stateBytes: usage.stateBytes + partition.state.stateBytes,
            residentBytes: usage.residentBytes + partition.state.residentBytes,
            pinnedBytes: usage.pinnedBytes + storage.pinnedBytes,
            servedPartitions: usage.servedPartitions + (partition.isServing ? 1 : 0))
    }

    private func report(_ findings: Partition.TickResult, isOverBudget: Bool) {
        if findings.abandonedTurns > 0 {
            context.metrics.abandonedTurns.increment(by: Int64(findings.abandonedTurns))
        }
        if findings.hasCrossedBudget, isOverBudget {
            logger.error("The partition has stopped accepting input", metadata: ["reason": "\(partition.overBudget)"])
        }
        if let lead = findings.lead {
            logger.warning(
                "The partition's time is ahead of the clock and advances at half speed until the clock catches up",
                metadata: [
                    "by": "\(lead)", "next": "Check that the clocks of all silos are correct.",
                ])
        }
        guard findings.collected > 0 else { return }
        context.metrics.collectedGrains.increment(by: Int64(findings.collected))
        logger.debug("Collected idle grains", metadata: ["count": "\(findings.collected)"])
    }

    // MARK: Ending

    var isStopping: Bool { partition.isStopping || Task.isCancelled }

    private func endService(_ event: PartitionLifecycle.Event) {
        batches.discardBackgroundTurns()
        partition.endService().send()
        if case .failed(let error) = event {
            logger.log(
                level: error.level(.error), "The partition is no longer being served", metadata: ["error": "\(error)"])
        }
    }

    private func close(_ error: OrchestraError?) async {
        partition.close(error).send()
        if error == nil { await takeover.deleteClaim() }
        await takeover.release()
        if let error {
            logger.critical("The partition has stopped and needs attention", metadata: ["error": "\(error)"])
        } else {
            logger.debug("Released the partition")
        }
    }
}

/// The totals of all partitions that a silo serves or follows. Sizes are in bytes.
struct SiloUsage: Sendable {
    var stateBytes = 0
    /// The size of the grains in memory.
    var residentBytes = 0
    /// The size of the state that cannot be evicted from memory.
    var pinnedBytes = 0
    var servedPartitions = 0
}

extension KafkaError {
    static func closed(_ message: String) -> KafkaError {
        KafkaError(kind: .closed, name: "_DESTROY", message: message)
    }
}
