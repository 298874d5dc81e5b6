import Logging
import OrchestraAgents
import OrchestraCore
import OrchestraEvaluations
import OrchestraKafka
import OrchestraOperations
import OrchestraRecords
import OrchestraSessions
import OrchestraSilo
import Synchronization

/// The components of a ``TestCluster``: a silo, the workers, the in-memory log and the virtual clock.
final class TestWorld: GrainCallHandler {
    private struct State {
        var silo: Silo?
        var agents: TestAgents?
        var blobs: SiloBlobs?
        var serving: Task<Void, Never>?
        var tasks: [Task<Void, any Error>] = []
        var generation: Int64 = 0
        /// The number of calls in progress.
        var calls = 0
        /// The number of calls in progress that stream an agent's output. `listenedAt` is when the last one finished.
        var listeners = 0
        /// The number of commands in progress. They never wait for a timer, and would expire if the clock moved before
        /// they arrive.
        var commands = 0
        var listenedAt = ContinuousClock.now - .seconds(1)
        var now = Timestamp.now
    }

    /// The maximum real time to wait for the cluster to start or become idle.
    private static let waitTimeout = Duration.seconds(30)
    /// The clock skips a delay up to this length even while a test streams an agent's output, so that default retries
    /// happen.
    private static let longestJumpWhileListening = Duration.seconds(2)
    private static let pollInterval = Duration.microseconds(300)

    static let builtInActivities = KnowledgeParts.activities + OperationParts.activities + EvaluationParts.activities

    private let log = MemoryLog()
    private let codec = MemoryCodec()
    let blobStore = MemoryBlobStore()
    private let kernel: Kernel
    private let limits: GrainLimits
    private let logger = Logger(label: "orchestra.testing") { _ in SwiftLogNoOpLogHandler() }
    private let state = Mutex(State())
    let faultInjector = FaultInjector()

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

    var now: Timestamp { state.withLock { $0.now } }

    // MARK: Lifecycle

    func start(grains: [any Grain.Type], workflows: [any Workflow.Type], agents: [Agent]) async throws {
        let agents = agents.withHelpers + TestWorld.builtInActivities.map(Agent.init)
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
        configuration.tick = .milliseconds(1)
        let catalog = try WorkflowCatalog(
            WorkflowCatalog.builtIn + ConversationParts.workflows + KnowledgeParts.workflows + OperationParts.workflows
                + EvaluationParts.workflows
                + workflows
                + agents.workflows(besides: workflows),
            agents: agents.routes, logger: logger,
            alwaysReplays: true, observer: SessionObserver())
        configuration.clocks = Clocks(wall: { [weak self] in self?.now ?? .now }, monotonic: { .now })
        let silo = try Silo(
            configuration,
            grains: catalog.hosting(ConversationParts.grains + SessionParts.grains + KnowledgeParts.grains + grains),
            coding: codec, logger: logger
        ) {
            [log] in
            MemorySiloLog(log: log, partitionCount: 1)
        }
        guard Set(agents.map(\.name)).count == agents.count else {
            throw OrchestraError(
                .badConfiguration, "Two agents or activities have the same name.", nextStep: "Give each a unique name.")
        }
        let builtIn = agents.contains { $0.name == Agent.summarizer.name } ? [] : [Agent.summarizer]
        let client = OrchestraClient(handler: self, blobStore: blobStore)
        catalog.blobs.connect(client)
        let workers = TestAgents(
            builtIn + agents, kernel: kernel, cluster: client, log: log, codec: codec, faultInjector: faultInjector,
            now: { [weak self] in self?.now ?? .now }, logger: logger)
        let failure = Mutex<(any Error)?>(nil)
        let serving = Task {
            do {
                try await silo.run(until: { try await Task.sleep(for: .seconds(1_000_000)) })
            } catch {
                failure.withLock { $0 = error }
            }
        }
        let working = Task { try await workers.run() }
        let deleting = Task<Void, any Error> { [logger] in await catalog.blobs.run(logger: logger) }
        let time = Task { [weak self] in
            while let self, !Task.isCancelled {
                await self.passTime(silo)
                try await Task.sleep(for: TestWorld.pollInterval)
            }
        }
        state.withLock { state in
            state.silo = silo
            state.agents = workers
            state.serving = serving
            state.tasks = [time, working, deleting]
            state.blobs = catalog.blobs
        }
        let end = ContinuousClock.now + TestWorld.waitTimeout
        while await !silo.isReady {
            guard ContinuousClock.now < end else {
                throw OrchestraError(
                    .deadlineExceeded, "The test cluster did not start within \(TestWorld.waitTimeout).")
            }
            if let error = failure.withLock({ $0 }) { throw error }
            try await Task.sleep(for: TestWorld.pollInterval)
        }
    }

    /// Cancels the cluster's tasks and returns them, so that the caller can await them.
    @discardableResult
    func stop() -> (serving: Task<Void, Never>?, tasks: [Task<Void, any Error>]) {
        let (serving, tasks) = state.withLock { state in
            // The client refers to this object, so it must be released.
            state.blobs.take()?.connect(nil)
            defer {
                state.silo = nil
                state.agents = nil
                state.serving = nil
                state.tasks = []
            }
            return (state.serving, state.tasks)
        }
        for task in tasks { task.cancel() }
        serving?.cancel()
        return (serving, tasks)
    }

    func end() async {
        let (serving, tasks) = stop()
        for task in tasks { _ = await task.result }
        await serving?.value
    }

