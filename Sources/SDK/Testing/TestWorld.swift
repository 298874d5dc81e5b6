import Logging
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import OrchestraSessions
import OrchestraSilo
import Synchronization

/// The components of a ``TestCluster``: a silo, the workers, the in-memory log and the virtual clock.
final class TestWorld: GrainCallHandler {
    private struct State {
        var serving: Task<Void, Never>?
        var tasks: [Task<Void, any Error>] = []
        var generation: Int64 = 0
    }

    let log = MemoryLog()
    private let codec = MemoryCodec()
    let blobStore = MemoryBlobStore()
    private let kernel: Kernel
    private let limits: GrainLimits
    private let logger = Logger(label: "orchestra.testing") { _ in SwiftLogNoOpLogHandler() }
    private let state = Mutex(State())
    let faultInjector = FaultInjector()
    let clock = ClusterClock()

    init(
        model: any ChatCompletion, prompts: String?, embeddingModel: (any EmbeddingModel)?,
        vectorStore: (any VectorStore)?, limits: GrainLimits
    ) throws(OrchestraError) {
        self.limits = limits
        var kernel: Kernel
        do throws(KernelError) {
            kernel = try Kernel.standard(model: model, promptFolder: prompts, logger: logger)
        } catch {
            throw OrchestraError(.badConfiguration, error.message, nextStep: error.nextStep)
        }
        // Every model costs 10 per million input or output tokens.
        kernel.prices = ModelPrices(["*=10/10"]) ?? ModelPrices()
        kernel.embeddingModel = embeddingModel
        kernel.use(vectorStore)
        self.kernel = kernel
        log.setFaultPlan { [faultInjector] in faultInjector.fault(of: $0) }
    }

    var now: Timestamp { clock.now }

    /// Returns a client of this cluster. The handler must pass its calls to ``handle(_:)``.
    func makeClient(handler: any GrainCallHandler) -> OrchestraClient {
        var client = OrchestraClient(handler: handler, blobStore: blobStore)
        client.clock = clock.clientClock
        return client
    }

    // MARK: Lifecycle

    func start(_ definition: Application) async throws {
        let application = try AssembledApplication(definition)
        let generation = state.withLock { state in
            state.generation += 1
            return state.generation
        }
        var configuration = SiloConfiguration(
            nodeID: "silo", generation: generation,
            kafka: KafkaConfiguration(bootstrapServers: "memory:0", clientID: "silo"))
        configuration.endedGenerations = Array(1..<generation)
        configuration.partitionCount = 1
        configuration.standbys = 0
        configuration.limits = limits
        configuration.blobStore = blobStore
        configuration.clocks = clock.siloClocks
        configuration.executor = clock.executor
        // A transaction that waited for other partitions would wait forever, because the monotonic clock stands still.
        configuration.commitLinger = .zero
        let blobs = SiloBlobs(onIdle: { [clock] in clock.notify() })
        // Unlike a gateway, a test can talk to an agent that is a closure, because test doubles are closures.
        let catalog = try WorkflowCatalog(
            application.workflows, routes: application.routes, publicAgents: PublicAgents(agents: application.agents),
            logger: logger,
            watchdog: .disabled, alwaysReplays: true, blobs: blobs, observer: SessionObserver())
        let silo = try Silo(
            configuration,
            grains: catalog.hosting(application.grains),
            coding: codec, logger: logger
        ) {
            [log] in
            MemorySiloLog(log: log, partitionCount: 1)
        }
        let client = makeClient(handler: self)
        blobs.connect(client)
        let workers = TestAgents(
            application.taskHandlers, kernel: kernel, cluster: client, log: log, codec: codec,
            faultInjector: faultInjector,
            clock: clock, logger: logger)
        clock.attach(ClusterClock.Cluster(silo: silo, log: log, areWorkersIdle: { workers.isIdle && blobs.isIdle }))
        let serving = Task { [clock] in
            // The client refers to this object, so it must be released. That must wait until the silo cannot commit,
            // because a workflow without a client keeps values in its records that belong in blobs.
            defer { blobs.connect(nil) }
            do {
                try await silo.run(until: { try await Task.sleep(for: .seconds(1_000_000)) })
            } catch {
                clock.fail(with: error)
            }
        }
        let working = Task { try await workers.run() }
        let deleting = Task<Void, any Error> { [logger] in await blobs.run(logger: logger) }
        state.withLock { state in
            state.serving = serving
            state.tasks = [working, deleting]
        }
        try await clock.waitUntilServing()
    }

