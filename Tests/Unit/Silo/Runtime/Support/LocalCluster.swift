import Foundation
import Logging
import OrchestraAvro
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import ServiceLifecycle
import Synchronization

@testable import OrchestraAvroRegistry
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// A real broker and schema registry that run in this process with their own data directory.
struct LocalCluster: Sendable {
    let kafka: KafkaConfiguration
    let codec: RecordCodec
    let registry: SchemaRegistryClient
    let logger: Logger

    static func run(
        directory: String? = nil, _ body: @escaping @Sendable (LocalCluster) async throws -> Void
    ) async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        var logger = Logger(label: "cluster")
        logger.logLevel =
            ProcessInfo.processInfo.environment["SILO_TEST_LOG"].flatMap { Logger.Level(rawValue: $0) } ?? .critical
        let http = HTTPClient()
        try await LocalServers.run(in: directory ?? temporary.path, logger: logger) { [logger] servers in
            let client = SchemaRegistryClient(url: servers.registryURL, http: http)
            try await body(
                LocalCluster(
                    kafka: servers.kafka, codec: RecordCodec(registry: client), registry: client, logger: logger))
        }
        await http.close()
    }

    /// Returns another cluster that uses the same broker and registry.
    func neighbour(_ names: ClusterNames) -> LocalCluster {
        var kafka = kafka
        kafka.names = names
        return LocalCluster(
            kafka: kafka, codec: RecordCodec(registry: registry, names: names), registry: registry, logger: logger)
    }

    func silo(
        _ nodeID: String = "silo-1", generation: Int64 = 1, grains: [any Grain.Type] = [],
        partitionCount: Int32 = 4, _ configure: (inout SiloConfiguration) -> Void = { _ in }
    ) throws -> Silo {
        var configuration = SiloConfiguration(nodeID: nodeID, generation: generation, kafka: kafka)
        configuration.partitionCount = partitionCount
        configure(&configuration)
        return try Silo(configuration, grains: WorkflowCatalog.standard.hosting(grains), codec: codec, logger: logger)
    }

    /// Runs a silo while `body` runs, and then shuts it down gracefully.
    func serve(_ silo: Silo, _ body: @escaping @Sendable (Silo) async throws -> Void) async throws {
        let group = ServiceGroup(
            configuration: .init(services: [.init(service: silo)], logger: logger))
        try await withThrowingTaskGroup(of: Void.self) { tasks in
            tasks.addTask { try await group.run() }
            await silo.waitUntilReady()
            do {
                try await body(silo)
            } catch {
                await group.triggerGracefulShutdown()
                throw error
            }
            await group.triggerGracefulShutdown()
            try await tasks.waitForAll()
        }
    }
}

extension LocalCluster {
    /// Returns the number of committed records in a topic.
    func count(_ topic: String, partitions: Int32) async throws -> Int {
        let consumer = try PartitionConsumer(kafka, isolation: .readCommitted, logger: logger)
        var open = Set((0..<partitions).map { TopicPartition(topic: topic, partition: $0) })
        let intake = try await consumer.open(Dictionary(uniqueKeysWithValues: open.map { ($0, .beginning) }))
        var count = 0
        while !open.isEmpty {
            for event in try await intake.next(maximumRecords: 1_000) {
                switch event {
                case .record: count += 1
                case .endOfPartition(let place, _): open.remove(place)
                }
            }
        }
        await intake.close()
        await consumer.close()
        return count
    }
}

/// Several silos in this process, with simulated membership views and network links.
final class SiloGroup: Sendable {
    fileprivate struct State {
        var silos: [String: Silo] = [:]
        var members: [SiloView.Silo] = []
        /// The pairs of silos that cannot reach each other.
        var cuts: Set<[String]> = []
        var version: UInt64 = 0
    }

    private struct Link: SiloNetwork {
        let group: SiloGroup
        let from: String

        func send(_ request: GrainCallRequest, to silo: String) async throws(OrchestraError) -> GrainCallReply {
            guard let target = group.target(silo, from: from) else {
                throw OrchestraError(.unavailable, "\(silo) cannot be reached from \(from)")
            }
            return try await target.handle(request)
        }
    }

    let cluster: LocalCluster
    private let state = Mutex(State())

    init(_ cluster: LocalCluster) { self.cluster = cluster }

