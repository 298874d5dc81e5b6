import Dispatch
import OrchestraKafka
import OrchestraTesting

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

extension QueueExecutor {
    private static let mark = DispatchSpecificKey<ObjectIdentifier>()

    /// The executor shared by all components that tests assemble manually.
    static let tests: QueueExecutor = {
        let executor = QueueExecutor()
        executor.queue.setSpecific(key: mark, value: ObjectIdentifier(executor))
        return executor
    }()

    var isCurrent: Bool { DispatchQueue.getSpecific(key: QueueExecutor.mark) == ObjectIdentifier(self) }
}

extension SiloActor {
    /// Accesses the actor synchronously where a test cannot await, such as in `defer` or in a hook of the log.
    @discardableResult
    nonisolated func use<Value: Sendable>(_ body: (isolated Self) throws -> Value) rethrows -> Value {
        guard let executor = executor as? QueueExecutor, !executor.isCurrent else { return try assumeIsolated(body) }
        return try executor.queue.sync { try assumeIsolated(body) }
    }
}

extension PartitionRuntime {
    nonisolated func withPartition<Value: Sendable>(_ body: @Sendable (inout Partition) -> Value) -> Value {
        use { body(&$0.partition) }
    }

    nonisolated var inMemoryGrains: InMemoryActivations { withPartition { $0.inMemory } }
}

extension SiloConfiguration {
    /// Creates a configuration for components that a test assembles manually.
    init(nodeID: String, generation: Int64) {
        self.init(
            nodeID: nodeID, generation: generation,
            kafka: KafkaConfiguration(bootstrapServers: "nowhere:1", clientID: "test"))
        executor = QueueExecutor.tests
    }
}

extension TimeKeeper {
    init() { self.init(tick: .milliseconds(20), clocks: .system, on: QueueExecutor.tests) }
}

extension ServingLease {
    init(clocks: Clocks) { self.init(clocks: clocks, time: TimeKeeper()) }
}

extension TypedKind {
    init(_ grain: G.Type) throws {
        try self.init(
            grain, codec: MemoryCodec(), limits: GrainLimits())
    }
}

extension WorkflowCatalog {
    /// The built-in workflows.
    static var standard: WorkflowCatalog { get throws { try WorkflowCatalog([Summarize.self, Schedule.self]) } }
}
