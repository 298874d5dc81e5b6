import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraSilo
import OrchestraTesting
import Testing

/// Tests several clusters that share one Kafka cluster and one schema registry.
@Suite(.serialized, .timeLimit(.minutes(5))) struct SharedKafkaTests {
    private static let partitionCount: Int32 = 4

    private func start(_ id: String, input: String, on cluster: LocalCluster) async throws {
        try await cluster.codec.register(WorkflowStartEvent.self, subject: "\(Topics.workflowStartEvents)-value")
        let event = WorkflowStartEvent(
            workflowId: id, workflow: "summarize", input: input, acceptedAt: Timestamp(millisecondsSinceEpoch: 0))
        let producer = try Producer(cluster.kafka, logger: cluster.logger)
        let partition = try Partitioner(partitionCount: Self.partitionCount).partition(forKey: id)
        _ = try await producer.send(
            ProducerRecord(
                topic: Topics.workflowStartEvents, partition: partition, key: Bytes(id.utf8),
                value: try cluster.codec.encode(event)))
        await producer.close(timeout: .seconds(5))
    }

    private func output(_ id: String, _ silo: Silo) async throws -> String? {
        try await OrchestraClient(handler: silo).grain(WorkflowGrain.self, key: id)
            .query(GetStatus(untilFinished: true), timeout: .seconds(30)).value.output
    }

    /// Silos, grains and workflows have the same names in both clusters. Each cluster must process only its own work.
    @Test func clustersWithDifferentNamesDoNotDisturbEachOther() async throws {
        try await LocalCluster.run { first in
            let second = first.neighbour(ClusterNames(cluster: "staging"))
            try await first.serve(first.silo(partitionCount: Self.partitionCount)) { firstSilo in
                try await second.serve(second.silo(partitionCount: Self.partitionCount)) { secondSilo in
                    try await withThrowingTaskGroup(of: Void.self) { group in
                        for cluster in [first, second] {
                            group.addTask {
                                try await EchoAgent(cluster: cluster, partitionCount: Self.partitionCount).run()
                            }
                        }
                        for number in 0..<20 {
                            try await start("w-\(number)", input: "first \(number)", on: first)
                            try await start("w-\(number)", input: "second \(number)", on: second)
                        }
                        for number in 0..<20 {
                            #expect(try await output("w-\(number)", firstSilo) == "FIRST \(number)")
                            #expect(try await output("w-\(number)", secondSilo) == "SECOND \(number)")
                        }
                        group.cancelAll()
                    }
                    for cluster in [first, second] {
                        let tasks = try await cluster.count(Topics.agentTasks, partitions: Self.partitionCount)
                        #expect(tasks == 20, "one task per workflow in this cluster")
                    }
                }
            }
        }
    }

    /// The second cluster is configured with the first cluster's topic names.
    @Test func rejectsTopicsOfAnotherCluster() async throws {
        try await LocalCluster.run { first in
            let second = first.neighbour(ClusterNames(cluster: "staging", prefix: ""))
            try await first.serve(first.silo(grains: [Counter.self], partitionCount: Self.partitionCount)) { silo in
                let counter = try OrchestraClient(handler: silo).grain(Counter.self, key: "a")
                _ = try await counter.send(Add(amount: 1))
                let claims = silo.use { $0.partitionReports }.map(\.claim)
                let intruder = try second.silo(generation: 2, partitionCount: Self.partitionCount)
                let refusal = await #expect(throws: OrchestraError.self) { try await intruder.run() }
                #expect(refusal?.code == .badConfiguration)
                #expect(refusal?.message.contains("belong to the cluster \"orchestra\"") == true)
                #expect(refusal?.nextStep?.contains("kafka.prefix") == true)
                await #expect(throws: OrchestraError.self) {
                    try await ClusterMark.check(second.kafka, logger: second.logger)
                }
                #expect(try await counter.send(Add(amount: 1)) == 2)
                #expect(silo.use { $0.partitionReports }.map(\.claim) == claims, "the first silo was not fenced")
            }
            // The topics are also rejected while the first cluster is stopped.
            let intruder = try second.silo(generation: 2, partitionCount: Self.partitionCount)
            await #expect(throws: OrchestraError.self) { try await intruder.run() }
        }
    }
}