    func makeSilo(
        _ name: String, grains: [any Grain.Type] = [Counter.self], partitionCount: Int32 = 8,
        _ configure: (inout SiloConfiguration) -> Void = { _ in }
    ) throws -> Silo {
        var configuration = SiloConfiguration(nodeID: name, generation: 1, kafka: cluster.kafka)
        configuration.executor = QueueExecutor.tests
        configuration.partitionCount = partitionCount
        configuration.heartbeatInterval = .milliseconds(300)
        configure(&configuration)
        return try Silo(
            configuration, grains: WorkflowCatalog.standard.hosting(grains), codec: cluster.codec,
            network: Link(group: self, from: name),
            leaving: { isLeaving in self.change { $0.setWeight(isLeaving ? 0 : 100, of: name) } },
            logger: cluster.logger)
    }

    /// Runs a silo as a member of every view. The silo leaves when `body` returns or throws.
    func serve(_ name: String, silo: Silo, body: () async throws -> Void) async throws {
        let group = ServiceGroup(
            configuration: .init(services: [.init(service: silo)], logger: cluster.logger))
        state.withLock { $0.silos[name] = silo }
        change { $0.members.append(SiloView.Silo(id: name)) }
        try await withThrowingTaskGroup(of: Void.self) { tasks in
            tasks.addTask { try await group.run() }
            let result: Result<Void, any Error>
            do {
                try await body()
                result = .success(())
            } catch {
                result = .failure(error)
            }
            await group.triggerGracefulShutdown()
            try await tasks.waitForAll()
            change { $0.members.removeAll { $0.id == name } }
            state.withLock { $0.silos[name] = nil }
            try result.get()
        }
    }

    /// Sends a membership view to one silo only.
    func show(_ names: [String], to silo: String) {
        let (target, view) = state.withLock { state in
            state.version += 1
            return (state.silos[silo], SiloView(version: state.version, silos: names.map { SiloView.Silo(id: $0) }))
        }
        target?.use { $0.follow(view) }
    }

    func cut(_ one: String, _ other: String) { state.withLock { _ = $0.cuts.insert([one, other].sorted()) } }

    private func target(_ name: String, from: String) -> Silo? {
        state.withLock { $0.cuts.contains([name, from].sorted()) ? nil : $0.silos[name] }
    }

    private func change(_ body: (inout State) -> Void) {
        let (silos, view) = state.withLock { state in
            body(&state)
            state.version += 1
            return (Array(state.silos.values), SiloView(version: state.version, silos: state.members))
        }
        for silo in silos { silo.use { $0.follow(view) } }
    }
}

extension SiloGroup.State {
    fileprivate mutating func setWeight(_ weight: UInt32, of name: String) {
        for index in members.indices where members[index].id == name { members[index].weight = weight }
    }
}

/// A worker without a kernel that immediately completes every task with its input in upper case.
struct EchoAgent: Sendable {
    let cluster: LocalCluster
    let partitionCount: Int32

    func run() async throws {
        let consumer = try PartitionConsumer(cluster.kafka, isolation: .readCommitted, logger: cluster.logger)
        let producer = try Producer(cluster.kafka, logger: cluster.logger)
        try await cluster.codec.register(AgentResult.self, subject: "\(Topics.agentResults)-value")
        var starts: [TopicPartition: StartOffset] = [:]
        for partition in 0..<partitionCount {
            starts[TopicPartition(topic: Topics.agentTasks, partition: partition)] = .beginning
        }
        let intake = try await consumer.open(starts)
        while !Task.isCancelled {
            guard let events = try? await intake.next(maximumRecords: 512) else { break }
            var results: [ProducerRecord] = []
            for case .record(let record) in events {
                let task = try await cluster.codec.decode(AgentTask.self, from: record.value ?? [])
                let now = task.createdAt
                let result = AgentResult(
                    taskId: task.taskId, workflowId: task.workflowId, agent: task.agent, worker: "echo",
                    outcome: .succeeded, output: task.input.uppercased(),
                    functions: [FunctionOutput(plugin: "Text", function: "Count", output: "\(task.input.count)")],
                    startedAt: now, finishedAt: now)
                results.append(
                    ProducerRecord(
                        topic: Topics.agentResults, partition: record.topicPartition.partition, key: record.key,
                        value: try cluster.codec.encode(result)))
            }
            for result in await producer.send(results) { _ = try result.get() }
        }
        await intake.close()
        await producer.close(timeout: .seconds(5))
        await consumer.close()
    }
}
