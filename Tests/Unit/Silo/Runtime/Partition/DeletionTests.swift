import OrchestraKafka
import OrchestraRecords
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests the deletion of grain state.
@Suite(.timeLimit(.minutes(5))) struct DeletionTests {
    private let grain: GrainID

    init() throws {
        grain = try GrainID(type: "counter", key: "a")
    }

    @Test func deletedGrainStillDeduplicatesRequests() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let lifeOne = try PartitionBench(log: log, codec: codec)
        try await lifeOne.serve { bench in
            let reference = try bench.grain("a")
            #expect(try await reference.send(Add(amount: 9), requestID: "add") == 9)
            _ = try await reference.send(Finish(), requestID: "finish")
            let last = try #require(log.records(Topics.state).last { $0.key == Bytes("counter/a".utf8) })
            #expect(last.value == nil, "the last record is a tombstone")
            #expect(bench.committed(grain) == nil)
            let nothing = try await reference.query(Total())
            #expect(nothing.value == 0 && nothing.version == 0, "the query sees the initial state")
        }
        let lifeTwo = try PartitionBench(log: log, codec: codec)
        try await lifeTwo.serve { bench in
            #expect(try await bench.grain("a").send(Add(amount: 9), requestID: "add") == 9, "the recorded reply")
            _ = try await bench.grain("a").send(Finish(), requestID: "finish")
            #expect(try await bench.total("a") == 0)
        }
    }

    @Test func recreatedGrainHasHigherVersion() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            let grain = try bench.grain("a")
            _ = try await grain.send(Add(amount: 1))
            let first = try await grain.query(Total()).version
            _ = try await grain.send(Finish())
            _ = try await grain.send(Add(amount: 2))
            let again = try await grain.query(Total())
            #expect(again.value == 2, "the grain starts from its initial state")
            #expect(again.version > first + 1)
            // When the records of the deleted grain expire, the recreated grain is unaffected.
            bench.clock.advance(.seconds(90_000))
            try bench.order("add 1", key: "a")
            try await bench.idle()
            #expect(try await grain.query(Total()).value == 3)
        }
    }

    @Test func deletesAndRecreatesGrainInOneBatch() async throws {
        let bench = try PartitionBench()
        for text in ["add 5", "complete", "add 2", "complete", "add 3"] { try bench.order(text, key: "a") }
        try await bench.serve { bench in
            try await bench.idle()
            #expect(try await bench.total("a") == 3)
        }
    }

    @Test func deletionCancelsReminders() async throws {
        let bench = try PartitionBench()
        try bench.order("ring 1000", key: "mortal")
        try bench.order("complete", key: "mortal")
        try await bench.serve { bench in
            try await bench.idle()
            bench.clock.advance(.seconds(5))
            try bench.order("add 1", key: "other")
            try await bench.idle()
        }
        #expect(Counter.probe.count(of: "ring mortal") == 0)
    }

    @Test func strayInputsLeaveNoState() async throws {
        let bench = try PartitionBench()
        try bench.order("nothing at all", key: "a")
        try await bench.serve { bench in
            try await bench.idle()
            #expect(bench.committed(grain) == nil)
        }
        #expect(!bench.log.records(Topics.state).contains { $0.key == Bytes("counter/a".utf8) })
    }
}
