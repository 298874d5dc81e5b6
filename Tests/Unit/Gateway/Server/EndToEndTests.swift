import Foundation
import OrchestraAgents
import OrchestraAvro
import OrchestraCore
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraRecords
import OrchestraSilo
import OrchestraTestSupport
import OrchestraTransport
import ServiceLifecycle
import Testing

@testable import OrchestraAvroRegistry
@testable import OrchestraGateway
@testable import OrchestraGrains
@testable import OrchestraWorkflows

/// Tests the gateway with a real broker, registry and silo that communicate over TCP. The test acts as the agent
/// worker.
@Suite(.serialized) struct EndToEndTests {
    @Test func runsWorkflowThroughBrokerAndSilo() async throws {
        try await withCluster { cluster in
            let accepted = try await trigger(cluster.port, #"{"workflow":"summarize","input":"hello \u0000 🎻"}"#)
            #expect(accepted.status == 202, "\(accepted.text)")
            let id = try #require(accepted.member("workflowId"))
            let running = try await get(cluster.port, "/v1/workflows/\(id)")
            #expect(running.status == 200 && running.member("status") == "running", "\(running.text)")
            async let polled = get(cluster.port, "/v1/workflows/\(id)?wait=30s")
            try await cluster.answerAsAgent(id, output: "a \"summary\"")
            let done = try await polled
            #expect(done.member("status") == "completed", "\(done.text)")
            #expect(done.text.contains(#""output":"a \"summary\"""#))
        }
    }

    @Test func handlesIdempotencyCancellationAndUnknownIDs() async throws {
        try await withCluster { cluster in
            let body = #"{"workflow":"summarize","input":"one"}"#
            let answers = try await withThrowingTaskGroup(of: Answer.self) { group in
                for _ in 0..<10 { group.addTask { try await trigger(cluster.port, body, key: "k") } }
                return try await group.reduce(into: [Answer]()) { $0.append($1) }
            }
            #expect(answers.allSatisfy { $0.status == 202 })
            let id = try #require(answers.first?.member("workflowId"))
            #expect(Set(answers.map { $0.member("workflowId") }) == [id])
            let other = try await trigger(cluster.port, #"{"workflow":"summarize","input":"two"}"#, key: "k")
            #expect(other.status == 422, "\(other.text)")
            let unknown = try await get(cluster.port, "/v1/workflows/none")
            #expect(unknown.status == 404, "\(unknown.text)")
            for _ in 0..<2 {
                let cancelled = try await get(cluster.port, "/v1/workflows/\(id)/cancel", method: "POST")
                #expect(cancelled.status == 200 && cancelled.member("status") == "cancelled", "\(cancelled.text)")
            }
            let ready = try await get(cluster.port, "/health/ready")
            #expect(ready.status == 200, "\(ready.text)")
        }
    }

    /// If two bodies race with one idempotency key, the workflow's owner decides which body wins.
    @Test func acceptsOneOfRacingBodiesWithSameKey() async throws {
        try await withCluster { cluster in
            for round in 0..<5 {
                let answers = try await withThrowingTaskGroup(of: (String, Int).self) { group in
                    for input in ["a", "b", "a", "b"] {
                        group.addTask {
                            let body = #"{"workflow":"summarize","input":"\#(input)"}"#
                            return (input, try await trigger(cluster.port, body, key: "race-\(round)").status)
                        }
                    }
                    return try await group.reduce(into: [(String, Int)]()) { $0.append($1) }
                }
                #expect(Set(answers.filter { $0.1 == 202 }.map(\.0)).count == 1, "\(answers)")
                #expect(answers.allSatisfy { $0.1 == 202 || $0.1 == 422 }, "\(answers)")
            }
        }
    }

    @Test func aUsersStartEventIsNotReplayed() async throws {
        try await withCluster { cluster in
            // The second start has a used id, so it becomes a dead letter.
            for input in ["first", "second"] {
                let start = WorkflowStartEvent(
                    workflowId: "taken", workflow: "summarize", input: input, acceptedAt: .now, gateway: "g",
                    caller: Caller(user: "eve").encoded)
                try await cluster.send(cluster.codec.encode(start), to: Topics.workflowStartEvents, key: "taken")
            }
            let place = try #require(try await cluster.deadLetters("conflict", count: 1).first)
            #expect(try await post(cluster.port, [], to: "/v1/dead-letters/\(place)/replay").status == 409)
        }
    }

    /// A command's reply is sent only once, so it must be replayable. A command is not replayable, because its order
    /// matters.
    @Test func reprocessesReplayedDeadLetters() async throws {
        try await withCluster { cluster in
            let reply = GrainCommandRecord(
                requestId: "r", grainType: "workflow", grainKey: "gone", method: "step", payload: Bytes("1".utf8),
                sentBy: "counter/x", sentAt: .now, kind: .reply)
            let command = GrainCommandRecord(
                requestId: "r", grainType: "stranger", grainKey: "x", method: "Add", payload: [], sentBy: "counter/x",
                sentAt: .now)
            let letter = DeadLetter(
                topic: Topics.agentTasks, partition: 0, offset: 0, code: Topics.failedTaskCode, reason: "",
                attempts: 1, node: "agent-1", at: .now)
            try await cluster.send(cluster.codec.encode(reply), to: Topics.commands, key: "gone")
            try await cluster.send(cluster.codec.encode(command), to: Topics.commands, key: "x")
            try await cluster.send(Bytes("no result".utf8), to: Topics.agentResults, key: "w")
            try await cluster.send(cluster.codec.encode(letter), to: Topics.deadLetters, key: "w")

            for code in ["notFound", "notFramed"] {
                let first = try #require(try await cluster.deadLetters(code, count: 1).first)
                let replayed = try await post(cluster.port, [], to: "/v1/dead-letters/\(first)/replay")
                #expect(replayed.status == 202, "\(code): \(replayed.text)")
                _ = try await cluster.deadLetters(code, count: 2)
            }
            for (code, nextStep) in [
                ("unimplemented", "Repeat the operation"), (Topics.failedTaskCode, "reset w --to STEP"),
            ] {
                let place = try #require(try await cluster.deadLetters(code, count: 1).first)
                let refused = try await post(cluster.port, [], to: "/v1/dead-letters/\(place)/replay")
                #expect(refused.status == 409 && refused.text.contains(nextStep), "\(code): \(refused.text)")
            }
        }
    }

    /// An empty list or a 404 would tell an operator that there is no dead letter.
    @Test func deadLettersAreUnavailableWithoutTheRegistry() async throws {
        try await withCluster { cluster in
            let letter = DeadLetter(
                topic: Topics.agentTasks, partition: 0, offset: 0, code: Topics.failedTaskCode, reason: "",
                attempts: 1, node: "agent-1", at: .now)
            let offset = try await cluster.producer.send(
                ProducerRecord(topic: Topics.deadLetters, partition: 0, key: nil, value: cluster.codec.encode(letter)))
            let http = HTTPClient()
            let unreachable = SchemaRegistryClient(.init(url: "http://127.0.0.1:1", maximumAttempts: 1), http: http)
            let endpoint = KafkaEndpoint(
                kafka: cluster.kafka, codec: RecordCodec(registry: unreachable), producer: cluster.producer,
                logger: quiet)
            let listing = await #expect(throws: OrchestraError.self) { try await endpoint.deadLetters() }
            #expect((listing?.cause as? AvroError)?.code == .registryUnavailable)
            let replay = await #expect(throws: OrchestraError.self) {
                try await endpoint.replay(partition: 0, offset: offset)
            }
            #expect((replay?.cause as? AvroError)?.code == .registryUnavailable)
            await http.close()
        }
    }

    /// Otherwise the gateway would write its workflows to the other cluster's topics.
    @Test func rejectsTopicsOfAnotherCluster() async throws {
        try await withCluster { cluster in
            var kafka = cluster.kafka
            kafka.names = ClusterNames(cluster: "staging", prefix: "")
            let gateway = Gateway(
                GatewayConfiguration(port: 0, nodeID: "gateway-9", partitionCount: 4, kafka: kafka),
                producer: cluster.producer, codec: cluster.codec, calls: ScriptedCluster(), workflows: [Summarize.self],
                logger: quiet)
            let refusal = await #expect(throws: OrchestraError.self) { try await gateway.run() }
            #expect(refusal?.message.contains("belong to the cluster \"orchestra\"") == true)
        }
    }

    struct Cluster: Sendable {
        var port: Int
        var kafka: KafkaConfiguration
        var producer: Producer
        var codec: RecordCodec

        /// Publishes the result that a worker would publish.
        func answerAsAgent(_ workflowID: String, output: String) async throws {
            try await codec.register(AgentResult.self, subject: "\(Topics.agentResults)-value")
            let now = Timestamp(millisecondsSinceEpoch: 1_795_355_400_000)
            // A task's id ends with the run's id, which is its start time.
            let start = try #require(try await get(port, "/v1/workflows/\(workflowID)").member("startedAt"))
            let run = String(try #require(Timestamp(rfc3339: start)).millisecondsSinceEpoch, radix: 36)
            let result = AgentResult(
                taskId: "\(workflowID)/0@\(run)", workflowId: workflowID, agent: "summarizer", worker: "test",
                outcome: .succeeded, output: output, startedAt: now, finishedAt: now)
            try await send(codec.encode(result), to: Topics.agentResults, key: workflowID)
        }

        func send(_ value: Bytes, to topic: String, key: String) async throws {
            let key = Bytes(key.utf8)
            _ = try await producer.send(
                ProducerRecord(topic: topic, partition: partition(forKey: key, count: 4), key: key, value: value))
        }

        /// Waits until there are `count` dead letters with an error code.
        ///
        /// - Returns: Their positions, as `partition/offset`.
        func deadLetters(_ code: String, count: Int) async throws -> [String] {
            var places: [String] = []
            try await eventually("\(count) dead letters: \(code)") {
                let letters = try JSONValue(parsing: try await get(port, "/v1/dead-letters").body).arrayValue ?? []
                places = letters.filter { $0["code"]?.stringValue == code }.compactMap { letter in
                    guard let partition = letter["partition"]?.integerValue, let offset = letter["offset"]?.integerValue
                    else { return nil }
                    return "\(partition)/\(offset)"
                }
                return places.count == count
            }
            return places
        }
    }

    private func withCluster(_ body: (Cluster) async throws -> Void) async throws {
        try await withTemporaryDirectory { directory in
            try await LocalServers.run(in: directory.path) { servers in
                let http = HTTPClient()
                let codec = RecordCodec(registry: SchemaRegistryClient(url: servers.registryURL, http: http))
                try await withNodes(kafka: servers.kafka, codec: codec, body: body)
                await http.close()
            }
        }
    }

    private func withNodes(
        kafka: KafkaConfiguration, codec: RecordCodec, body: (Cluster) async throws -> Void
    ) async throws {
        var configuration = SiloConfiguration(nodeID: "silo-1", generation: 1, kafka: kafka)
        configuration.partitionCount = 4
        let network = try PeerNetwork(
            PeerNetworkConfiguration(
                identity: NodeIdentity(nodeID: "silo-1", role: .silo), listen: HostAndPort(host: "127.0.0.1", port: 0)),
            logger: quiet)
        configuration.executor = network.executor
        let silo = try Silo(
            configuration, grains: WorkflowCatalog([Summarize.self, Schedule.self]).hosting([]), codec: codec,
            logger: quiet)
        let server = CallServer(network: network, handler: silo)
        let producer = try Producer(kafka, logger: quiet)
        let siloGroup = ServiceGroup(services: [network, silo, server], logger: quiet)
        let silos = Task { try await siloGroup.run() }
        let calls = CallClient(
            peers: [HostAndPort(host: "127.0.0.1", port: try await server.boundPort())], logger: quiet)
        let gateway = Gateway(
            GatewayConfiguration(port: 0, nodeID: "gateway-1", partitionCount: 4, kafka: kafka), producer: producer,
            codec: codec, calls: calls, workflows: [Summarize.self], logger: quiet)
        let gatewayGroup = ServiceGroup(services: [calls, gateway], logger: quiet)
        let gateways = Task { try await gatewayGroup.run() }
        try await eventually("the gateway is ready") { await silo.isReady && gateway.isReady }
        let result: Result<Void, any Error>
        do {
            result = .success(
                try await body(
                    Cluster(
                        port: try await gateway.boundPort(), kafka: kafka, producer: producer, codec: codec)))
        } catch {
            result = .failure(error)
        }
        await gatewayGroup.triggerGracefulShutdown()
        _ = try await gateways.value
        await siloGroup.triggerGracefulShutdown()
        _ = try await silos.value
        await producer.close(timeout: .seconds(5))
        try result.get()
    }
}
