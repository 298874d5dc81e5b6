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

@Suite(.timeLimit(.minutes(5))) struct RunCacheTests {
    /// A fan-out that counts its runs and its Swift tasks, and that reacts to errors of its steps.
    struct Counted: Workflow {
        struct Counts {
            var runs = 0
            var tasks = 0
        }

        /// The counts by workflow id.
        static let counts = Mutex<[String: Counts]>([:])

        var width: Int
        var inputBytes = 0

        func run(_ context: WorkflowContext) async throws -> Int {
            Counted.counts.withLock { $0[context.id, default: Counts()].runs += 1 }
            do {
                return try await context.map(0..<width, concurrency: width) { index, _ in
                    Counted.counts.withLock { $0[context.id]?.tasks += 1 }
                    defer { Counted.counts.withLock { $0[context.id]?.tasks -= 1 } }
                    let input = String(repeating: "x", count: inputBytes)
                    return try await context.runAgent(named: "reader", input, step: "page \(index)", timeout: .days(9))
                }.count
            } catch {
                context.setCustomStatus("failed")
                return -1
            }
        }
    }

    /// A fan-out that ignores all errors.
    struct Tolerant: Workflow {
        enum Shape: String, Codable, CaseIterable {
            case narrowMap
            /// A map that asks for a concurrency whose tasks would not fit into memory.
            case endlessMap
            /// A task group with many more children than a workflow may have pending steps.
            case oversizedGroup
        }

        var shape: Shape

        func run(_ context: WorkflowContext) async throws -> Int {
            Counted.counts.withLock { $0[context.id, default: Counted.Counts()].tasks += 1 }
            defer { Counted.counts.withLock { $0[context.id]?.tasks -= 1 } }
            let read: @Sendable (Int, Int) async -> Void = { index, _ in
                // The test needs a function that continues after its run has stopped.
                _ = try? await context.runAgent(named: "reader", "", step: "page \(index)")
            }
            switch shape {
            case .narrowMap: try await context.map(0..<1_000, concurrency: 4, read)
            case .endlessMap: try await context.map(0..<Int.max, concurrency: .max, read)
            case .oversizedGroup:
                await withDiscardingTaskGroup { group in
                    for index in 0..<21_000 { group.addTask { await read(index, index) } }
                }
            }
            return 0
        }
    }

    private func counts(of id: String) -> Counted.Counts { Counted.counts.withLock { $0[id] ?? Counted.Counts() } }

    private func makeBench() throws -> WorkflowBench {
        let bench = try PartitionBench(grains: [WorkflowGrain.self], workflows: [Counted.self]) {
            $0.quotas.cachedSteps.standard = 100
        }
        return WorkflowBench(bench)
    }

    private func start(_ id: String, width: Int, inputBytes: Int = 0, on desk: WorkflowBench) async throws {
        try desk.start(Counted(width: width, inputBytes: inputBytes), id: id)
        try await eventually("the steps of \(id) are pending") {
            desk.bench.clock.advance(.milliseconds(20))
            return try desk.tasks.count { $0.workflowId == id } == width
        }
    }

    private func finish(_ ids: [String], on desk: WorkflowBench) async throws -> [WorkflowSnapshot] {
        var snapshots: [WorkflowSnapshot] = []
        for id in ids {
            try await eventually("\(id) has ended") {
                desk.bench.clock.advance(.milliseconds(20))
                return try await desk.status(id: id).status == .completed
            }
            snapshots.append(try await desk.status(id: id))
        }
        return snapshots
    }

    @Test func aTenantsIdleRunsAreEvictedAndLoseNothing() async throws {
        let desk = try makeBench()
        let ids = (0..<10).map { "~idle~\($0)" }
        try await desk.serve { desk in
            try await start("~bystander~w", width: 40, on: desk)
            for id in ids { try await start(id, width: 40, on: desk) }
            try await eventually("at most two runs remain") { ids.reduce(0) { $0 + counts(of: $1).tasks } <= 100 }
            #expect(counts(of: "~bystander~w").tasks == 40)

            // The results alternate between the workflows, which is the worst order for the cache.
            for step in 0..<40 {
                for id in ids { try desk.answer("\(id)/\(step)", "x") }
                try await desk.bench.idle()
            }
            #expect(try await finish(ids, on: desk).allSatisfy { $0.output == "40" })
        }
        #expect(ids.map { counts(of: $0).runs }.max() ?? 0 < 10)
        #expect(try desk.tasks.count == 11 * 40)
    }

    @Test(arguments: [("x", 650_000), ("[", 10_000)])
    func theResultsThatARunHasReceivedCount(character: String, count: Int) async throws {
        let desk = try makeBench()
        let ids = (0..<10).map { "~results-\(count)~\($0)" }
        try await desk.serve { desk in
            for id in ids {
                try await start(id, width: 2, on: desk)
                try desk.answer("\(id)/0", String(repeating: character, count: count))
                try await desk.bench.idle()
            }
            try await eventually("at most two runs remain") { ids.reduce(0) { $0 + counts(of: $1).tasks } <= 2 }
            for id in ids { try desk.answer("\(id)/1", "x") }
            #expect(try await finish(ids, on: desk).allSatisfy { $0.output == "2" })
        }
    }

    @Test func smallRunsDoNotEvictARunThatFillsTheCache() async throws {
        try await makeBench().serve { desk in
            try await start("~long~w", width: 6, on: desk)
            for step in 0..<6 {
                try desk.answer("~long~w/\(step)", String(repeating: "[", count: 30_000))
                try await desk.bench.idle()
                try await start("~long~small-\(step)", width: 1, on: desk)
            }
            #expect(try await finish(["~long~w"], on: desk).map(\.output) == ["6"])
        }
        #expect(counts(of: "~long~w").runs == 1)
    }

    @Test func aLargeInputCountsAsManySteps() async throws {
        let desk = try makeBench()
        let ids = (0..<10).map { "~heavy~\($0)" }
        try await desk.serve { desk in
            for id in ids { try await start(id, width: 1, inputBytes: 40 * RunCache.bytesPerStep, on: desk) }
            try await eventually("at most two runs remain") { ids.reduce(0) { $0 + counts(of: $1).tasks } <= 2 }
        }
    }

    @Test func aRefusedRunIsReplayedLaterWithoutSeeingAnError() async throws {
        let desk = try makeBench()
        let other = try #require(
            desk.bench.workflowCatalog.runCache.reserve(90, for: Tenant(owning: "~refused~w"), limit: 100))
        try desk.start(Counted(width: 40), id: "~refused~w")
        try await desk.serve { desk in
            try await eventually("the run is refused twice") {
                desk.bench.clock.advance(.milliseconds(20))
                return counts(of: "~refused~w").runs >= 3
            }
            #expect(try desk.tasks.isEmpty)
            #expect(try await desk.status(id: "~refused~w").status == .running)
            try await start("~refused~small", width: RunCache.smallRun, on: desk)

            other.close()
            try await eventually("the run has room") {
                desk.bench.clock.advance(.milliseconds(200))
                return try desk.tasks.count == 40 + RunCache.smallRun
            }
            for step in 0..<40 { try desk.answer("~refused~w/\(step)", "x") }
            let snapshot = try #require(await finish(["~refused~w"], on: desk).first)
            #expect(snapshot.output == "40")
            #expect(snapshot.customStatus == nil)
        }
    }

    /// Evicts the idle runs of a workflow's tenant, and keeps its large runs from being replayed.
    private func fillCache(for id: String, on desk: WorkflowBench) throws -> RunCache.Reservation {
        try #require(desk.bench.workflowCatalog.runCache.reserve(100, for: Tenant(owning: id), limit: 100))
    }

    @Test(arguments: Tolerant.Shape.allCases) func aFanOutThatIgnoresErrorsIsFreed(shape: Tolerant.Shape) async throws {
        let catalog = try WorkflowCatalog([Tolerant.self], hasThreads: false)
        let origin = GetReplayOrigin.Reply(
            version: 0, firstEntry: 0, settledEvents: 0, startedAt: .now, continuations: 0)
        let journal = WorkflowJournal(origin, [.started(input: try Payload(Tolerant(shape: shape)))])
        let run = try journal.begin(Tolerant.name, id: shape.rawValue, catalog).run
        _ = await run.settle(limit: 1, bytes: 1)
        run.evict()
        #expect(Counted.counts.withLock { $0[shape.rawValue]?.tasks } == 0)
    }

    @Test func aCancelledWorkflowThatWaitsForMemoryCanStillCompensate() async throws {
        let desk = try makeBench()
        let id = "~cancelled~w"
        try await desk.serve { desk in
            try await start(id, width: 40, on: desk)
            let other = try fillCache(for: id, on: desk)
            _ = try await OrchestraClient(handler: desk.bench).grain(WorkflowGrain.self, key: id)
                .send(CancelWorkflow(reason: "The test cancels it."))
            let end = desk.bench.clock.wall + .seconds(120)
            try await eventually("twice the grace period has passed") {
                desk.bench.clock.advance(.milliseconds(500))
                return desk.bench.clock.wall > end
            }
            #expect(try await desk.status(id: id).status == .running)
            other.close()
            try await eventually("the workflow has ended") {
                desk.bench.clock.advance(.milliseconds(200))
                return try await desk.status(id: id).status == .cancelled
            }
            #expect(try await desk.status(id: id).customStatus == "failed")
        }
    }

    @Test func theOnlyLargeRunIsNeverRefused() throws {
        let cache = RunCache()
        let tenant = Tenant(owning: "~acme~w")
        let first = try #require(cache.reserve(60, for: tenant, limit: 100))
        let second = try #require(cache.reserve(30, for: tenant, limit: 100))
        #expect(!second.grow(to: 41))
        #expect(first.grow(to: 10_000))
        first.close()
        #expect(cache.reserve(100, for: tenant, limit: 100) != nil)
    }
}
