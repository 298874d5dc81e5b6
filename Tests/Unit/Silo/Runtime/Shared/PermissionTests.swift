import Logging
import OrchestraKafka
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests silos whose Kafka principal has restricted permissions.
@Suite(.timeLimit(.minutes(5))) struct PermissionTests {
    private struct GuardedLog: SiloLog {
        let log: MemorySiloLog
        var missing: Set<String> = []
        var mayWriteTransactions = true

        func create(_ topics: [TopicSpecification]) async throws(KafkaError) {
            throw KafkaError(kind: .fatal, name: "TOPIC_AUTHORIZATION_FAILED", message: "creating topics")
        }

        func partitionCounts(of topics: [String]) async throws(KafkaError) -> [String: Int32] {
            try await log.partitionCounts(of: topics.filter { !missing.contains($0) })
        }

        func makeProducer(_ transactionalID: String) throws(KafkaError) -> any TransactionSink {
            mayWriteTransactions ? try log.makeProducer(transactionalID) : ForbiddenSink()
        }

        func replication() async throws(KafkaError) -> Replication { try await log.replication() }
        func configuration(of topic: String, _ names: Set<String>) async throws(KafkaError) -> [String: String] {
            try await log.configuration(of: topic, names)
        }
        func openHeartbeats() async throws(KafkaError) -> any RecordSource { try await log.openHeartbeats() }
        func commitOffsets(_ offsets: [TopicPartition: Int64]) async throws(KafkaError) {}
        func openChangelog(of partition: Int32, at offset: Int64) async throws(KafkaError) -> any RecordSource {
            try await log.openChangelog(of: partition, at: offset)
        }
        func openInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
            try await log.openInputs(at: offsets)
        }
        func openBacklogInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
            try await log.openBacklogInputs(at: offsets)
        }
        func watermarks(of place: TopicPartition) async throws(KafkaError) -> (low: Int64, high: Int64) {
            try await log.watermarks(of: place)
        }
        func close() async {}
    }

    private struct ForbiddenSink: TransactionSink {
        func initialize(timeout: Duration) async throws(KafkaError) {
            throw KafkaError(kind: .fatal, name: "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", message: "initializing")
        }
        func commit(_ batch: TransactionBatch) async throws(KafkaError) {}
        func close() async {}
    }

    /// A shutdown trigger that never fires.
    private static let never: @Sendable () async throws -> Void = { try await Task.sleep(for: .seconds(3_600)) }

    private func silo(
        logger: Logger = LogRecorder().logger, _ change: (inout GuardedLog) -> Void = { _ in }
    ) throws -> Silo {
        var configuration = SiloConfiguration(
            nodeID: "silo-1", generation: 1, kafka: KafkaConfiguration(bootstrapServers: "nowhere:1", clientID: "test"))
        configuration.partitionCount = 4
        configuration.heartbeatInterval = .milliseconds(100)
        var log = GuardedLog(log: MemorySiloLog(log: MemoryLog(), partitionCount: 4))
        change(&log)
        let connected = log
        return try Silo(
            configuration, grains: [HostedGrain(Counter.self)], coding: MemoryCodec(), logger: logger,
            connect: { connected })
    }

    @Test func topicsThatExistAreNotCreated() async throws {
        let silo = try silo()
        try await silo.serve { try await eventually("the silo is ready") { await silo.isReady } }
    }

    @Test func errorListsMissingTopicsWithTheirSettings() async throws {
        let silo = try silo { $0.missing = [Topics.state, Topics.agentTasks] }
        let refusal = await #expect(throws: OrchestraError.self) { try await silo.run(until: PermissionTests.never) }
        #expect(refusal?.code == .badConfiguration)
        #expect(refusal?.message.contains("orchestra.state (4 partitions, cleanup.policy=compact)") == true)
        #expect(refusal?.message.contains("agent-tasks (4 partitions") == true)
        #expect(refusal?.message.contains("agent-results") == false)
    }

    @Test func missingTransactionPermissionFailsStartupWithOneError() async throws {
        let lines = LogRecorder()
        let silo = try silo(logger: lines.logger) { $0.mayWriteTransactions = false }
        let refusal = await #expect(throws: OrchestraError.self) {
            try await silo.run(until: PermissionTests.never)
        }
        #expect(refusal?.code == .badConfiguration)
        #expect(refusal?.message.contains("orchestra.silo.silo-1") == true)
        #expect(refusal?.nextStep?.contains("orchestra.silo") == true)
        #expect(lines.count(of: "Could not take over the partition yet") == 0)
        #expect(lines.count(of: "Could not commit a heartbeat") == 0)
    }
}
