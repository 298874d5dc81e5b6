package import Logging
package import OrchestraAvro
package import OrchestraAvroRegistry
package import OrchestraCore
package import OrchestraGrains
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import ServiceLifecycle

/// The service that runs grains. Each silo owns a share of its cluster's partitions.
///
/// At startup, a silo creates missing topics, checks their partition counts, registers the schemas, and takes over the
/// partitions that the cluster view assigns to it. It is ready when it serves all of them.
///
/// During a graceful shutdown, other silos take over its partitions one by one while it keeps serving the rest. A
/// partition that no silo takes over finishes and commits its current batch.
///
/// Any silo accepts any call, and forwards it if another silo owns the grain. A call that arrives while its partition
/// is being restored waits, up to its deadline.
package actor Silo: Service, GrainCallHandler, SiloActor {
    package let executor: any SerialExecutor
    let configuration: SiloConfiguration
    private let codec: any RecordCoding
    let catalog: GrainCatalog
    let partitioner: Partitioner
    /// Lets the searches of a tenant take turns. Each can run a thousand queries on the silo's executor.
    let searchQueues = TenantQueues(concurrency: 2)
    /// Limits the searches that this silo forwards, which would otherwise time out in the queues of the other silos.
    let clusterSearchQueues = TenantQueues(concurrency: 8)
    private let logger: Logger
    let network: (any SiloNetwork)?
    private let leaving: @Sendable (_ isLeaving: Bool) async -> Void
    private let connect: @Sendable () throws -> any SiloLog
    /// `nil` if the silo runs on a simulated log.
    private var monitor: IntegrityMonitor?

    private(set) var partitions: SiloPartitions?
    /// The latest view of the cluster.
    private var view: SiloView?
    /// The error that keeps the silo from running.
    private var failure: OrchestraError?
    private var newestDataVersion = CompatibilityVersion.current
    /// The time for which the changelogs keep tombstones.
    private var tombstoneRetention = Topics.tombstoneRetention
    /// The partition counts of the external topics that the application publishes to, as of the start.
    private var externalTopics: [String: Int32] = [:]

    /// Creates a silo that connects to Kafka.
    ///
    /// - Parameters:
    ///   - grains: The grain types that the silo runs.
    ///   - codec: Encodes and decodes records. Its registry must be reachable when the silo runs.
    ///   - network: Sends calls to other silos. Without it, the silo runs alone and owns all partitions.
    ///   - leaving: Announces to the cluster whether this silo is handing off its partitions.
    /// - Throws: ``OrchestraError`` with `badConfiguration` for an invalid list of grains or partition count.
    package init(
        _ configuration: SiloConfiguration, grains: [HostedGrain], codec: RecordCodec,
        network: (any SiloNetwork)? = nil, leaving: @escaping @Sendable (Bool) async -> Void = { _ in }, logger: Logger
    ) throws(OrchestraError) {
        try self.init(
            configuration, grains: grains, coding: codec, network: network, leaving: leaving, logger: logger)
    }

    /// Creates a silo whose log is made by `connect`. By default, it connects to the configured Kafka cluster.
    package init(
        _ configuration: SiloConfiguration, grains: [HostedGrain], coding: any RecordCoding,
        network: (any SiloNetwork)? = nil, leaving: @escaping @Sendable (Bool) async -> Void = { _ in }, logger: Logger,
        connect: (@Sendable () throws -> any SiloLog)? = nil
    ) throws(OrchestraError) {
        self.connect = connect ?? { try KafkaSiloLog(configuration, logger: logger) }
        self.network = network
        self.leaving = leaving
        let alone = SiloView(version: 0, silos: [SiloView.Silo(id: configuration.nodeID)])
        view = network == nil ? alone : nil
        executor = configuration.executor
        self.configuration = configuration
        codec = coding
        catalog = try GrainCatalog(grains, codec: coding, limits: configuration.limits)
        for stream in catalog.streamTopics.sorted() { try configuration.kafka.names.check(stream: stream) }
        partitioner = try Partitioner(partitionCount: configuration.partitionCount)
        var logger = logger
        logger[metadataKey: "silo"] = "\(configuration.nodeID)"
        self.logger = logger
    }

    // MARK: Service

    /// Whether the silo serves every partition that is assigned to it.
    package var isReady: Bool { partitions?.assumeIsolated { $0.isReady } ?? false }

    /// Whether the silo holds more state than its limit and accepts no new work.
    package var isFull: Bool { runtimes.contains { $0.assumeIsolated { $0.partition.isOverBudget } } }

    /// A description of the damage or the stopped partition that keeps the silo from being ready.
    package var unavailableReason: String? { partitions?.assumeIsolated { $0.unavailableReason } }

    /// The status of each partition that this silo owns or follows, sorted by partition number.
    package var partitionReports: [PartitionReport] { partitions?.assumeIsolated { $0.reports } ?? [] }

    /// The runtimes of the partitions that this silo owns or follows.
    var runtimes: [PartitionRuntime] { partitions?.assumeIsolated { $0.runtimes } ?? [] }

    /// Applies a change in the cluster's membership.
    package func follow(_ view: SiloView) {
        // Views can arrive out of order, even before the partitions exist.
        if view.version >= self.view?.version ?? 0 { self.view = view }
        partitions?.assumeIsolated { $0.follow(view) }
    }

    /// Waits until the silo is ready or the task is cancelled.
    package func waitUntilReady() async {
        while !isReady, !Task.isCancelled {
            // Readiness depends on many loops, so polling is simpler than tracking them all.
            try? await configuration.clocks.sleep(configuration.tick)
        }
    }

    /// Runs the silo until it is shut down.
    ///
    /// - Throws: ``OrchestraError`` if the topics, schemas or configuration are incompatible. The silo then serves
    ///   nothing.
    package func run() async throws { try await run(until: { try await gracefulShutdown() }) }

    /// Runs the silo until `shutdown` returns, and then hands off its partitions. `shutdown` throws if cancelled.
    package func run(until shutdown: @escaping @Sendable () async throws -> Void) async throws {
        let log = try await executor.offload { try self.connect() }
        do {
            if log is KafkaSiloLog, let registry = (codec as? RecordCodec)?.registry {
                monitor = try await executor.offload {
                    try IntegrityMonitor(
                        self.configuration.kafka, registry: registry, inputs: self.catalog.inputTopics,
                        isWritable: true, logger: self.logger)
                }
            }
            if try await prepare(log, until: shutdown) {
                try await withTaskExecutorPreference(executor.forTasks) { try await serve(log, until: shutdown) }
                if !Task.isCancelled { await monitor?.recordStop() }
            }
        } catch {
            failure = OrchestraError(.unavailable, "The silo could not start.", cause: error)
            await monitor?.close()
            await log.close()
            throw error
        }
        await monitor?.close()
        await log.close()
        logger.info("The silo has stopped")
    }

    /// Prepares topics and schemas. Returns `false` if a shutdown interrupts the preparation.
    private func prepare(
        _ log: any SiloLog, until shutdown: @escaping @Sendable () async throws -> Void
    ) async throws -> Bool {
        try await withThrowingTaskGroup(of: Bool?.self) { group in
            group.addTask { try await self.prepareWhenReachable(log) }
            group.addTask {
                try? await shutdown()
                return nil
            }
            var isPrepared = false
            for try await outcome in group {
                if let outcome { isPrepared = outcome }
                group.cancelAll()
            }
            return isPrepared
        }
    }

    /// Prepares topics and schemas, and retries while the broker or registry is unreachable.
    ///
    /// - Returns: `false` if the task was cancelled first.
    private func prepareWhenReachable(_ log: any SiloLog) async throws -> Bool {
        do {
            try Task.checkCancellation()
            try await retry(clock: configuration.clocks) { () async throws -> Void in
                try await prepare(log)
            } delay: { error, backoff in
                guard !Task.isCancelled, Silo.isTransient(error) else { return nil }
                logger.log(
                    level: (error as? KafkaError)?.level(.warning) ?? .warning,
                    "Waiting for the broker and the registry", metadata: ["error": "\(error)"])
                return backoff.next()
            }
            return true
        } catch {
            guard Task.isCancelled else { throw error }
            return false
        }
    }

    private static func isTransient(_ error: any Error) -> Bool {
        switch error {
        // A broker may not know yet about a topic that another broker has just created.
        case let error as KafkaError: [.retriable, .timedOut, .unknownTopic].contains(error.kind)
        case let error as OrchestraError: error.code == .unavailable
        default: false
        }
    }

    private func prepare(_ log: any SiloLog) async throws {
        let specifications = Topics.specifications(
            partitionCount: configuration.partitionCount, replicationFactor: configuration.replicationFactor,
            streams: catalog.streamTopics, purgeTime: configuration.purgeTime ?? Topics.defaultPurgeTime)
        let topics = specifications.map(\.name)
        let names = configuration.kafka.names
        var counts = try await log.partitionCounts(of: topics)
        // Check that the topics belong to this cluster before writing anything.
        if counts[Topics.silos] != nil {
            newestDataVersion = try await log.checkOwner(configuration.kafka, logger: logger)
        }
        let isEstablished = try await monitor?.requireIntact() == configuration.partitionCount
        let missing = specifications.filter { counts[$0.name] == nil }
        if !missing.isEmpty {
            try await log.createMissing(missing, names: names)
            counts = try await log.partitionCounts(of: topics)
        }
        // Partitions that were added later do no harm in topics that grains do not consume.
        for (topic, count) in counts
        where !catalog.inputTopics.contains(topic) && (isEstablished || AgentPool.isTaskTopic(topic)) {
            counts[topic] = min(count, configuration.partitionCount)
        }
        try Topics.check(counts, topics: topics, partitionCount: configuration.partitionCount, names: names)
        externalTopics = try await log.prepareExternalTopics(configuration, streams: catalog.streamTopics)
        let settings = try await log.changelogSettings(logger: logger)
        tombstoneRetention = try Topics.tombstoneRetention(in: settings)
        let replication = try await log.replication()
        if let risk = Topics.risk(replication, of: topics, settings, names: names) {
            logger.warning("\(risk.message)", metadata: ["next": "\(risk.nextStep ?? "")"])
        }
        if configuration.purgeTime != nil {
            await log.checkPurgeSettings(of: specifications.filter { !missing.contains($0) }, names, logger: logger)
        }
        try await Silo.registerSchemas(catalog, codec)
        try await monitor?.recordStart(partitionCount: configuration.partitionCount)
        logger.info("Topics and schemas are ready", metadata: ["topics": "\(topics.count)"])
    }

    /// Registers every record that a silo writes or reads.
    ///
    /// - Throws: ``OrchestraError`` with the registry's message if a change is incompatible.
    @concurrent package static func registerSchemas(_ catalog: GrainCatalog, _ codec: any RecordCoding) async throws {
        try await registerChangelogSchemas(codec)
        try await codec.register(DeadLetter.self, subject: "\(Topics.deadLetters)-value")
        try await codec.register(GrainCommandRecord.self, subject: "\(Topics.commands)-value")
        try await codec.register(SiloHeartbeat.self, subject: "\(Topics.silos)-value")
        try await catalog.register(with: codec)
    }

    @concurrent package static func registerChangelogSchemas(_ codec: any RecordCoding) async throws {
        try await codec.register(GrainStateRecord.self, subject: "\(Topics.state)-\(GrainStateRecord.avroName)")
        try await codec.register(PartitionClaim.self, subject: "\(Topics.state)-\(PartitionClaim.avroName)")
        try await codec.register(PartitionProgress.self, subject: "\(Topics.state)-\(PartitionProgress.avroName)")
        try await codec.register(ListElements.self, subject: "\(Topics.state)-\(ListElements.avroName)")
        try await codec.register(RecordedReplies.self, subject: "\(Topics.state)-\(RecordedReplies.avroName)")
    }

    // MARK: Serving

    private func makeSharedProducer(_ log: any SiloLog, _ groupOffsets: GroupOffsets) -> SharedProducer {
        let id = configuration.transactionalID
        // If a grain consumes a task topic, its tasks must stay partitioned by key.
        let spread = StickyPartitioner(
            taskTopics: catalog.streamTopics.filter(AgentPool.isTaskTopic).subtracting(catalog.inputTopics),
            partitionCount: configuration.partitionCount, externalTopics: externalTopics)
        return SharedProducer(
            logger: logger, on: executor, clocks: configuration.clocks, linger: configuration.commitLinger,
            spread: spread,
            didCommit: { batch in groupOffsets.assumeIsolated { $0.note(batch.offsets) } },
            makeProducer: { [executor] () async throws(KafkaError) in
                try await executor.offload { () throws(KafkaError) in try log.makeProducer(id) }
            })
    }

    private func makePartitions(
        log: any SiloLog, sharedProducer: SharedProducer, heartbeats: Heartbeats, lease: ServingLease, time: TimeKeeper
    ) -> SiloPartitions {
        let configuration = configuration
        let logger = logger
        let fencing = SiloOwnerFencing(
            configuration, producer: sharedProducer, heartbeats: heartbeats, network: network, logger: logger,
            peerStatus: { [weak self] other in
                self?.assumeIsolated { $0.partitions }?.assumeIsolated { $0.peerStatus(of: other) } ?? .present
            },
            view: { [weak self] in self?.assumeIsolated { $0.view } ?? nil },
            makeProducer: { id throws(KafkaError) in try log.makeProducer(id) })
        var context = PartitionContext(
            catalog: catalog,
            origin: BatchOrigin(configuration, catalog: catalog, partitioner: partitioner, codec: codec),
            log: log, makeSink: sharedProducer.makeSink,
            generation: configuration.generation, transactionalID: configuration.transactionalID,
            fencing: fencing,
            calls: SiloCalls(silo: self), lease: lease,
            metrics: SiloMetrics(), clocks: configuration.clocks, time: time,
            tombstoneRetention: tombstoneRetention,
            acceptsInputGaps: configuration.acceptsInputGaps,
            verify: { [monitor] partition in
                guard let monitor, let log = log as? KafkaSiloLog else { return ClusterManifest() }
                return try await monitor.verify(partition: partition, using: log)
            },
            restoreGate: AsyncSemaphore(limit: max(configuration.concurrentRestores, 1), on: executor),
            suspectGate: AsyncSemaphore(limit: 1, on: executor), vacuumGate: AsyncSemaphore(limit: 1, on: executor),
            restoreThrottle: configuration.restoreRate > 0
                ? RestoreThrottle(bytesPerSecond: configuration.restoreRate, clocks: configuration.clocks, on: executor)
                : nil,
            taskExecutor: configuration.taskExecutor,
            logger: logger)
        context.stores = configuration.stores
        if let monitor {
            context.stores?.identity = {
                monitor.status.manifest?.topics[Topics.state].flatMap { topic in
                    topic.id.map { "\($0)/\(topic.acceptedAt)" }
                }
            }
        }
        context.blobStore = configuration.blobStore
        context.tenantUsage = { [weak self] tenant in
            let runtimes = self?.assumeIsolated { $0.runtimes } ?? []
            return runtimes.reduce(StoredSize()) { sum, runtime in
                sum + runtime.assumeIsolated { $0.usage(of: tenant) }
            }
        }
        return SiloPartitions(
            configuration, logger: logger, liveness: { heartbeats.assumeIsolated { $0.liveness } },
            canCommit: { sharedProducer.assumeIsolated { $0.isOpen } },
            hasOutlasted: { generation in
                guard await heartbeats.confirm() else { return false }
                return await fencing.leaseLeft(ofGeneration: generation) == .zero
            }
        ) { [context] partition in
            PartitionRuntime(partition: partition, context: context)
        }
    }

    private func deleteUnusedStores() async {
        await configuration.stores?.deleteUnused(
            partitionCount: configuration.partitionCount, clocks: configuration.clocks, on: executor
        ) {
            Set(runtimes.map(\.number))
        }
    }

    /// Runs partitions until the silo is shut down and has released all of them.
    private func serve(
        _ log: any SiloLog, until shutdown: @escaping @Sendable () async throws -> Void
    ) async throws {
        let groupOffsets = GroupOffsets(clocks: configuration.clocks, logger: logger, on: executor) {
            offsets throws(KafkaError) in try await log.commitOffsets(offsets)
        }
        let sharedProducer = makeSharedProducer(log, groupOffsets)
        let time = TimeKeeper(tick: configuration.tick, clocks: configuration.clocks, on: executor)
        let lease = ServingLease(clocks: configuration.clocks, time: time)
        var announced = configuration
        announced.newestDataVersion = newestDataVersion
        let heartbeats = Heartbeats(
            announced, sink: sharedProducer.makeSink(),
            open: { () async throws(KafkaError) in try await log.openHeartbeats() }, codec: codec, lease: lease,
            logger: logger, superseded: { sharedProducer.assumeIsolated { $0.supersede() } },
            livenessDidChange: { time.assumeIsolated { $0.requestReconcile() } })
        let partitions = makePartitions(
            log: log, sharedProducer: sharedProducer, heartbeats: heartbeats, lease: lease, time: time)
        await sharedProducer.onEndOfEpoch { error in
            lease.assumeIsolated { $0.revoke() }
            partitions.assumeIsolated { $0.endEpoch(error) }
        }
        let authorizationError = OneShot<KafkaError>()
        await sharedProducer.onForbidden { error in
            authorizationError.resolve(error)
            partitions.assumeIsolated { $0.close() }
        }
        self.partitions = partitions
        if let view { await partitions.follow(view) }
        await withTaskGroup(of: Void.self) { group in
            // Heartbeats and their commits have high priority, so that a busy silo does not appear dead.
            group.addTask(priority: .high) { await sharedProducer.run() }
            group.addTask(priority: .high) { await heartbeats.run() }
            group.addTask { await groupOffsets.run() }
            group.addTask { await self.reportReadiness() }
            if configuration.stores != nil { group.addTask { await self.deleteUnusedStores() } }
            if let kafka = log as? KafkaSiloLog {
                group.addTask { await sharedProducer.followPartitionCounts { try await kafka.describe($0) } }
            }
            if let monitor {
                group.addTask { await self.guardPartitions(partitions, with: monitor) }
            }
            // Ticks continue until the last partition has ended, even if this task is cancelled, because only a tick
            // can abandon a hanging turn.
            let ticks = Task(executorPreference: configuration.taskExecutor ?? executor.forTasks) {
                try await time.run(partitions, lease)
            }
            await withTaskGroup(of: Void.self) { serving in
                serving.addTask { await self.leave(partitions, after: shutdown) }
                await partitions.run()
                // The partitions can end without a shutdown if they were closed because they can never be served.
                serving.cancelAll()
            }
            ticks.cancel()
            _ = await ticks.result
            await lease.end()
            await sharedProducer.end()
            group.cancelAll()
        }
        await groupOffsets.report()
        if let failure { throw failure }
        if authorizationError.isResolved {
            let ids = configuration.kafka.names.prefix + configuration.groupID
            throw OrchestraError(
                .badConfiguration, "This Kafka user may not write transactions as \(ids).\(configuration.nodeID).",
                nextStep: "Grant it Describe and Write on the transactional ids that begin with \(ids).",
                cause: await authorizationError.value())
        }
    }

    /// Runs the monitor, and ends the silo if the monitor requires a restart.
    private func guardPartitions(_ partitions: SiloPartitions, with monitor: IntegrityMonitor) async {
        let copies = configuration.replicationFactor
        do {
            try await executor.offload { try await monitor.run(guarding: partitions, replicationFactor: copies) }
        } catch {
            let reason = error as? OrchestraError ?? OrchestraError(.unavailable, "\(error)")
            failure = reason
            await partitions.suspend(reason)
            await partitions.close()
        }
    }

    private func leave(
        _ partitions: SiloPartitions, after shutdown: @Sendable () async throws -> Void
    ) async {
        do {
            try await shutdown()
            logger.info("Handing off all partitions")
            await leaving(true)
            await partitions.leave(timeout: network == nil ? .zero : configuration.handoffTimeout)
        } catch {
            // The task was cancelled, so there is no time for a handoff.
            await partitions.close()
        }
    }

    private func reportReadiness() async {
        let start = configuration.clocks.monotonic()
        await waitUntilReady()
        guard isReady else { return }
        let duration = configuration.clocks.monotonic() - start
        logger.info("Ready", metadata: ["milliseconds": "\(duration.wholeMilliseconds)"])
    }

    // MARK: Calls

    /// Handles the calls that turns make, without keeping the silo alive.
    private struct SiloCalls: GrainCallHandler {
        weak let silo: Silo?

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            guard let silo else { throw OrchestraError(.unavailable, "The silo has stopped.") }
            return try await silo.handle(request)
        }
    }

    /// Handles a call, or forwards it to the grain's owner.
    ///
    /// - Throws: ``OrchestraError`` with the grain's error. The code is `notOwner` if the call has been forwarded too
    ///   often, or if it came from another silo while its partition is moving. It is `unavailable` if no owner is known
    ///   in time.
    package func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let partitions = try startedPartitions()
        if request.grain.type == SiloMessage.grainType {
            return try await answer(request, message: try SiloMessage(request), partitions: partitions)
        }
        let partition = partitioner.partition(of: request.grain)
        let deadline = configuration.clocks.monotonic() + min(request.timeLeft, .seconds(86_400))
        var request = request
        let grain = request.grain
        return try await retry(
            Backoff(minimum: configuration.tick, maximum: .milliseconds(320)), clock: configuration.clocks,
            ifCancelled: OrchestraError(.unavailable, "The caller cancelled its call to \(grain).")
        ) { () async throws(OrchestraError) -> GrainCallReply in
            try await route(request, partitions.destination(of: partition))
        } delay: { error, backoff in
            // Only the silo at which the call entered the cluster retries it, until the partition has an owner. The
            // backoff has jitter, because many calls may be waiting for the same partition.
            guard error.code == .notOwner, request.hops == 0 else { return nil }
            let pause = backoff.next(fraction: configuration.random())
            request.timeLeft = deadline - configuration.clocks.monotonic() - pause
            return request.timeLeft > .zero ? pause : nil
        }
    }

    /// Answers a call to a local in-memory grain if that needs no waiting and the handler is usually fast.
    /// It must be called on the silo's executor.
    package nonisolated func replyImmediately(_ request: GrainCallRequest) throws(OrchestraError) -> GrainCallReply? {
        guard let kind = catalog.inMemoryKinds[request.grain.type] else { return nil }
        let answer = runtime(of: request.grain)?.assumeIsolated { runtime in
            Result { () throws(OrchestraError) in try runtime.replyImmediately(request, kind) }
        }
        if case .failure(let error) = answer, error.code == .notOwner { return nil }
        return try answer?.get()
    }

    /// Queues a command for a durable grain that this silo serves. It must be called on the silo's executor.
    package nonisolated func enqueue(_ request: GrainCallRequest, answer: @escaping ReplyCallback) -> (
        @Sendable () -> Void
    )? {
        guard request.kind == .command, let kind = catalog.kinds[request.grain.type] else { return nil }
        return runtime(of: request.grain)?.assumeIsolated { $0.enqueue(request, kind, answer: answer) }?.cancel
    }

    private nonisolated func runtime(of grain: GrainID) -> PartitionRuntime? {
        let partition = partitioner.partition(of: grain)
        return assumeIsolated { $0.partitions }?.assumeIsolated { $0.runtime(of: partition) }
    }

    private func route(
        _ request: GrainCallRequest, _ destination: SiloPartitions.Destination
    ) async throws(OrchestraError) -> GrainCallReply {
        switch destination {
        case .here(let runtime): return try await runtime.handle(request)
        case .nowhere(let reason): throw reason
        case .silo(let owner):
            guard let network, request.hops < GrainCallRequest.maximumHops else {
                throw OrchestraError(
                    .notOwner,
                    "The silo \(owner) owns \(request.grain), and the call has been forwarded \(request.hops) times.",
                    nextStep: "Try again when the silos agree on the cluster's membership.")
            }
            var next = request
            next.hops += 1
            return try await network.send(next, to: owner)
        }
    }

    private func startedPartitions() throws(OrchestraError) -> SiloPartitions {
        if let failure { throw failure }
        guard let partitions else {
            throw OrchestraError(.unavailable, "The silo is starting.", nextStep: "Try again in a moment.")
        }
        return partitions
    }

    /// Pauses batches. A silo that cannot be reached is skipped, because a backup verifies its cut anyway.
    private func pause(_ pause: PauseRequest, _ partitions: SiloPartitions) async throws(OrchestraError) {
        let end = configuration.clocks.monotonic() + .milliseconds(min(max(pause.milliseconds, 0), 3_000))
        for runtime in runtimes { await runtime.pause(until: end) }
        guard pause.isEverywhere, let network else { return }
        var forwarded = pause
        forwarded.isEverywhere = false
        let request = try SiloMessage.pause(forwarded).request(timeLeft: .milliseconds(500))
        let others = await partitions.otherSilos
        await withDiscardingTaskGroup { group in
            for silo in others { group.addTask { _ = try? await network.send(request, to: silo) } }
        }
    }

    private func answer(
        _ request: GrainCallRequest, message: SiloMessage, partitions: SiloPartitions
    ) async throws(OrchestraError) -> GrainCallReply {
        try message.authorize(request.caller)
        switch message {
        case .release(let release): return try ReleaseReply(isReleased: await partitions.release(release)).reply()
        case .describePartitions:
            return GrainCallReply(version: 0, payload: try MessageCoding.encode(partitionReports))
        case .search(let wanted):
            return try await executor.offload { () async throws(OrchestraError) in
                try await self.search(wanted, request: request, partitions: partitions)
            }
        case .pause(let pause):
            try await self.pause(pause, partitions)
            return GrainCallReply(version: 0, payload: [])
        case .drain(let silo):
            if silo != configuration.nodeID {
                let silos = view?.silos.map(\.id) ?? []
                guard silos.contains(silo) else {
                    throw OrchestraError(
                        .notFound, "There is no silo \"\(silo)\".",
                        nextStep: "The silos are: \(silos.sorted().joined(separator: ", ")).")
                }
                return try await route(request, .silo(silo))
            }
            logger.notice("Handing off all partitions at an operator's request")
            await leaving(true)
            guard await partitions.drain(timeout: request.timeLeft) else {
                guard await !partitions.cancelDrainIfAlone() else {
                    await leaving(false)
                    throw OrchestraError(
                        .conflict, "\(silo) is the last silo that accepts partitions, so it keeps them.",
                        nextStep: "Start another silo first.")
                }
                throw OrchestraError(
                    .deadlineExceeded,
                    "The silo \(silo) still has \(partitionReports.count) partitions and continues to hand them off.",
                    nextStep: "Check the placement to follow its progress.")
            }
            return GrainCallReply(version: 0, payload: [])
        }
    }
}
