import Foundation
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo

/// Tests that loading a tenant's large grain delays only that tenant.
@Suite(.timeLimit(.minutes(5))) struct LargeGrainTests {
    private static let keys = ["~large~a", "~large~b"]

    /// Returns a partition whose store has grains with lists of five pages, each of which is read as its own part.
    private func makeBench(in directory: URL, withReminders: Bool, overflowLimit: Int = .max) async throws
        -> PartitionBench
    {
        let stores = LocalStores(directory: directory.path)
        let first = try PartitionBench(stores: stores)
        try await first.serve { bench in
            for number in 0..<5 {
                for key in LargeGrainTests.keys { try bench.order("note \(number)", key: key) }
                try await bench.idle()
            }
            for key in LargeGrainTests.keys where withReminders { try bench.order("ring 1000", key: key) }
            try await bench.idle()
        }
        first.clock.advance(.seconds(2))
        return try PartitionBench(log: first.log, codec: first.codec, clock: first.clock, stores: stores) { limits in
            limits.maximumTenantLoadBytes = 1
            limits.cacheBytes = 0
            limits.maximumTenantOverflowBytes = overflowLimit
        }
    }

    @Test func aTenantsLoadsWaitUntilItsChangedGrainsAreEvicted() async throws {
        try await withTemporaryDirectory { directory in
            try await makeBench(in: directory, withReminders: false, overflowLimit: 0).serve { bench in
                let grains = try LargeGrainTests.keys.map { try GrainID(type: Counter.type, key: $0) }
                for round in 1...3 {
                    for key in LargeGrainTests.keys {
                        #expect(try await bench.grain(key).send(Add(amount: 1)) == round)
                        #expect(grains.count { bench.committed($0) != nil } <= 1)
                    }
                }
            }
        }
    }

    @Test(arguments: TenantBacklog.InputKind.allCases)
    func anotherTenantContinuesWhileALargeGrainIsLoaded(for input: TenantBacklog.InputKind) async throws {
        try await withTemporaryDirectory { directory in
            let bench = try await makeBench(in: directory, withReminders: input == .timers)
            let isHeld = OneShot<Bool>()
            let mayLoad = OneShot<Bool>()
            // This occupies the tenant's queue, so its loads take as long as the test wants.
            async let _ = bench.runtime.context.largeLoadQueues.runUnlessCancelled(for: Tenant(owning: "~large~a")) {
                isHeld.resolve(true)
                return await mayLoad.value(ifCancelled: false)
            }
            _ = await isHeld.value(ifCancelled: false)
            try await bench.serve { bench in
                try await withThrowingDiscardingTaskGroup { group in
                    for key in LargeGrainTests.keys {
                        switch input {
                        case .records: try bench.order("add 1000", key: key)
                        case .calls: group.addTask { _ = try await bench.grain(key).send(Add(amount: 1_000)) }
                        case .timers: break
                        }
                    }
                    try await eventually("a load is waiting") {
                        input == .timers || bench.runtime.withPartition { !$0.backlogs.awaitedGrains.isEmpty }
                    }
                    #expect(try await bench.grain("~acme~small").send(Add(amount: 3)) == 3)
                    #expect(bench.committed(try GrainID(type: Counter.type, key: "~large~a")) == nil)
                    mayLoad.resolve(true)
                }
                for key in LargeGrainTests.keys {
                    try await eventually("\(key) has run") { try await bench.total(key) == 1_000 }
                    let notes = try await bench.grain(key).elements(of: Counter.notes).page.elements
                    #expect(notes == [0, 1, 2, 3, 4])
                }
                try await eventually("the backlog has closed") { bench.runtime.withPartition { $0.backlogs.isEmpty } }
            }
        }
    }
}
