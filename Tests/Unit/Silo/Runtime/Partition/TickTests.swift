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

/// Tests tick scheduling. A partition reports when it needs its next tick, and code that adds a deadline requests a
/// tick.
@Suite(.timeLimit(.minutes(5))) struct TickTests {
    @Test func idlePartitionNeedsNoFrequentTicks() async throws {
        let bench = try PartitionBench { $0.idleTime = .seconds(600) }
        try await bench.runUnticked {
            try await bench.settle()
            #expect(bench.nextTickDelay > .seconds(50), "the next tick is the idle eviction pass")
            #expect(bench.nextTickDelay <= .seconds(300))
        }
    }

    @Test func waitingCallsRequestTicks() async throws {
        let bench = try PartitionBench(grains: [Counter.self, Desk.self])
        try await bench.runUnticked {
            let gate = OneShot<Void>()
            Desk.stop.use { $0["keeping"] = { await gate.value() } }
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "keeping")
            var calls: [Task<Void, Never>] = []
            try await bench.expectTickRequest("an in-memory turn") {
                calls.append(later { _ = try await desk.send(Run(.stop)) })
            }
            try await eventually("the turn is running") { bench.runtime.inMemoryGrains.callCount == 1 }
            #expect(bench.nextTickDelay <= .zero)
            gate.resolve(())
            for call in calls { await call.value }
            try await bench.settle()

            bench.log.blockCommits(true)
            let counter = try bench.grain("keeping")
            var command: Task<Void, Never>?
            try await bench.expectTickRequest("a command") {
                command = later { _ = try await counter.send(Add(amount: 1)) }
            }
            try await eventually("the commit is in flight") { bench.log.blockedCommits == 1 }
            #expect(bench.nextTickDelay <= .zero, "the caller is waiting")
            try await bench.expectTickRequest("a commit") { bench.log.blockCommits(false) }
            await command?.value
            try await bench.settle()

            var poll: Task<Void, Never>?
            try await bench.expectTickRequest("a long poll") {
                poll = later { _ = try await counter.query(Total(), timeout: .seconds(5), newerThan: 99) }
            }
            try await eventually("the query waits") { bench.waitingQueries == 1 }
            let pause = bench.nextTickDelay
            #expect(pause > .zero, "a long poll does not need every tick")
            #expect(pause <= .seconds(1), "the caller may cancel")
            bench.clock.advance(.seconds(6))
            _ = bench.nextTickDelay
            await poll?.value
            try await bench.settle()
        }
    }

    @Test func nextTickMatchesEarliestDeadline() async throws {
        let bench = try PartitionBench()
        try await bench.runUnticked {
            try await bench.expectTickRequest("a reminder") { try bench.order("ring 100000", key: "kept") }
            try await eventually("the reminder is scheduled") {
                (.seconds(98) ... .seconds(100)).contains(bench.nextTickDelay)
            }
            bench.clock.advance(.seconds(101))
            _ = bench.nextTickDelay
            try await eventually("the reminder has fired") { try await bench.total("kept") == 1_000 }
            try await bench.settle()

            try await bench.expectTickRequest("an uncommitted offset") {
                bench.log.appendHidden("orders", 0)
            }
            try await eventually("the offset commit is scheduled") {
                (.seconds(1)...Partition.positionDelay).contains(bench.nextTickDelay)
            }

            bench.log.inject(.abort(name: "_TRANSPORT"))
            try await bench.expectTickRequest("a backoff") { try bench.order("add 1", key: "paused") }
            try await eventually("the partition backs off") { bench.runtime.withPartition { $0.pausedUntil } != nil }
            #expect(bench.nextTickDelay <= .milliseconds(200))
        }
    }

    @Test func waitIsClampedForExtremeDueTimes() {
        let now = Timestamp(millisecondsSinceEpoch: 1_000)
        let instants: [(Int64, Duration)] = [
            (.min, .zero), (999, .zero), (1_001, .milliseconds(1)), (.max, .seconds(3_600)),
        ]
        for (due, wait) in instants {
            #expect(Partition.wait(for: Timestamp(millisecondsSinceEpoch: due), from: now) == wait)
        }
    }

    @Test func lifecycleChangesRequestReconciliation() async throws {
        let bench = try PartitionBench()
        #expect(!bench.time.use { $0.begin() })
        try await bench.runUnticked {
            #expect(bench.time.use { $0.begin() })
        }
    }

    // MARK: Individual steps

    // The time keeper may have ticked just before any step, so each step must request its own tick.

    @Test func turnStartedByRecordRequestsTick() async throws {
        let bench = try PartitionBench(grains: [Sleeper.self])
        try await bench.runUnticked {
            try await bench.settle()
            defer { Sleeper.wake("unasked") }
            try await bench.expectTickRequest("a turn") { try bench.order("sleep", key: "unasked") }
            try await eventually("the turn has started") { Sleeper.probe.count(of: "begun unasked") == 1 }
            #expect(bench.nextTickDelay <= .zero)
        }
    }

    @Test func commandQueuedBehindBatchRequestsTick() async throws {
        let bench = try PartitionBench()
        try await bench.runUnticked {
            try await bench.settle()
            bench.log.blockCommits(true)
            try bench.order("add 1", key: "first")
            try await eventually("a batch is being committed") { bench.log.blockedCommits == 1 }
            var call: Task<Void, Never>?
            try await bench.expectTickRequest("a command") {
                let grain = try bench.grain("second")
                call = later { _ = try await grain.send(Add(amount: 1)) }
            }
            #expect(bench.nextTickDelay <= .zero)
            var query: Task<Void, Never>?
            try await bench.expectTickRequest("a query that waits for records") {
                query = later { _ = try await bench.total("missing") }
            }
            bench.log.blockCommits(false)
            await call?.value
            await query?.value
        }
    }

    @Test func backoffAfterAbortRequestsTick() async throws {
        let bench = try PartitionBench()
        try await bench.runUnticked {
            try await bench.settle()
            bench.log.blockCommits(true)
            try bench.order("add 1", key: "aborted")
            try await eventually("the commit is in flight") { bench.log.blockedCommits == 1 }
            bench.log.inject(.abort(name: "_TRANSPORT"))
            try await bench.expectTickRequest("a backoff") { bench.log.blockCommits(false) }
            try await eventually("the partition backs off") { bench.runtime.withPartition { $0.pausedUntil } != nil }
            #expect(bench.nextTickDelay <= .milliseconds(200))
        }
    }

    @Test func recordsWaitingForRegistryRequestTick() async throws {
        let bench = try PartitionBench(codec: MemoryCodec(needsFetching: true))
        try await bench.runUnticked {
            try await bench.settle()
            bench.codec.isReachable = false
            _ = bench.time.use { $0.begin() }
            try bench.order("add 1", key: "blocked")
            try await eventually("the record waits") { bench.runtime.withPartition { $0.recordsBlockedUntil } != nil }
            try await bench.awaitTickRequest("a backoff")
            #expect(bench.nextTickDelay <= .seconds(1))
        }
    }

    @Test func recordsWaitingForOwnerRequestTick() async throws {
        let calls = TestCalls()
        let bench = try PartitionBench(grains: [Counter.self, Reader.self], calls: calls)
        calls.before { _ throws(OrchestraError) in
            // Simulate a tick that consumes the turn's earlier request.
            _ = bench.time.use { $0.begin() }
            throw OrchestraError(.unavailable, "no silo owns it")
        }
        try await bench.runUnticked {
            try await bench.settle()
            try bench.order("read elsewhere", key: "obstructed")
            try await eventually("the record waits") { bench.runtime.withPartition { $0.obstructedUntil } != nil }
            try await bench.awaitTickRequest("a backoff")
            #expect(bench.nextTickDelay <= .seconds(1))
        }
    }
}

