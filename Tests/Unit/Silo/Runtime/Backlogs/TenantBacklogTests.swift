import Foundation
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo

/// Tests that a tenant whose turn does not end delays only its own grains.
@Suite(.timeLimit(.minutes(5))) struct TenantBacklogTests {
    private func makeBench(log: MemoryLog = MemoryLog(), codec: MemoryCodec = MemoryCodec()) throws -> PartitionBench {
        try PartitionBench(log: log, codec: codec, grains: [Counter.self, Sleeper.self]) { limits in
            limits.turnTime = .seconds(600)
            limits.maximumBatchRecords = 4
        }
    }

    /// Starts a turn that lasts until ``Sleeper/wake(_:)``, and waits until its tenant has a backlog.
    private func stall(_ key: String, on bench: PartitionBench) async throws {
        try bench.order("sleep", key: key)
        try await eventually("the tenant has a backlog") {
            Sleeper.probe.count(of: "begun \(key)") == 1 && bench.runtime.withPartition { !$0.backlogs.isEmpty }
        }
    }

    private func waitForBacklogsToClose(on bench: PartitionBench) async throws {
        try await bench.idle()
        try await eventually("the backlog has caught up") { bench.runtime.withPartition { $0.backlogs.isEmpty } }
    }

    @Test func recordsCallsAndRemindersOvertakeASlowTenant() async throws {
        try await makeBench().serve { bench in
            try await stall("~slow~overtaken", on: bench)
            // The backlog has room for 16 of these records, so it must read the others again.
            for _ in 0..<50 { try bench.order("add 1", key: "~slow~counter") }
            async let reply = bench.grain("~slow~called").send(Add(amount: 1))
            try bench.order("add 2", key: "~acme~counter")
            try bench.order("ring 0", key: "~acme~counter")
            _ = try await bench.grain("~acme~counter").send(Add(amount: 3))
            try await eventually("the other tenant has run") { try await bench.total("~acme~counter") == 1_005 }
            #expect(try await bench.total("~acme~missing") == 0)
            #expect(bench.committed(try GrainID(type: Counter.type, key: "~slow~counter")) == nil)
            // A query for a grain without state must wait for the records in the backlog.
            async let early = bench.total("~slow~counter")
            try await eventually("the query waits") { bench.waitingQueries == 1 }
            Sleeper.wake("~slow~overtaken")
            let totals = try await [reply, early]
            #expect(totals == [1, 50])
            try await waitForBacklogsToClose(on: bench)
        }
    }

    @Test func theNextOwnerContinuesABacklog() async throws {
        let first = try makeBench()
        try await first.serve { bench in
            try await stall("~slow~handed-off", on: bench)
            for _ in 0..<30 {
                try bench.order("add 1", key: "~slow~counter")
                try bench.order("add 1", key: "~acme~counter")
            }
            try await bench.idle()
        }
        Sleeper.wake("~slow~handed-off")
        try await makeBench(log: first.log, codec: first.codec).serve { bench in
            try await eventually("the turn runs again") { Sleeper.probe.count(of: "begun ~slow~handed-off") == 2 }
            _ = try await bench.grain("~acme~counter").send(Add(amount: 1))
            Sleeper.wake("~slow~handed-off")
            try await waitForBacklogsToClose(on: bench)
            #expect(try await [bench.total("~slow~counter"), bench.total("~acme~counter")] == [30, 31])
        }
    }

    @Test func aTenantWhoseRecordsWaitForAMinuteCannotStartMore() async throws {
        try await makeBench().serve { bench in
            // The log gives its records the time 0.
            bench.clock.turnBack(bench.clock.wall.duration(since: Timestamp(millisecondsSinceEpoch: 0)))
            try await stall("~slow~refused", on: bench)
            func admission(of key: String) async -> OrchestraError.Code? {
                await code { _ = try await bench.grain(key).query(CheckAdmission(size: 1)) }
            }
            #expect(await admission(of: "~slow~new") == nil)
            bench.clock.advance(.seconds(61))
            #expect(await [admission(of: "~slow~new"), admission(of: "~acme~new")] == [.quotaExceeded, nil])
            Sleeper.wake("~slow~refused")
            try await waitForBacklogsToClose(on: bench)
            #expect(await admission(of: "~slow~new") == nil)
        }
    }

    /// A tenant can cause this error by filling its share of a partition's waiting queries.
    @Test func aTurnThatCannotReachAGrainDelaysOnlyItsTenant() async throws {
        let calls = TestCalls()
        let bench = try PartitionBench(grains: [Counter.self, Reader.self], calls: calls)
        let isOverloaded = Locked(true)
        calls.before { _ throws(OrchestraError) in
            if isOverloaded.value { throw OrchestraError(.overloaded, "too many queries") }
        }
        try bench.order("read ~busy~counter", key: "~busy~reader")
        try bench.order("add 1", key: "~busy~later")
        try bench.order("add 2", key: "~acme~counter")
        try await bench.serve { bench in
            try await eventually("the other tenant has run") { try await bench.total("~acme~counter") == 2 }
            #expect(try await bench.grain("~busy~called").send(Add(amount: 1)) == 1)
            #expect(bench.committed(try GrainID(type: Counter.type, key: "~busy~later")) == nil)
            isOverloaded.use { $0 = false }
            bench.clock.advance(.seconds(1))
            try await waitForBacklogsToClose(on: bench)
            #expect(try await bench.total("~busy~later") == 1)
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    // MARK: Large batches

    private static let largeKeys = (0..<20).map { "~large~\($0)" }

    /// Returns the highest number of large grains that one commit has changed.
    private func largestCommit(on bench: PartitionBench) throws -> Int {
        let versions = try TenantBacklogTests.largeKeys.map {
            bench.committed(try GrainID(type: Counter.type, key: $0))?.version
        }
        return Dictionary(grouping: versions) { $0 }.values.map(\.count).max() ?? 0
    }

    @Test func aTenantsLargeOutputIsDividedAmongTransactions() async throws {
        let bench = try PartitionBench { $0.maximumTenantOutputBytes = 4_500 }
        for key in TenantBacklogTests.largeKeys { try bench.order("grow 1000", key: key) }
        try bench.order("add 1", key: "~acme~counter")
        try await bench.serve { bench in
            try await waitForBacklogsToClose(on: bench)
            #expect(try largestCommit(on: bench) <= 4)
            #expect(bench.committed(try GrainID(type: Counter.type, key: "~acme~counter"))?.version == 1)
        }
    }

    @Test func aBatchStartsNoTurnsAfterATenantsOutputIsTooLarge() async throws {
        let bench = try PartitionBench { $0.maximumTenantOutputBytes = 4_500 }
        for _ in 0..<256 { try bench.order("shout 1000", key: "~loud~counter") }
        try await bench.serve { bench in
            try await waitForBacklogsToClose(on: bench)
            #expect(try await bench.total("~loud~counter") == 256)
        }
        // Each turn notes its position in its batch.
        #expect(Counter.probe.count(of: "shout ~loud~counter 1") > 0)
        #expect(Counter.probe.count(of: "shout ~loud~counter 5") == 0)
    }

    @Test func aTenantsLargeOutputWaitsForItsOtherCommitsWhileOthersContinue() async throws {
        let bench = try PartitionBench()
        let window = bench.runtime.context.commitWindow
        let tenant = Tenant(owning: "~bulk~counter")
        window.join(tenant, partition: 7, bytes: 1 << 20)
        try await bench.serve { bench in
            #expect(try await bench.grain("~bulk~small").send(Add(amount: 1)) == 1)
            try bench.order("shout 100000", key: "~bulk~counter")
            try await eventually("the tenant waits") { bench.runtime.withPartition { !$0.backlogs.isEmpty } }
            try bench.order("shout 100000", key: "~acme~counter")
            try await eventually("the other tenant has run") { try await bench.total("~acme~counter") == 1 }
            #expect(bench.committed(try GrainID(type: Counter.type, key: "~bulk~counter")) == nil)
            window.join(tenant, partition: 8, bytes: 1 << 20)
            window.leave(partition: 7) { _ in false }
            try await waitForBacklogsToClose(on: bench)
            #expect(try await bench.total("~bulk~counter") == 1)
            #expect(window.admits(tenant, partition: 8))
        }
    }

    @Test func aPartitionThatStopsLeavesTheCommitWindow() async throws {
        let bench = try PartitionBench()
        let window = bench.runtime.context.commitWindow
        let tenant = Tenant(owning: "~bulk~stopped")
        window.join(tenant, partition: 7, bytes: 1 << 20)
        try await bench.serve { bench in
            try bench.order("shout 100000", key: "~bulk~stopped")
            try await eventually("the tenant waits") { bench.runtime.withPartition { !$0.backlogs.isEmpty } }
        }
        window.leave(partition: 7) { _ in false }
        window.join(tenant, partition: 8, bytes: 1 << 20)
        #expect(window.admits(tenant, partition: 8))
    }

    @Test(arguments: [TenantBacklog.InputKind.records, .timers])
    func aTenantsLargeGrainsAreLoadedAFewAtATime(by input: TenantBacklog.InputKind) async throws {
        try await withTemporaryDirectory { directory in
            let stores = LocalStores(directory: directory.path)
            let isReminder = input == .timers
            let first = try PartitionBench(stores: stores)
            for key in TenantBacklogTests.largeKeys { try first.order(isReminder ? "ring 1000" : "grow 1", key: key) }
            try await first.serveUntilIdle()
            for key in TenantBacklogTests.largeKeys where !isReminder { try first.order("add 1000", key: key) }
            first.clock.advance(.seconds(2))
            let second = try PartitionBench(log: first.log, codec: first.codec, clock: first.clock, stores: stores) {
                $0.maximumTenantLoadBytes = 1
            }
            try await second.serve { bench in
                try await eventually("all grains have been loaded") {
                    try TenantBacklogTests.largeKeys.allSatisfy { key in
                        bench.committed(try GrainID(type: Counter.type, key: key))?.version ?? 0 > 1
                    }
                }
                #expect(try largestCommit(on: bench) < 10)
                for key in TenantBacklogTests.largeKeys { #expect(try await bench.total(key) == 1_000) }
            }
        }
    }
}
