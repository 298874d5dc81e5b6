import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(5))) struct ResultQuotaTests {
    @Test func theResultsOfAcceptedTasksCannotFillASilo() async throws {
        let bench = try PartitionBench(grains: [WorkflowGrain.self], workflows: [RunCacheTests.Counted.self]) {
            $0.quotas.bytes.standard = 100_000
        }
        try await WorkflowBench(bench).serve { desk in
            try desk.start(RunCacheTests.Counted(width: 20), id: "~full~w")
            try await eventually("the steps are pending") { try desk.tasks.count == 20 }
            for step in 0..<20 {
                try desk.answer("~full~w/\(step)", Hexadecimal.random(byteCount: 100_000))
                try await desk.bench.idle()
            }
            #expect(bench.runtime.withPartition { $0.state.stateBytes } < 2_000_000)
        }
    }
}
