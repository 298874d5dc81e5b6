import Logging
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// A wall clock and a monotonic clock that tests advance manually.
final class TestClock: Sendable {
    private let wallTime = Mutex(Timestamp(millisecondsSinceEpoch: 1_700_000_000_000))
    private let offset = Mutex(Duration.zero)

    /// Moves both clocks.
    func advance(_ duration: Duration) {
        wallTime.withLock { $0 = $0.advanced(by: duration) }
        offset.withLock { $0 += duration }
    }

    /// Sets the wall clock back.
    func turnBack(_ duration: Duration) { wallTime.withLock { $0 = $0.advanced(by: .zero - duration) } }

    var wall: Timestamp { wallTime.withLock { $0 } }
    /// Real time plus the manual offset. Including real time lets real-time waits finish.
    var monotonic: ContinuousClock.Instant { ContinuousClock.now.advanced(by: offset.withLock { $0 }) }
    var clocks: Clocks { Clocks(wall: { self.wall }, monotonic: { self.monotonic }) }
}

/// A test harness that runs one partition against an in-memory log.
final class PartitionBench: Sendable {
    let log: MemoryLog
    let codec: MemoryCodec
    let clock: TestClock
    let runtime: PartitionRuntime
    let workflowCatalog: WorkflowCatalog
    let partitioner: Partitioner
    let partition: Int32
    let time = TimeKeeper()
    /// The simulated state size of the silo's other partitions, in bytes.
    let otherBytes = Locked(0)

    init(
        log: MemoryLog = MemoryLog(), codec: MemoryCodec = MemoryCodec(), clock: TestClock = TestClock(),
        grains: [any Grain.Type] = [Counter.self], partitionCount: Int32 = 1, partition: Int32 = 0,
        nodeID: String = "silo-1", producer: SharedProducer? = nil, generation: Int64 = 1,
        succession: TestOwnerFencing? = nil, lease: ServingLease? = nil, isAssigned: Bool = true,
        workflows: [any Workflow.Type] = [Summarize.self], agentPools: [String: AgentPool] = [:],
        calls: TestCalls = TestCalls(),
        pace: RestoreThrottle? = nil, stores: LocalStores? = nil, _ configure: (inout GrainLimits) -> Void = { _ in },
        spans: SpanSink? = nil
    ) throws {
        self.log = log
        self.codec = codec
        self.clock = clock
        self.partition = partition
        var limits = GrainLimits()
        configure(&limits)
        partitioner = try Partitioner(partitionCount: partitionCount)
        workflowCatalog = try WorkflowCatalog(
            workflows, routes: agentPools.mapValues { TaskRoute(pool: $0) }, spans: spans)
        let hosted = workflowCatalog.hosting(grains.filter { $0 != WorkflowGrain.self })
        let catalog = try GrainCatalog(
            hosted.filter { hosted in grains.contains { $0 == hosted.grain } }, codec: codec, limits: limits)
        let context = PartitionContext(
            catalog: catalog,
            origin: BatchOrigin(
                partition: partition, partitioner: partitioner, nodeID: nodeID, limits: limits,
                codec: codec),
            log: MemorySiloLog(log: log, partitionCount: partitionCount),
            makeSink: { producer?.makeSink() ?? log.makeProducer(nodeID) },
            generation: generation, transactionalID: nodeID,
            fencing: succession ?? log.immediateFencing, calls: calls,
            lease: lease ?? ServingLease(clocks: clock.clocks),
            metrics: SiloMetrics(),
            clocks: clock.clocks, time: time, tombstoneRetention: Topics.tombstoneRetention,
            restoreGate: AsyncSemaphore(limit: 1, on: QueueExecutor.tests),
            suspectGate: AsyncSemaphore(limit: 1, on: QueueExecutor.tests),
            vacuumGate: AsyncSemaphore(limit: 1, on: QueueExecutor.tests),
            stores: stores, restoreThrottle: pace, logger: quiet)
        // No other silo can take over the partition, so the default lease never expires.
        if lease == nil { context.lease.use { $0.renew(sentAt: clock.monotonic + .days(100_000)) } }
        runtime = PartitionRuntime(partition: partition, context: context)
        calls.add(runtime, of: partition, partitioner)
        if isAssigned { runtime.use { $0.assign() } }
    }

