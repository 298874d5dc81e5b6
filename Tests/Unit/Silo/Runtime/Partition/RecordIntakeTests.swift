import OrchestraAvro
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests records that cannot be processed directly. Each one is dead-lettered, moved or delayed, and the partition
/// continues.
@Suite(.timeLimit(.minutes(5))) struct RecordIntakeTests {
    private func expectDeadLetter(
        _ code: String, key: Bytes?, value: Bytes?, sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        let bench = try PartitionBench()
        bench.log.append(ProducerRecord(topic: "orders", partition: 0, key: key, value: value))
        try bench.order("add 1", key: "after")
        try await bench.serve { bench in
            try await bench.idle()
            #expect(try await bench.total("after") == 1, sourceLocation: sourceLocation)
        }
        let letters = try bench.deadLetters
        #expect(letters.map(\.code) == [code], sourceLocation: sourceLocation)
        #expect(letters.first?.offset == 0, sourceLocation: sourceLocation)
    }

    /// Kafka eventually deletes the control markers after the last record. That must not look like a gap in the input.
    @Test func stoppingSiloCommitsOffsetsPastControlMarkers() async throws {
        let bench = try PartitionBench()
        try bench.order("add 1", key: "a")
        bench.log.appendHidden("orders", 0)
        try await bench.serveUntilIdle()
        let last = try #require(bench.log.records(Topics.state).last { $0.key == ChangelogKey.progress.bytes })
        #expect(try bench.codec.read(PartitionProgress.self, last).nextOffsets["orders"] == 2)
    }

    @Test func nullKey() async throws { try await expectDeadLetter("nullKey", key: nil, value: [0]) }
    @Test func emptyKey() async throws { try await expectDeadLetter("emptyKey", key: [], value: [0]) }
    @Test func keyIsNotUTF8() async throws {
        try await expectDeadLetter("invalidKey", key: [0xff, 0xfe], value: [0])
    }
    @Test func keyWithNul() async throws { try await expectDeadLetter("invalidKey", key: [97, 0], value: [0]) }
    @Test func keyTooLong() async throws {
        try await expectDeadLetter("invalidKey", key: Bytes(repeating: 97, count: 513), value: [0])
    }
    @Test func nullValue() async throws { try await expectDeadLetter("nullValue", key: [97], value: nil) }
    @Test func notFramed() async throws { try await expectDeadLetter("notFramed", key: [97], value: [1, 2, 3]) }
    @Test func unknownSchema() async throws {
        try await expectDeadLetter("unknownSchemaID", key: [97], value: [0, 0, 0, 0, 250, 1])
    }
    @Test func truncatedValue() async throws {
        let whole = try MemoryCodec().encode(order("add 1", key: "a"))
        try await expectDeadLetter("endOfData", key: [97], value: Bytes(whole.prefix(whole.count / 2)))
    }

    @Test func aRecordInTheWrongPartitionMovesInTheSameTransaction() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let benches = try (0..<4).map {
            try PartitionBench(log: log, codec: codec, partitionCount: 4, partition: Int32($0))
        }
        let home = benches[0].partitioner.partition(forKey: "a")
        let wrong = (home + 1) % 4
        try benches[0].send(order("add 3", key: "a"), key: "a", partition: wrong)
        try await benches[Int(wrong)].serveUntilIdle()
        let moved = try #require(log.commits.first { $0.records.contains { $0.topic == "orders" } })
        #expect(moved.records.first { $0.topic == "orders" }?.partition == home)
        #expect(moved.offsets[TopicPartition(topic: "orders", partition: wrong)] == 1)
        try await benches[Int(home)].serve { bench in
            try await bench.idle()
            #expect(try await bench.total("a") == 3)
        }
        #expect(try benches[0].deadLetters.isEmpty)
    }

    @Test func recordsWaitForTheRegistryAndAreNeverDeadLetters() async throws {
        let codec = MemoryCodec(needsFetching: true)
        let bench = try PartitionBench(codec: codec)
        try await bench.serve { bench in
            try await bench.idle()
            let fetches = codec.fetches
            codec.isReachable = false
            try bench.order("add 1", key: "a")
            try await eventually("a schema fetch was attempted") { codec.fetches > fetches }
            // Commands do not need the registry, and do not wait for the blocked records.
            #expect(try await bench.grain("b").send(Add(amount: 2)) == 2)
            #expect(try bench.deadLettersIfDecodable() == 0)
            codec.isReachable = true
            bench.clock.advance(.seconds(2))
            try await eventually("the record is processed") { (try? await bench.total("a")) == 1 }
        }
        #expect(try bench.deadLettersIfDecodable() == 0)
    }
}

extension PartitionBench {
    func deadLettersIfDecodable() throws -> Int { log.records(Topics.deadLetters).count }
}