    // MARK: Calls

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let isListening = request.grain.type == ConversationParts.tokenStreamType && request.newerThan != nil
        let isCommand = request.kind == .command
        // A batch operation matches only earlier workflows, and the clock has stood still since the test started them.
        let startsBatch =
            request.method == StartWorkflow.name
            && (try? MessageCoding.decode(StartWorkflow.self, from: request.payload))?.workflow == BatchOperation.name
        let (silo, now) = state.withLock { state in
            if startsBatch { state.now = state.now.advanced(by: .milliseconds(1)) }
            state.calls += 1
            state.commands += isCommand ? 1 : 0
            state.listeners += isListening ? 1 : 0
            return (state.silo, state.now)
        }
        defer {
            state.withLock { state in
                state.calls -= 1
                state.commands -= isCommand ? 1 : 0
                guard isListening else { return }
                state.listeners -= 1
                state.listenedAt = .now
            }
        }
        guard let silo else { throw OrchestraError(.unavailable, "The test cluster is restarting.") }
        var request = request
        if GeneratedRequestID.end(of: request.requestID) != nil {
            // The id contains a deadline based on the system clock. Regenerate it with the virtual clock.
            request.requestID = GeneratedRequestID.make(
                callEnds: now.advanced(by: request.timeLeft),
                random: (.random(in: .min ... .max), .random(in: .min ... .max)))
        }
        // A node retries a call whose silo has crashed, with the same request id.
        let end = ContinuousClock.now + TestWorld.waitTimeout
        while true {
            do throws(OrchestraError) {
                return try await silo.handle(request)
            } catch {
                guard faultInjector.crash != nil, [.unavailable, .outcomeUnknown].contains(error.code),
                    ContinuousClock.now < end, (try? await Task.sleep(for: TestWorld.pollInterval)) != nil
                else { throw error }
            }
        }
    }

    // MARK: Time

    /// Returns whether the cluster is idle. This runs on the silo's executor, so the silo cannot change before the
    /// caller acts.
    private func isIdle(_ silo: isolated Silo, calls: Int) -> Bool {
        guard let agents = state.withLock({ $0.agents }), agents.isIdle,
            state.withLock({ $0.blobs })?.isIdle == true
        else { return false }
        return silo.isIdle(calls: calls) { log.end($0) }
    }

    /// Advances the clock to the next timer if the cluster is idle and a call is waiting.
    ///
    /// A test that streams an agent's output may react to it, so only short delays are skipped while it does.
    private func passTime(_ silo: isolated Silo) {
        let waiting = state.withLock { $0.calls }
        guard waiting > 0, isIdle(silo, calls: waiting), let next = silo.nextTimer else { return }
        // Check again under the lock, so that the clock does not jump ahead of a call that has just started.
        let hasMoved = state.withLock { state in
            let isListening = state.listeners > 0 || state.listenedAt + .milliseconds(100) >= .now
            guard state.calls == waiting, state.commands == 0,
                !isListening || next <= state.now.advanced(by: TestWorld.longestJumpWhileListening)
            else {
                return false
            }
            state.now = max(state.now, next)
            return true
        }
        if hasMoved { silo.processDueWork() }
    }

    /// Moves the clock to the next timer or to `end`, whichever comes first, if the cluster is idle.
    ///
    /// The check and the move are one operation on the silo's executor. Otherwise ``passTime(_:)`` could start work in
    /// between, and the clock would skip the timers that this work sets.
    ///
    /// - Returns: `true` if all work up to `end` is done, `false` if the clock moved, or `nil` if the cluster is busy.
    private func step(toward end: Timestamp, _ silo: isolated Silo) -> Bool? {
        guard isIdle(silo, calls: state.withLock { $0.calls }) else { return nil }
        let due = silo.nextTimer.flatMap { $0 <= end ? $0 : nil }
        guard due != nil || now < end else { return true }
        state.withLock { $0.now = max($0.now, due ?? end) }
        silo.processDueWork()
        return false
    }

    func advance(by duration: Duration) async throws {
        let end = now.advanced(by: duration)
        var deadline = ContinuousClock.now + TestWorld.waitTimeout
        while ContinuousClock.now < deadline {
            guard let silo = state.withLock({ $0.silo }), let isDone = await step(toward: end, silo) else {
                try await Task.sleep(for: TestWorld.pollInterval)
                continue
            }
            if isDone { return }
            deadline = .now + TestWorld.waitTimeout
        }
        throw OrchestraError(
            .deadlineExceeded, "The application did not become idle within \(TestWorld.waitTimeout).",
            nextStep: "Look for an agent that never returns, or grains that send commands in an endless loop.")
    }

    /// Advances the clock to the next timer, and returns whether there is one.
    func advanceToNextTimer() async throws -> Bool {
        guard let silo = state.withLock({ $0.silo }), let next = await silo.nextTimer else { return false }
        try await advance(by: max(next.duration(since: now), .zero))
        return true
    }

    // MARK: Records

    func failCommits(_ count: Int) {
        for _ in 0..<count { log.inject(.abort(name: "COORDINATOR_NOT_AVAILABLE")) }
    }

    func publish(_ event: some StreamRecord, to topic: String, key: String) throws {
        log.append(ProducerRecord(topic: topic, partition: 0, key: Bytes(key.utf8), value: try codec.encode(event)))
    }

    func values(of topic: String) -> [Bytes] { log.records(topic).compactMap(\.value) }

    func events<Event: StreamRecord>(of topic: String) throws -> [Event] {
        try log.records(topic).map { try codec.read(Event.self, $0) }
    }
}
