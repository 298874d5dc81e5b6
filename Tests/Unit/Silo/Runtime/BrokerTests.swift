import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraSilo
import OrchestraTesting
import Testing

/// Tests a silo against a real broker and schema registry.
@Suite(.serialized, .timeLimit(.minutes(5))) struct BrokerTests {
    private func start(_ count: Int, from first: Int = 0, _ cluster: LocalCluster, partitions: Int32) async throws {
        let producer = try Producer(cluster.kafka, logger: cluster.logger)
        try await cluster.codec.register(WorkflowStartEvent.self, subject: "\(Topics.workflowStartEvents)-value")
        let partitioner = try Partitioner(partitionCount: partitions)
        let records = try (first..<first + count).map { number in
            let id = "workflow-\(number)"
            let event = WorkflowStartEvent(
                workflowId: id, workflow: "summarize", input: "text \(number)",
                acceptedAt: Timestamp(millisecondsSinceEpoch: 0))
            return ProducerRecord(
                topic: Topics.workflowStartEvents, partition: partitioner.partition(forKey: id), key: Bytes(id.utf8),
                value: try cluster.codec.encode(event))
        }
        for result in await producer.send(records) { _ = try result.get() }
        await producer.close(timeout: .seconds(5))
    }

    private func snapshot(
        _ silo: Silo, _ number: Int, newerThan: UInt64? = nil
    ) async throws -> (value: WorkflowSnapshot, version: UInt64) {
        try await OrchestraClient(handler: silo).grain(WorkflowGrain.self, key: "workflow-\(number)")
            .query(GetStatus(), timeout: .seconds(30), newerThan: newerThan)
    }

    private func expectCompleted(_ silo: Silo, _ numbers: Range<Int>) async throws {
        for number in numbers {
            var status = try await snapshot(silo, number)
            while !status.value.isFinished { status = try await snapshot(silo, number, newerThan: status.version) }
            #expect(status.value.status == .completed)
            #expect(status.value.output == "TEXT \(number)")
        }
    }

    @Test func workflowsCompleteAndSurviveRestart() async throws {
        try await LocalCluster.run { cluster in
            try await cluster.serve(cluster.silo()) { silo in
                #expect(await silo.isReady)
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await EchoAgent(cluster: cluster, partitionCount: 4).run() }
                    try await start(100, cluster, partitions: 4)
                    try await expectCompleted(silo, 0..<100)
                    group.cancelAll()
                }
                // No worker is running, so these workflows stay open.
                try await start(20, from: 100, cluster, partitions: 4)
                #expect(try await snapshot(silo, 119).value.status == .running)
            }
            try await cluster.serve(cluster.silo(generation: 2)) { silo in
                try await expectCompleted(silo, 0..<100)
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await EchoAgent(cluster: cluster, partitionCount: 4).run() }
                    try await expectCompleted(silo, 100..<120)
                    group.cancelAll()
                }
            }
        }
    }

    @Test func commandsAreDeduplicatedByRequestID() async throws {
        try await LocalCluster.run { cluster in
            try await cluster.serve(cluster.silo(grains: [Counter.self])) { silo in
                let client = OrchestraClient(handler: silo)
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for number in 0..<50 {
                        group.addTask {
                            let counter = try client.grain(Counter.self, key: "counter-\(number % 10)")
                            _ = try await counter.send(Add(amount: 1), requestID: "r-\(number)")
                            _ = try await counter.send(Add(amount: 1), requestID: "r-\(number)")
                        }
                    }
                    try await group.waitForAll()
                }
                for number in 0..<10 {
                    let total = try await client.grain(Counter.self, key: "counter-\(number)").query(Total()).value
                    #expect(total == 5)
                }
            }
        }
    }

    @Test func wrongPartitionCountFailsStartup() async throws {
        try await LocalCluster.run { cluster in
            try await cluster.serve(cluster.silo(partitionCount: 4)) { _ in }
            let other = try cluster.silo(partitionCount: 8)
            do {
                try await other.run()
                Issue.record("the silo started with the wrong partition count")
            } catch let error as OrchestraError {
                #expect(error.code == .badConfiguration)
                #expect(error.message.contains("has 4 partitions, but the cluster expects 8"))
            }
        }
    }

    @Test func runsManyWorkflowsConcurrently() async throws {
        try await LocalCluster.run { cluster in
            try await cluster.serve(cluster.silo(partitionCount: 16)) { silo in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await EchoAgent(cluster: cluster, partitionCount: 16).run() }
                    let begin = ContinuousClock.now
                    try await start(2_000, cluster, partitions: 16)
                    try await expectCompleted(silo, 0..<2_000)
                    let duration = ContinuousClock.now - begin
                    #expect(duration < .seconds(60), "2,000 workflows took \(duration)")
                    #expect(
                        try await cluster.count(Topics.agentTasks, partitions: 16) == 2_000, "one task per workflow")
                    group.cancelAll()
                }
            }
        }
    }
}
