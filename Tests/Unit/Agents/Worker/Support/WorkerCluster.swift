import Foundation
import Logging
import OrchestraAvro
import OrchestraCore
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import ServiceLifecycle
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraAvroRegistry
@testable import OrchestraKernel
@testable import OrchestraModels
@testable import OrchestraWorker

/// A broker, a schema registry and the worker's topics. Tests can stop and restart the two servers.
final class WorkerCluster: Sendable {
    static let partitionCount: Int32 = 4

    let kafka: KafkaConfiguration
    let codec: RecordCodec
    let http: HTTPClient
    let logger = quiet
    private let producer: Producer
    private let servers: Mutex<LocalServers>

    private init(servers: LocalServers) throws {
        let http = HTTPClient()
        self.http = http
        self.servers = Mutex(servers)
        kafka = servers.kafka
        codec = RecordCodec(registry: SchemaRegistryClient(url: servers.registryURL, http: http))
        producer = try Producer(servers.kafka, logger: quiet)
    }

    /// Runs `body` with a fresh cluster.
    static func with(_ body: (WorkerCluster) async throws -> Void) async throws {
        try await withTemporaryDirectory { directory in
            let cluster = try WorkerCluster(servers: await LocalServers.start(in: directory.path))
            do {
                try await cluster.prepare()
                try await body(cluster)
            } catch {
                await cluster.end()
                throw error
            }
            await cluster.end()
        }
    }

    /// Stops the broker and the registry.
    func stop() async {
        let running = servers.withLock { $0 }
        await running.stop()
    }

    /// Restarts the broker and the registry with the same ports and data.
    func startAgain() async throws {
        let stopped = servers.withLock { $0 }
        let running = try await stopped.restarted()
        servers.withLock { $0 = running }
    }

    private func end() async {
        await producer.close(timeout: .seconds(1))
        await http.close()
        await stop()
    }

    private func prepare() async throws {
        try await codec.register(AgentTask.self, subject: "agent-tasks-value")
        let admin = try Admin(kafka, logger: logger)
        let topics = ["agent-tasks", "agent-results", "orchestra.dead-letters"].map {
            TopicSpecification(name: $0, partitions: Self.partitionCount, replicationFactor: 1, configuration: [:])
        }
        try await admin.create(topics, timeout: .seconds(10))
        await admin.close()
    }

    // MARK: Workers

    func configuration(_ nodeID: String = "agent-1", concurrency: Int = 8) -> AgentWorkerConfiguration {
        var kernel = Kernel(chatCompletion: ExtractiveSummaryModel())
        for plugin in (try? EmbeddedPrompts.plugins()) ?? [] { kernel.add(plugin) }
        if let statistics = try? TextStatistics.plugin() { kernel.add(statistics) }
        let configuration = AgentWorkerConfiguration(
            nodeID: nodeID, kafka: kafka, kernel: kernel, concurrency: concurrency, sessionTimeout: .seconds(6))
        return configuration
    }

    /// Runs `body` while a worker is running, and then shuts the worker down gracefully.
    func withWorker(
        _ configuration: AgentWorkerConfiguration, agents: [Agent], body: (AgentWorker) async throws -> Void
    ) async throws {
        let worker = try AgentWorker(
            configuration, handlers: agents.flatMap(\.taskHandlers), codec: codec, logger: logger)
        let group = ServiceGroup(
            configuration: .init(services: [.init(service: worker)], gracefulShutdownSignals: [], logger: logger))
        let running = Task { try await group.run() }
        do {
            try await eventually("the worker is ready") { worker.isReady }
            try await body(worker)
        } catch {
            await group.triggerGracefulShutdown()
            _ = await running.result
            throw error
        }
        await group.triggerGracefulShutdown()
        try await running.value
    }

    // MARK: Records

    func task(
        _ workflowID: String, agent: String = "test", input: String = "x", deadline: Duration = .seconds(240)
    ) -> AgentTask {
        AgentTask(
            taskId: "\(workflowID)/0", workflowId: workflowID, agent: agent, input: input, createdAt: .now,
            deadline: Timestamp.now.advanced(by: deadline))
    }

    func send(_ tasks: [AgentTask], partition fixed: Int32? = nil) async throws {
        var records: [ProducerRecord] = []
        for task in tasks {
            let key = Bytes(task.workflowId.utf8)
            records.append(
                ProducerRecord(
                    topic: "agent-tasks", partition: fixed ?? partition(forKey: key, count: Self.partitionCount),
                    key: key, value: try codec.encode(task)))
        }
        for outcome in await producer.send(records) { _ = try outcome.get() }
    }

    func sendRaw(key: Bytes?, value: Bytes?) async throws {
        _ = try await producer.send(ProducerRecord(topic: "agent-tasks", partition: 0, key: key, value: value))
    }

    /// Reads a topic from the beginning until `isEnough` returns `true`.
    func read(
        _ topic: String, _ what: String, timeout limit: Duration = .seconds(180),
        until isEnough: @escaping @Sendable ([ConsumedRecord]) throws -> Bool
    ) async throws -> [ConsumedRecord] {
        let consumer = try PartitionConsumer(kafka, isolation: .readCommitted, logger: logger)
        let places = (0..<Self.partitionCount).map { TopicPartition(topic: topic, partition: $0) }
        let intake = try await consumer.open(Dictionary(uniqueKeysWithValues: places.map { ($0, .beginning) }))
        let found = Recorder<ConsumedRecord>()
        let isFound = try await withThrowingTaskGroup(of: Bool.self) { group in
            group.addTask {
                while true {
                    for case .record(let record) in try await intake.next(maximumRecords: 500) { found.append(record) }
                    if try isEnough(found.values) { return true }
                }
            }
            group.addTask {
                try await Task.sleep(for: limit)
                return false
            }
            defer { group.cancelAll() }
            return try await group.next() ?? false
        }
        await intake.close()
        await consumer.close()
        #expect(isFound, "Timed out after \(limit) waiting for \(what). \(topic) has \(found.values.count) records.")
        return found.values
    }

    /// Waits until `count` workflows have a result, and returns the first result of each.
    func results(_ count: Int, timeout limit: Duration = .seconds(180)) async throws -> [String: AgentResult] {
        let records = try await read("agent-results", "\(count) results", timeout: limit) { records in
            Set(records.map { String(decoding: $0.key ?? [], as: UTF8.self) }).count >= count
        }
        var results: [String: AgentResult] = [:]
        for record in records {
            let result = try await codec.decode(AgentResult.self, from: record.value ?? [])
            let key = Bytes(result.workflowId.utf8)
            #expect(record.key == key)
            #expect(record.topicPartition.partition == partition(forKey: key, count: Self.partitionCount))
            if results[result.workflowId] == nil { results[result.workflowId] = result }
        }
        return results
    }
}
