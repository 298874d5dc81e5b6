import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraWorkflows

@Suite struct ScheduleCatchUpTests {
    struct Report: Workflow {
        func run(_ context: WorkflowContext) async throws -> String { "" }
    }

    @Test(arguments: [(Schedule.CatchUp.once, 1), (.all, 5), (.skip, 0)])
    func missedTimesFollowThePolicy(_ policy: Schedule.CatchUp, started: Int) async throws {
        let desk = try WorkflowBench(workflows: [Schedule.self, Report.self])
        let clock = desk.bench.clock
        // Start at half past the hour, and miss five full hours.
        clock.advance(.milliseconds(5_400_000 - clock.wall.millisecondsSinceEpoch % 3_600_000))
        try desk.start(Schedule(Report(), cron: "@hourly", catchUp: policy))
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["time 1"] }
            clock.advance(.hours(5))
            let next = clock.wall.advanced(by: .seconds(1_800))
            try await eventually("the schedule waits for the next hour") {
                try desk.state.execution.pendingSteps.map(\.dueAt) == [next]
            }
            let kinds = try await desk.document()["steps"]?.arrayValue?.compactMap { $0["kind"]?.stringValue }
            #expect(kinds?.count { $0 == "start" } == started)
        }
    }
}
