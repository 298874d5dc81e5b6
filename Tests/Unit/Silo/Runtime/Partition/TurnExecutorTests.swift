import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests turns that suspend and turns that time out.
@Suite(.timeLimit(.minutes(5))) struct TurnExecutorTests {
    @Test func grainsRunConcurrentlyAndEachInOrder() async throws {
        let bench = try PartitionBench(grains: [Sleeper.self])
        for key in ["s1", "s2", "s3"] {
            try bench.order("sleep", key: key)
            try bench.order("walk", key: key)
        }
        try await bench.serve { bench in
            try await eventually("all three turns are suspended") {
                ["s1", "s2", "s3"].allSatisfy { Sleeper.probe.count(of: "begun \($0)") == 1 }
            }
            for key in ["s3", "s1", "s2"] { Sleeper.wake(key) }
            try await bench.idle()
            for key in ["s1", "s2", "s3"] {
                let naps = try await OrchestraClient(handler: bench).grain(Sleeper.self, key: key).query(Total()).value
                #expect(naps == 2)
            }
        }
    }

    @Test func aTurnThatTakesTooLongIsAbandonedNotAwaited() async throws {
        let bench = try PartitionBench(grains: [Sleeper.self])
        try bench.order("sleep", key: "stuck")
        try bench.order("walk", key: "stuck")
        try bench.order("walk", key: "free")
        try await bench.serve { bench in
            try await eventually("the turn is suspended") { Sleeper.probe.count(of: "begun stuck") == 1 }
            bench.pass(.seconds(3))
            try await bench.idle()
            let client = OrchestraClient(handler: bench)
            #expect(try await client.grain(Sleeper.self, key: "free").query(Total()).value == 1)
            #expect(try await client.grain(Sleeper.self, key: "stuck").query(Total()).value == 1, "the next turn ran")
            #expect(await bench.runtime.abandonedTurnCount == 1)
            // The late result of the abandoned turn is ignored.
            Sleeper.wake("stuck")
            try await eventually("the abandoned task has finished") { await bench.runtime.abandonedTurnCount == 0 }
            try bench.order("walk", key: "stuck")
            try await bench.idle()
            #expect(try await client.grain(Sleeper.self, key: "stuck").query(Total()).value == 2)
        }
        let letter = try #require(try bench.deadLetters.first)
        #expect(letter.code == "turnTimedOut")
        #expect(letter.reason.contains("took more than"))
    }

    @Test func processPauseDoesNotCountTowardTurnTimeout() async throws {
        let bench = try PartitionBench(grains: [Sleeper.self])
        try bench.order("sleep", key: "paused")
        try await bench.serve { bench in
            try await eventually("the turn is suspended") { Sleeper.probe.count(of: "begun paused") == 1 }
            for _ in 0..<3 {
                bench.pass(.seconds(0.5))
                bench.clock.advance(.seconds(60))
            }
            Sleeper.wake("paused")
            try await bench.idle()
            #expect(
                try await OrchestraClient(handler: bench).grain(Sleeper.self, key: "paused").query(Total()).value == 1)
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    /// The turns of such a grain time out only if the silo is overloaded.
    @Test func turnsThatBoundTheirWorkAreRetriedWithLessConcurrency() async throws {
        var options = GrainOptions()
        options.boundsItsWork = true
        let catalog = try GrainCatalog(
            [HostedGrain(Sleeper.self, options: options)], codec: MemoryCodec(), limits: GrainLimits())
        let keys = (0..<4).map { "overloaded-\($0)" }
        let jobs = try keys.map { key in
            let grain = try GrainID(type: Sleeper.type, key: key)
            let record = ConsumedRecord(
                topicPartition: TopicPartition(topic: "orders", partition: 0), offset: 0, timestamp: .now, key: [],
                value: [])
            let input = TurnInput(
                source: .record(record), grain: grain, handler: .event(topic: "orders"),
                payload: .event(order("sleep", key: key)))
            return GrainJob(
                grain: grain, kind: try #require(catalog.kinds[Sleeper.type]), committed: nil, live: nil,
                inputs: [input], now: .now, sequence: 1)
        }
        let retryCount = Locked(0)
        var clocks = Clocks.system
        clocks.sleep = { _ in
            retryCount.use { $0 += 1 }
            // Each retry begins with a backoff, which here lasts until the executor is cancelled.
            try await Task.sleep(for: .seconds(3_600))
        }
        let executor = TurnExecutor(for: .none, turnTime: .zero, concurrency: keys.count, clocks: clocks)
        executor.start(jobs) { _ in }
        try await eventually("all turns are suspended") {
            Sleeper.gate.withLock { gate in keys.allSatisfy { gate[$0] != nil } }
        }
        #expect(executor.abandonOverdueTurns(at: .now).count == keys.count)
        for key in keys { Sleeper.wake(key) }
        try await eventually("a retry has begun") { executor.abandonedCount == 0 && retryCount.value > 0 }
        #expect(retryCount.value == 1)
        executor.cancel()
    }

    @Test func runsMoreGrainsThanConcurrencyLimit() async throws {
        let bench = try PartitionBench(grains: [Sleeper.self]) { $0.maximumConcurrentTurns = 2 }
        for number in 0..<100 { try bench.order("walk", key: "many-\(number)") }
        try await bench.serve { bench in
            try await bench.idle()
            for number in 0..<100 {
                let grain = try OrchestraClient(handler: bench).grain(Sleeper.self, key: "many-\(number)")
                #expect(try await grain.query(Total()).value == 1)
            }
        }
    }
}
