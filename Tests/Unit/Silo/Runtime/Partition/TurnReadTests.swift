import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests turns that query other grains.
@Suite(.timeLimit(.minutes(5))) struct TurnReadTests {
    private let grains: [any Grain.Type] = [Counter.self, Reader.self]

    private func seen(_ bench: PartitionBench, _ key: String) async throws -> [Int] {
        try await OrchestraClient(handler: bench).grain(Reader.self, key: key).query(Reader.Seen()).value
    }

    @Test func aTurnSeesWhatAnotherGrainHasCommitted() async throws {
        let bench = try PartitionBench(grains: grains)
        try await bench.serve { bench in
            _ = try await bench.grain("sum").send(Add(amount: 5))
            try bench.order("read sum", key: "r")
            try await eventually("the reader has seen the total") { try await seen(bench, "r") == [5] }
            let reader = try OrchestraClient(handler: bench).grain(Reader.self, key: "r")
            #expect(try await reader.send(Reader.Look(key: "sum")) == 5)
            // A grain that queries itself sees its state from before the turn.
            try bench.order("seen r", key: "r")
            try await eventually("the reader has seen its own state") { try await seen(bench, "r") == [5, 5, 2] }
        }
    }

    /// Creates two partitions with separate runtimes that share one log.
    private func pair(_ calls: TestCalls) throws -> (PartitionBench, PartitionBench, keys: [String]) {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let benches = try (0..<2).map { partition in
            try PartitionBench(
                log: log, codec: codec, grains: grains, partitionCount: 2, partition: Int32(partition),
                nodeID: "silo-\(partition)", calls: calls)
        }
        let partitioner = try Partitioner(partitionCount: 2)
        let keys = try (0..<2).map { partition in
            try #require((0..<100).map { "pair-\($0)" }.first { partitioner.partition(forKey: $0) == partition })
        }
        return (benches[0], benches[1], keys)
    }

    /// Kafka can deliver the record that triggers this turn before the other silo learns that its commit succeeded.
    @Test func queryWaitsForInFlightCommit() async throws {
        let (first, second, keys) = try pair(TestCalls())
        try await first.serve { first in
            try await second.serve { second in
                // Otherwise the blocked commit could be the first partition's claim.
                try await first.idle()
                _ = try await second.grain(keys[1]).send(Add(amount: 1))
                first.log.blockCommits(true)
                async let reply = second.grain(keys[1]).send(Add(amount: 1))
                try await eventually("the second command's turn has run") { first.log.blockedCommits == 1 }
                try first.order("read \(keys[1])", key: keys[0])
                try await eventually("the reading turn waits") { second.waitingQueries == 1 }
                first.log.blockCommits(false)
                #expect(try await reply == 2)
                try await eventually("the reader has seen the new total") { try await seen(first, keys[0]) == [2] }
            }
        }
    }

    @Test func turnsThatReadEachOtherDoNotBlockEachOther() async throws {
        let (first, second, keys) = try pair(TestCalls())
        try await first.serve { first in
            try await second.serve { second in
                for key in keys { try first.order("begin", key: key) }
                try await first.idle()
                try await second.idle()
                for _ in 0..<50 {
                    try first.order("seen \(keys[1])", key: keys[0])
                    try first.order("seen \(keys[0])", key: keys[1])
                }
                try await eventually("all queries have finished") {
                    let counts = (try await seen(first, keys[0]).count, try await seen(second, keys[1]).count)
                    return counts == (51, 51)
                }
            }
        }
        #expect(try first.deadLetters.isEmpty)
    }

    @Test func queryOfNewGrainSeesInitialState() async throws {
        let bench = try PartitionBench(grains: grains)
        try bench.order("read missing", key: "curious")
        try await bench.serve { bench in
            try await bench.idle()
            #expect(try await seen(bench, "curious") == [0])
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test func turnDoesNotWaitForQueryThatIsNotReady() async throws {
        let bench = try PartitionBench(grains: grains)
        try bench.order("begin", key: "patient")
        try await bench.serve { bench in
            try await bench.idle()
            try bench.order("never", key: "patient")
            try bench.order("fail unavailable", key: "patient")
            try await eventually("both turns have failed") { try bench.deadLetters.count == 2 }
        }
        #expect(try bench.deadLetters.map(\.code) == ["notFound", "handlerFailed"], "a handler error is not an outage")
    }

    /// Advances the clock only during a backoff, because a running turn would time out after two seconds.
    private func advanceWhileObstructed(_ bench: PartitionBench) {
        if bench.runtime.withPartition({ $0.obstructedUntil != nil }) { bench.clock.advance(.seconds(1)) }
    }

    @Test(arguments: [
        OrchestraError.Code.unavailable, .notOwner, .overloaded, .deadlineExceeded,
    ])
    func eventIsRetriedUntilOwnerIsAvailable(code: OrchestraError.Code) async throws {
        let calls = TestCalls()
        let bench = try PartitionBench(grains: grains, calls: calls)
        let isAway = Locked(true)
        calls.before { request throws(OrchestraError) in
            #expect(request.kind == .read && request.timeLeft > .seconds(1) && request.timeLeft <= .seconds(1.9))
            if isAway.value { throw OrchestraError(code, "no response") }
        }
        let key = "waits-\(code)"
        try await bench.serve { bench in
            _ = try await bench.grain("sum").send(Add(amount: 7))
            try bench.order("read sum", key: key)
            // The turn is attempted more often than the limit for a failing handler.
            try await eventually("the turn is retried repeatedly") {
                advanceWhileObstructed(bench)
                return Reader.probe.count(of: "read \(key)") > 4
            }
            #expect(try bench.deadLetters.isEmpty)
            #expect(try await bench.grain("meanwhile").send(Add(amount: 1)) == 1, "commands still work")
            let look = await SiloTests.code {
                let reader = try OrchestraClient(handler: bench).grain(Reader.self, key: "asked")
                _ = try await reader.send(Reader.Look(key: "sum"), timeout: .seconds(1_000))
            }
            #expect(look == code, "a caller gets the error immediately")
            isAway.use { $0 = false }
            try await eventually("the event is applied") {
                advanceWhileObstructed(bench)
                let values = try await seen(bench, key)
                return values == [7]
            }
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test func aTurnThatLeavesNoTimeForItsReadFails() async throws {
        let calls = TestCalls()
        let bench = try PartitionBench(grains: grains, calls: calls)
        calls.before { request throws(OrchestraError) in
            if request.timeLeft < .seconds(1) { throw OrchestraError(.deadlineExceeded, "too late") }
        }
        let isFirst = Locked(true)
        Reader.stop.use { stops in
            stops["late"] = {
                if isFirst.use({ first in
                    defer { first = false }
                    return first
                }) {
                    bench.clock.advance(.seconds(1.2))
                }
            }
        }
        try await bench.serve { bench in
            _ = try await bench.grain("sum").send(Add(amount: 7))
            try bench.order("stop sum", key: "late")
            try await eventually("a dead letter is written") { try !bench.deadLetters.isEmpty }
        }
        #expect(try bench.deadLetters.map(\.code) == ["deadlineExceeded"])
    }

    @Test func queryTimesOutBeforeTurnIsAbandoned() async throws {
        let calls = TestCalls()
        let bench = try PartitionBench(grains: grains, calls: calls)
        try await bench.serve { bench in
            _ = try await bench.grain("sum").send(Add(amount: 7))
            bench.runtime.withPartition { $0.isServing = false }
            try bench.order("read-or-zero sum", key: "r")
            try await eventually("the read waits for the partition to be served") { bench.waitingQueries == 1 }
            bench.clock.advance(.seconds(1.91))
            try await eventually("the query has timed out") { bench.waitingQueries == 0 }
            bench.runtime.withPartition { $0.isServing = true }
            try await eventually("the turn is committed") { try await seen(bench, "r") == [0] }
        }
        #expect(try bench.deadLetters.isEmpty)
    }
}