    /// Serves and ticks the partition while `body` runs, and then drains it.
    func serve(_ body: (PartitionBench) async throws -> Void) async throws {
        // The ticker runs outside the group. Only a tick can time out a hung turn, even after the test is cancelled.
        let time = Task {
            while !Task.isCancelled {
                self.tick(at: self.clock.monotonic)
                await self.runtime.context.lease.tick()
                try? await Task.sleep(for: .milliseconds(2))
            }
        }
        defer { time.cancel() }
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { await self.runtime.run() }
            do {
                try await body(self)
            } catch {
                await runtime.drain()
                group.cancelAll()
                throw error
            }
            await runtime.drain()
            _ = try await group.next()
            group.cancelAll()
        }
    }

    var stateBytes: Int { runtime.withPartition { $0.state.stateBytes } }
    var lifecycleState: PartitionLifecycle.State { runtime.use { $0.lifecycleState } }

    @discardableResult
    func tick(at now: ContinuousClock.Instant) -> ContinuousClock.Instant? {
        runtime.use { $0.tick(at: now, SiloUsage(stateBytes: otherBytes.value + $0.partition.state.stateBytes)) }
    }

    /// Advances the clock one tick at a time, as a silo that is never starved of CPU would observe it.
    func pass(_ duration: Duration) {
        let tick = Duration.milliseconds(20)
        for _ in 0..<Int((duration / tick).rounded(.up)) {
            clock.advance(tick)
            self.tick(at: clock.monotonic)
        }
    }

    /// Serves the partition until all input records are processed.
    func serveUntilIdle() async throws {
        try await serve { try await $0.idle() }
    }

    func idle() async throws {
        try await eventually("the inputs of partition \(partition) are processed") {
            // The lifecycle state changes just before the partition starts serving, so check both.
            self.lag.isEmpty && self.lifecycleState == .serving
                && self.runtime.withPartition { $0.isServing }
        }
    }

    /// The input topics that still have unprocessed records.
    private var lag: [String] {
        let processedOffsets = runtime.withPartition { $0.processedOffsets }
        return runtime.context.catalog.inputTopics.filter { topic in
            let end = log.records(topic).isEmpty && processedOffsets[topic] == nil ? 0 : endOffset(topic)
            return (processedOffsets[topic] ?? -1) < end
        }
    }

    func endOffset(_ topic: String) -> Int64 {
        log.end(TopicPartition(topic: topic, partition: partition))
    }

    @discardableResult
    func send(_ event: AgentTask, key: String, to topic: String = "orders", partition: Int32? = nil) throws -> Int64 {
        log.append(
            ProducerRecord(
                topic: topic, partition: partition ?? partitioner.partition(forKey: key), key: Bytes(key.utf8),
                value: try codec.encode(event)))
    }

    @discardableResult
    func order(_ text: String, key: String) throws -> Int64 { try send(SiloTests.order(text, key: key), key: key) }

    func grain(_ key: String) throws -> GrainReference<Counter> {
        try OrchestraClient(handler: self).grain(Counter.self, key: key)
    }

    func total(_ key: String) async throws -> Int { try await grain(key).query(Total()).value }

    /// Returns a grain's committed state, which a restore of the changelog would also produce.
    func committed(_ grain: GrainID) -> GrainStateRecord? {
        runtime.withPartition { shared in
            if case .readable(let record) = shared.state.grains[grain] { record } else { nil }
        }
    }

    var queuedCalls: Int { runtime.withPartition { $0.mailbox.count } }
    var waitingQueries: Int { runtime.withPartition { $0.waiters.count } }
    var queuedRecords: Int { runtime.withPartition { $0.events.count } }
    var isOverBudget: Bool { runtime.withPartition { $0.isOverBudget } }

    var deadLetters: [DeadLetter] {
        get throws {
            try log.records(Topics.deadLetters).map { record in
                try codec.read(DeadLetter.self, record)
            }
        }
    }
}

extension PartitionBench: GrainCallHandler {
    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        try await runtime.handle(request)
    }
}

/// Routes the calls that turns make to the partitions of a test.
final class TestCalls: GrainCallHandler {
    typealias Hook = @Sendable (GrainCallRequest) async throws(OrchestraError) -> Void
    private let runtimes = Mutex<[Int32: PartitionRuntime]>([:])
    private let partitioner = Mutex<Partitioner?>(nil)
    private let hook = Mutex<Hook?>(nil)

    func add(_ runtime: PartitionRuntime, of partition: Int32, _ partitioner: Partitioner) {
        runtimes.withLock { $0[partition] = runtime }
        self.partitioner.withLock { $0 = partitioner }
    }

    /// Sets a hook that runs before each call and can delay or fail it.
    func before(_ hook: @escaping Hook) { self.hook.withLock { $0 = hook } }

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        try await hook.withLock { $0 }?(request)
        let partition = partitioner.withLock { $0?.partition(of: request.grain) } ?? 0
        guard let runtime = runtimes.withLock({ $0[partition] }) else {
            throw OrchestraError(.unavailable, "no silo owns partition \(partition)")
        }
        return try await runtime.handle(request)
    }
}

/// Returns the code of the error that `body` throws, or `nil` if it succeeds.
func code(_ body: () async throws -> Void) async -> OrchestraError.Code? {
    do {
        try await body()
        return nil
    } catch {
        return (error as? OrchestraError)?.code ?? .internalError
    }
}

/// Expects a call to fail with an error of this code.
func expectCode(
    _ expected: OrchestraError.Code, _ comment: Comment? = nil, sourceLocation: SourceLocation = #_sourceLocation,
    body: () async throws -> Void
) async {
    let actual = await code(body)
    #expect(actual == expected, comment, sourceLocation: sourceLocation)
}

/// A mutex-protected value that the tasks of a test share.
final class Locked<Value: Sendable>: Sendable {
    private let mutex: Mutex<Value>

    init(_ value: Value) { mutex = Mutex(value) }

    var value: Value { mutex.withLock { $0 } }

    func use<Result: Sendable>(_ body: (inout Value) -> Result) -> Result {
        mutex.withLock { body(&$0) }
    }
}