/// Starts a call that completes later in the test. The task is unstructured because it starts inside a closure and is
/// awaited outside it.
private func later(_ call: @escaping @Sendable () async throws -> Void) -> Task<Void, Never> {
    Task { _ = await code(call) }
}

extension PartitionBench {
    /// Expects the given action to request a tick.
    fileprivate func expectTickRequest(_ what: String, _ action: () async throws -> Void) async throws {
        _ = time.use { $0.begin() }
        try await action()
        try await awaitTickRequest(what)
    }

    fileprivate func awaitTickRequest(_ what: String) async throws {
        try await eventually("a tick is requested for \(what)") { try await time.wait(.milliseconds(1)) }
    }

    /// Runs the partition without a ticker.
    fileprivate func runUnticked(_ body: () async throws -> Void) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { await self.runtime.run() }
            defer { runtime.use { $0.drain() } }
            try await idle()
            try await body()
        }
    }

    /// Waits until no call is waiting and no commit is pending.
    fileprivate func settle() async throws {
        try await eventually("the partition needs no ticks") {
            // A new partition has no progress record until its first offsets arrive.
            if self.nextTickDelay > .seconds(60), self.runtime.withPartition({ $0.state.progress }) != nil {
                return true
            }
            self.clock.advance(Partition.positionDelay)
            return false
        }
    }

    /// Ticks the partition and returns the delay until it needs the next tick.
    fileprivate var nextTickDelay: Duration {
        let now = clock.monotonic
        return (tick(at: now) ?? now + .seconds(86_400)) - now
    }
}
