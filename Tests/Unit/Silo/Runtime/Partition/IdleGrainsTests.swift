import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests that idle grains are evicted from memory.
@Suite(.timeLimit(.minutes(5))) struct IdleGrainsTests {
    private func liveCount(_ bench: PartitionBench) -> Int { bench.runtime.withPartition { $0.state.liveCount } }

    private func desk(_ bench: PartitionBench, _ key: String) throws -> GrainReference<Desk> {
        try OrchestraClient(handler: bench).grain(Desk.self, key: key)
    }

    @Test func evictsOnlyIdleGrains() async throws {
        let bench = try PartitionBench(grains: [Counter.self, Desk.self])
        try await bench.serve { bench in
            try await bench.idle()
            for key in ["idle", "busy"] {
                _ = try await bench.grain(key).send(Add(amount: 1))
                _ = try await desk(bench, key).send(Run(.add(1)))
            }
            #expect(liveCount(bench) == 2 && bench.runtime.inMemoryGrains.count == 2)
            try await eventually("the idle grains are evicted") {
                bench.clock.advance(.seconds(5 * 60))
                let durable = try await bench.total("busy")
                let inMemory = try await desk(bench, "busy").query(Total()).value
                #expect((durable, inMemory) == (1, 1))
                return liveCount(bench) == 1 && bench.runtime.inMemoryGrains.count == 1
            }
            #expect(try await bench.total("idle") == 1, "a durable grain is decoded again")
            #expect(try await desk(bench, "idle").query(Total()).value == 0, "an in-memory grain loses its state")
        }
    }

    @Test func grainsStayForAtLeastHalfTheIdleTime() async throws {
        let bench = try PartitionBench(grains: [Counter.self, Desk.self]) { $0.idleTime = .seconds(60) }
        try await bench.serve { bench in
            try await bench.idle()
            // Advance to just before the next eviction pass.
            bench.clock.advance(.seconds(29))
            _ = try await bench.grain("young").send(Add(amount: 1))
            _ = try await desk(bench, "young").send(Run(.add(1)))
            for _ in 0..<2 {
                bench.clock.advance(.seconds(14))
                // Allow a few ticks. They must not evict anything.
                try await Task.sleep(for: .milliseconds(50))
                #expect(liveCount(bench) == 1 && bench.runtime.inMemoryGrains.count == 1)
            }
            bench.clock.advance(.seconds(60))
            try await eventually("both grains are evicted") {
                bench.clock.advance(.seconds(30))
                return liveCount(bench) == 0 && bench.runtime.inMemoryGrains.count == 0
            }
        }
    }

    @Test func grainWithRunningTurnIsNotEvicted() async throws {
        let bench = try PartitionBench(grains: [Desk.self]) { $0.idleTime = .seconds(10) }
        try await bench.serve { bench in
            try await bench.idle()
            let gate = OneShot<Void>()
            Desk.stop.use { $0["long"] = { await gate.value() } }
            let grain = try desk(bench, "long")
            _ = try await grain.send(Run(.add(1)))
            let sum = Locked<Result<Int, any Error>?>(nil)
            // Use an unstructured task, so that a lost turn fails the test instead of hanging it.
            let call = Task {
                let result: Result<Int, any Error>
                do {
                    result = .success(try await grain.send(Run(.stop), timeout: .seconds(1_000)))
                } catch {
                    result = .failure(error)
                }
                sum.use { $0 = result }
            }
            defer { call.cancel() }
            try await eventually("the turn has started") { Desk.probe.count(of: "run long old") == 1 }
            for _ in 0..<3 {
                bench.clock.advance(.seconds(11))
                // Allow a few ticks. They must not evict the grain.
                try await Task.sleep(for: .milliseconds(20))
            }
            gate.resolve(())
            try await eventually("the caller has a reply") { sum.value != nil }
            #expect(try sum.value?.get() == 1)
        }
    }
}
