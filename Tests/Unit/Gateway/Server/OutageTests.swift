import Foundation
import OrchestraAgents
import OrchestraAvro
import OrchestraCore
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraLocalBroker
import OrchestraRecords
import OrchestraSilo
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraAvroRegistry
@testable import OrchestraGateway
@testable import OrchestraGrains
@testable import OrchestraWorkflows

/// Tests how a gateway responds during a Kafka outage.
@Suite(.serialized, .timeLimit(.minutes(5))) struct OutageTests {
    private static let body = #"{"workflow":"summarize","input":"hello"}"#

    @Test func failsFastWhileSinkIsUnavailable() async throws {
        try await withGateway { cluster, port in
            cluster.change {
                $0.unavailableReason = "the broker has not responded for 20 s"
                $0.holdsAppends = true
            }
            for key in [nil, "order-1"] {
                let refused = try await trigger(port, Self.body, key: key)
                #expect(refused.status == 503 && refused.member("detail") == "the broker has not responded for 20 s")
                #expect(refused.headers["retry-after"] == "5")
            }
            #expect(cluster.state.withLock { $0.calls } == 0, "The idempotency check must not run.")
        }
    }

    /// Uses a real broker, which first restarts quickly, then stays down for longer, and finally recovers.
    @Test func toleratesShortOutageAndReportsLongOutage() async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let directory = temporary.url
        let http = HTTPClient()
        let (gateway, producer, brokerPort) = try await start(directory, http)
        let running = Task { try await gateway.run() }
        let port = try await gateway.boundPort()
        func withBroker(_ body: () async throws -> Void) async throws {
            let configuration = LocalBrokerConfiguration(dataDirectory: directory.path, port: brokerPort)
            try await whileRunning(try LocalBroker(configuration, logger: quiet), body)
        }
        try await withBroker {
            try await eventually("the gateway is ready") { try await get(port, "/health/ready").status == 200 }
        }
        let waiting = Task { try await trigger(port, Self.body) }
        try await eventually("the request is in progress") { gateway.triggersInProgress == 1 }
        try await withBroker {
            let answer = try await waiting.value
            #expect(answer.status == 202, "The request must survive the restart: \(answer.text)")
        }
        try await eventually("the outage is detected") { try await get(port, "/health/ready").status == 503 }
        let start = ContinuousClock.now
        let refused = try await trigger(port, Self.body)
        #expect(refused.status == 503 && refused.text.contains("the broker has not responded"), "\(refused.text)")
        #expect(ContinuousClock.now - start < .seconds(2))
        try await withBroker {
            try await eventually("the gateway recovers") { try await get(port, "/health/ready").status == 200 }
            #expect(try await trigger(port, Self.body).status == 202)
        }
        running.cancel()
        _ = await running.result
        await producer.close(timeout: .zero)
        await http.close()
    }

    /// Creates a gateway, registers its schema and creates its topic. The broker and the registry then stop.
    private func start(_ directory: URL, _ http: HTTPClient) async throws -> (Gateway, Producer, brokerPort: Int) {
        try await LocalServers.run(in: directory.path) { servers in
            let kafka = servers.kafka
            let admin = try Admin(kafka, logger: quiet)
            try await admin.create(
                [TopicSpecification(name: Topics.workflowStartEvents, partitions: 4)], timeout: .seconds(10))
            await admin.close()
            let codec = RecordCodec(registry: SchemaRegistryClient(url: servers.registryURL, http: http))
            try await codec.register(WorkflowStartEvent.self, subject: "\(Topics.workflowStartEvents)-value")
            let producer = try Producer(kafka, logger: quiet)
            var limits = GatewayLimits()
            limits.brokerSilence = .seconds(6)
            let gateway = Gateway(
                GatewayConfiguration(port: 0, nodeID: "gateway-1", partitionCount: 4, kafka: kafka, limits: limits),
                producer: producer, codec: codec, calls: ScriptedCluster(), workflows: [Summarize.self],
                logger: quiet)
            return (gateway, producer, servers.brokerPort)
        }
    }
}
