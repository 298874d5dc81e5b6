import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(5))) struct TaskWindowTests {
    private typealias Fan = WorkflowLimitsTests.Fan

    private let window = TaskWindow()
    private let start = Timestamp(millisecondsSinceEpoch: 1_700_000_000_000)

    /// Adds tasks until the window, whose limit is 100, has no room. Returns their number.
    private func fill(_ workflow: String, after delay: Duration = .zero) -> Int {
        var count = 0
        while count < 1_000, window.hasRoom(for: workflow, limit: 100, at: start + delay) {
            window.add(task: "\(workflow)/\(delay.wholeMilliseconds + Int64(count))", of: workflow, at: start + delay)
            count += 1
        }
        return count
    }

    @Test func eachTenantHasItsOwnWindow() {
        #expect(fill("~evil~a") == 101)
        #expect(fill("~acme~a") == 101)
        #expect(fill("trusted") == 1_000)
    }

    @Test func laterWorkflowsGetAShareOfTheReserveAndThenOneTaskEach() {
        #expect((0..<4).map { fill("~acme~\($0)") } == [101, 50, 33, 20])
        #expect(fill("~acme~late") == 1)
    }

    @Test func aResultOrTheMaximumFlightTimeMakesRoom() {
        #expect(fill("~acme~a") == 101)
        window.remove(task: "~acme~a/7", of: "~acme~a", at: start)
        #expect(fill("~acme~a", after: .seconds(1)) == 1)
        #expect(fill("~acme~a", after: TaskWindow.maximumFlightTime) == 100)
    }

    @Test func aRetryCountsFromItsOwnPublication() {
        window.add(task: "~acme~a/retried", of: "~acme~a", at: start)
        window.add(task: "~acme~a/retried", of: "~acme~a", at: start + .seconds(5))
        #expect(fill("~acme~a", after: TaskWindow.maximumFlightTime) == 100)
    }

    // MARK: Workflows

    /// Returns a harness in which a tenant's workflow can have five tasks in flight.
    private func makeBench(after earlier: WorkflowBench? = nil) throws -> WorkflowBench {
        let bench = try PartitionBench(
            log: earlier?.bench.log ?? MemoryLog(), codec: earlier?.bench.codec ?? MemoryCodec(),
            clock: earlier?.bench.clock ?? TestClock(), grains: [WorkflowGrain.self], workflows: [Fan.self]
        ) { $0.quotas.tasks.standard = 4 }
        return WorkflowBench(bench)
    }

    @Test func resultsReleaseATenantsTasksInOrderAndOnce() async throws {
        let desk = try makeBench()
        try desk.start(Fan(count: 30, bytes: 1), id: "~acme~w")
        try await desk.serve { desk in
            try await desk.work({ _ in nil }, id: "~acme~w") { $0.waiting.count == 30 }
            #expect(try desk.tasks.count == 5)
            try await desk.work({ _ in "x" }, id: "~acme~w") { $0.status == .completed }
        }
        #expect(try desk.tasks.map(\.stepID) == (0..<30).map { "~acme~w/\($0)" })
        #expect(try desk.tasks.allSatisfy { $0.attempts == 0 })
    }

    @Test func cancellingAWorkflowMakesNoRoom() async throws {
        let desk = try makeBench()
        try await desk.serve { desk in
            for number in 0..<10 {
                let id = "~evil~\(number)"
                try desk.start(Fan(count: 30, bytes: 1), id: id)
                try await desk.work({ _ in nil }, id: id) { $0.waiting.count == 30 }
                _ = try await OrchestraClient(handler: desk.bench).grain(WorkflowGrain.self, key: id)
                    .send(CancelWorkflow(reason: "The test cancels it."))
            }
        }
        // The limit, the reserve, and one task for each workflow.
        #expect(try desk.tasks.count <= 4 + 4 + 10)
    }

    @Test func heldTasksArePublishedWithoutResultsAndAfterARestart() async throws {
        let first = try makeBench()
        try first.start(Fan(count: 20, bytes: 1), id: "~acme~w")
        try await first.serve { try await $0.work({ _ in nil }, id: "~acme~w") { $0.waiting.count == 20 } }
        let second = try makeBench(after: first)
        try await second.serve { desk in
            try await eventually("all tasks are published") {
                desk.bench.clock.advance(.milliseconds(200))
                return try desk.tasks.count >= 20
            }
        }
        #expect(try second.tasks.map(\.stepID) == (0..<20).map { "~acme~w/\($0)" })
    }
}
