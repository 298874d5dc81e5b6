import Foundation
import GRDB
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraSilo
import OrchestraTestSupport
import OrchestraTesting
import Testing

/// Replays recorded data, so that a change to a stored format cannot go unnoticed.
///
/// `Tests/Unit/Silo/Runtime/WrittenData/<version>.tar.gz` is a packed data folder of the local broker. To record another one,
/// run `WRITE_DATA=<folder> scripts/swift test --filter WrittenDataTests.write` and pack the folder's contents.
@Suite(.serialized, .timeLimit(.minutes(5))) struct WrittenDataTests {
    /// The time at which the data was written, according to the silo's clock.
    private static let writtenAt = Timestamp(millisecondsSinceEpoch: 1_797_500_000_000)
    private static let partitionCount: Int32 = 4

    private func silo(
        _ cluster: LocalCluster, generation: Int64, after duration: Duration, grains: [any Grain.Type] = [Counter.self]
    ) throws -> Silo {
        let start = ContinuousClock.now
        return try cluster.silo(generation: generation, grains: grains, partitionCount: Self.partitionCount) {
            $0.clocks.wall = { Self.writtenAt.advanced(by: duration + (ContinuousClock.now - start)) }
        }
    }

    private func accept(_ names: [String], _ cluster: LocalCluster) async throws {
        try await cluster.codec.register(WorkflowStartEvent.self, subject: "\(Topics.workflowStartEvents)-value")
        let producer = try Producer(cluster.kafka, logger: cluster.logger)
        let partitioner = try Partitioner(partitionCount: Self.partitionCount)
        let records = try names.map { name in
            let event = WorkflowStartEvent(
                workflowId: name, workflow: "summarize", input: "text of \(name)", acceptedAt: Self.writtenAt)
            return ProducerRecord(
                topic: Topics.workflowStartEvents, partition: partitioner.partition(forKey: name),
                key: Bytes(name.utf8), value: try cluster.codec.encode(event))
        }
        for result in await producer.send(records) { _ = try result.get() }
        await producer.close(timeout: .seconds(5))
    }

    private func finished(_ name: String, _ client: OrchestraClient) async throws -> WorkflowSnapshot {
        try await client.grain(WorkflowGrain.self, key: name)
            .query(GetStatus(untilFinished: true), timeout: .seconds(30)).value
    }

    @Test(.enabled(if: ProcessInfo.processInfo.environment["WRITE_DATA"] != nil)) func write() async throws {
        let folder = try #require(ProcessInfo.processInfo.environment["WRITE_DATA"])
        try await LocalCluster.run(directory: folder) { cluster in
            try await cluster.serve(silo(cluster, generation: 1, after: .zero)) { silo in
                let client = OrchestraClient(handler: silo)
                let ada = try client.grain(Counter.self, key: "ada")
                for number in 1...45 { _ = try await ada.send(Add(amount: number), requestID: "deposit-\(number)") }
                let done = try client.grain(Counter.self, key: "done")
                _ = try await done.send(Add(amount: 5), requestID: "first")
                _ = try await done.send(Finish(), requestID: "last")
                try await accept(["finished"], cluster)
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await EchoAgent(cluster: cluster, partitionCount: Self.partitionCount).run() }
                    _ = try await finished("finished", client)
                    group.cancelAll()
                }
                try await accept(["under-way-1", "under-way-2", "under-way-3"], cluster)
                let producer = try Producer(cluster.kafka, logger: cluster.logger)
                let partitioner = try Partitioner(partitionCount: Self.partitionCount)
                try await cluster.codec.register(AgentTask.self, subject: "orders-value")
                // Create a reminder that fires in an hour, and a state large enough to be compressed.
                for (key, text) in [("alarm", "ring 3600000"), ("large", "grow 20000")] {
                    let record = ProducerRecord(
                        topic: "orders", partition: partitioner.partition(forKey: key), key: Bytes(key.utf8),
                        value: try cluster.codec.encode(order(text, key: key)))
                    for result in await producer.send([record]) { _ = try result.get() }
                }
                await producer.close(timeout: .seconds(5))
                for key in ["alarm", "large"] {
                    let grain = try client.grain(Counter.self, key: key)
                    _ = try await grain.query(Total(), timeout: .seconds(30), newerThan: 0)
                }
                for name in ["under-way-1", "under-way-2", "under-way-3"] {
                    let status = try await client.grain(WorkflowGrain.self, key: name).query(GetStatus())
                    #expect(status.value.status == .running)
                }
            }
        }
    }

    /// Unpacks a version's data folder and passes its path to `body`.
    private func withData(of version: String, _ body: (String) async throws -> Void) async throws {
        let packed = projectRoot.appending(path: "Tests/Unit/Silo/Runtime/WrittenData/\(version).tar.gz")
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.url
        let tar = Process()
        tar.executableURL = URL(filePath: "/usr/bin/env")
        tar.arguments = ["tar", "-xzf", packed.path, "-C", folder.path]
        try tar.run()
        tar.waitUntilExit()
        try #require(tar.terminationStatus == 0)
        // Disable retention. The broker uses the real clock, and would delete the pending tasks a week after they were
        // written.
        let database = try DatabaseQueue(path: folder.appending(path: "broker.sqlite").path)
        try await database.write {
            try $0.execute(sql: "UPDATE topic_config SET value = '-1' WHERE name = 'retention.ms'")
        }
        try database.close()
        try await body(folder.path)
    }

    @Test(arguments: ["0.1.0-60277c2", "format-1"]) func rejectsDataOfDevelopmentVersion(version: String) async throws {
        try await withData(of: version) { folder in
            try await LocalCluster.run(directory: folder) { cluster in
                let silo = try silo(cluster, generation: 2, after: .seconds(60))
                let refusal = await #expect(throws: OrchestraError.self) { try await silo.run() }
                #expect(refusal?.code == .badConfiguration)
                #expect(refusal?.message.contains("data format of a development version") == true)
            }
        }
    }

    @Test(arguments: ["format-3"]) func recordedWorkContinues(version: String) async throws {
        try await withData(of: version) { folder in
            try await LocalCluster.run(directory: folder) { cluster in
                try await cluster.serve(silo(cluster, generation: 2, after: .seconds(60))) { silo in
                    let client = OrchestraClient(handler: silo)
                    let ada = try client.grain(Counter.self, key: "ada")
                    #expect(try await ada.query(Total()).value == 1_035)
                    for number in [1, 32, 33, 45] {
                        let reply = try await ada.send(Add(amount: number), requestID: "deposit-\(number)")
                        #expect(reply == number * (number + 1) / 2, "the first reply to deposit \(number)")
                    }
                    #expect(try await ada.query(Total()).value == 1_035, "no deposit is applied twice")
                    let done = try client.grain(Counter.self, key: "done")
                    #expect(try await done.send(Add(amount: 5), requestID: "first") == 5)
                    #expect(try await ada.send(Add(amount: 1), requestID: "new") == 1_036)
                    #expect(try await ada.send(Add(amount: 1), requestID: "new") == 1_036)
                    let large = try client.grain(Counter.self, key: "large")
                    #expect(try await large.query(Total()).value == 0)
                    #expect(try await finished("finished", client).output == "TEXT OF FINISHED")
                    try await withThrowingTaskGroup(of: Void.self) { group in
                        group.addTask {
                            try await EchoAgent(cluster: cluster, partitionCount: Self.partitionCount).run()
                        }
                        for number in 1...3 {
                            let snapshot = try await finished("under-way-\(number)", client)
                            #expect(snapshot.output == "TEXT OF UNDER-WAY-\(number)")
                        }
                        group.cancelAll()
                    }
                }
                // Two hours later, the reminder has fired.
                try await cluster.serve(silo(cluster, generation: 3, after: .seconds(7_200))) { silo in
                    let alarm = try OrchestraClient(handler: silo).grain(Counter.self, key: "alarm")
                    try await eventually("the reminder fires") { try await alarm.query(Total()).value == 1_000 }
                }
            }
        }
    }
}