    /// Cancels the cluster's tasks and returns them, so that the caller can await them.
    @discardableResult
    func stop() -> (serving: Task<Void, Never>?, tasks: [Task<Void, any Error>]) {
        clock.attach(nil)
        let (serving, tasks) = state.withLock { state in
            defer {
                state.serving = nil
                state.tasks = []
            }
            return (state.serving, state.tasks)
        }
        for task in tasks { task.cancel() }
        serving?.cancel()
        return (serving, tasks)
    }

    func stopAndWait() async {
        let (serving, tasks) = stop()
        for task in tasks { _ = await task.result }
        await serving?.value
    }

    // MARK: Calls

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        clock.beginCall()
        do throws(OrchestraError) {
            let reply = try await perform(request)
            clock.endCall(error: nil)
            return reply
        } catch {
            clock.endCall(error: error)
            throw error
        }
    }

    private func perform(_ original: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        var request = original
        // A batch operation matches only earlier workflows, and the clock has stood still since the test started them.
        let startsBatch =
            request.method == StartWorkflow.name
            && (try? MessageCoding.decode(StartWorkflow.self, from: request.payload))?.workflow == BatchOperation.name
        if startsBatch { clock.skip(.milliseconds(1)) }
        guard let silo = clock.silo else { throw OrchestraError(.unavailable, "The test cluster is restarting.") }
        // A client derives some timeouts from the system clock, so they may have expired during a stall.
        request.timeLeft = max(request.timeLeft, .seconds(1))
        if GeneratedRequestID.end(of: request.requestID) != nil {
            // The id contains a deadline based on the system clock. Regenerate it with the virtual clock.
            request.requestID = GeneratedRequestID.make(
                callEnds: now.advanced(by: request.timeLeft),
                random: (.random(in: .min ... .max), .random(in: .min ... .max)))
        }
        // Only a query can wait for something that never happens.
        guard request.kind != .command else { return try await send(request, to: silo) }
        return try await query(request, of: silo, timeout: original.timeLeft)
    }

    /// Sends a query, and cancels it when its timeout has expired. See ``ClusterClock/waitForTimeout(_:)``.
    private func query(
        _ request: GrainCallRequest, of silo: Silo, timeout: Duration
    ) async throws(OrchestraError) -> GrainCallReply {
        let reply = try await withTimeout(timeout, clock: clock.clientClock) { () async throws(OrchestraError) in
            try await self.send(request, to: silo)
        }
        if let reply { return reply }
        guard !Task.isCancelled else { throw OrchestraError(.unavailable, "The query was cancelled.") }
        throw OrchestraError(
            .deadlineExceeded, "A query of \(request.grain) timed out while the test cluster was idle.",
            nextStep: "Send the input that it waits for, or advance the clock.")
    }

    /// Sends a call to the silo. Like a node, it retries with the same request id if the silo has crashed.
    private func send(_ request: GrainCallRequest, to silo: Silo) async throws(OrchestraError) -> GrainCallReply {
        let failure: OrchestraError
        do throws(OrchestraError) {
            return try await silo.handle(request)
        } catch {
            failure = error
        }
        guard faultInjector.crash != nil, [.unavailable, .outcomeUnknown].contains(failure.code), !Task.isCancelled
        else { throw failure }
        do {
            try await clock.waitUntilServing()
        } catch {
            throw failure
        }
        // A cluster crashes only once, so one retry is enough.
        return try await silo.handle(request)
    }

    // MARK: Time

    /// Advances the clock to the next timer, and returns whether there is one.
    func advanceToNextTimer() async throws -> Bool {
        guard let silo = clock.silo, let next = await silo.nextTimer else { return false }
        try await clock.advance(by: max(next.duration(since: now), .zero))
        return true
    }

    // MARK: Records

    func publish(_ event: some StreamRecord, to topic: String, key: String) throws {
        log.append(ProducerRecord(topic: topic, partition: 0, key: Bytes(key.utf8), value: try codec.encode(event)))
        clock.notify()
    }

    func values(of topic: String) -> [Bytes] { log.records(topic).compactMap(\.value) }

    func events<Event: StreamRecord>(of topic: String) throws -> [Event] {
        try log.records(topic).map { try codec.read(Event.self, $0) }
    }
}
