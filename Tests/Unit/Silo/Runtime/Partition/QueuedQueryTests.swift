import Foundation
import OrchestraTestSupport
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo

/// Tests that a query holds no state while it waits in its tenant's queue. It then reads the latest state.
@Suite(.timeLimit(.minutes(5))) struct QueuedQueryTests {
    private let key = "~acme~queued"

    @Test func aQueryOfADurableGrainReadsTheStateWhenItsTurnComes() async throws {
        try await PartitionBench().serve { bench in
            let grain = try OrchestraClient(handler: bench).grain(Counter.self, key: key)
            _ = try await grain.send(Add(amount: 1))
            let total = try await answer(in: bench) {
                try await grain.query(Total()).value
            } whileItWaits: {
                _ = try await grain.send(Add(amount: 1))
            }
            #expect(total == 2)
        }
    }

    @Test func aQueryOfAnInMemoryGrainReadsTheStateWhenItsTurnComes() async throws {
        try await PartitionBench(grains: [Desk.self]).serve { bench in
            try await bench.idle()
            let grain = try OrchestraClient(handler: bench).grain(Desk.self, key: key)
            let total = try await answer(in: bench) {
                try await grain.query(Total()).value
            } whileItWaits: {
                _ = try await grain.send(Run(.add(2)))
            }
            #expect(total == 2)
        }
    }

    /// Fills the tenant's queue, starts a query, and empties the queue after `change` has run.
    private func answer(
        in bench: PartitionBench, to query: @escaping @Sendable () async throws -> Int,
        whileItWaits change: () async throws -> Void
    ) async throws -> Int {
        let queues = bench.runtime.context.queryQueues
        let tenant = Tenant(owning: key)
        let places = 2 * ProcessInfo.processInfo.activeProcessorCount
        let gates = (0..<places).map { _ in OneShot<Void>() }
        let running = Probe()
        return try await withThrowingTaskGroup(of: Void.self) { group in
            for gate in gates {
                group.addTask {
                    await queues.runUnlessCancelled(for: tenant) {
                        running.note("place")
                        await gate.value()
                    }
                }
            }
            defer { for gate in gates { gate.resolve(()) } }
            try await eventually("the queue is full") { running.count(of: "place") == places }
            async let answer = query()
            try await eventually("the query waits") { queues.hasWaiters(for: tenant) }
            try await change()
            for gate in gates { gate.resolve(()) }
            return try await answer
        }
    }
}
