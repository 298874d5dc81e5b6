import OrchestraKafka
import OrchestraRecords
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests that an accepted start event always creates a workflow that can be queried.
@Suite(.timeLimit(.minutes(5))) struct OversizedStartTests {
    struct Echo: Workflow {
        var text: String

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: "reader", text, step: "read", timeout: .hours(1))
        }
    }

    private func expectFailure(_ desk: WorkflowBench) async throws {
        try await desk.serve { desk in
            try await desk.bench.idle()
            #expect(try await desk.status().status == .failed)
        }
        #expect(try desk.tasks.isEmpty)
        #expect(try desk.bench.deadLetters.isEmpty)
    }

    @Test func aStartThatKafkaRejectsFailsTheWorkflow() async throws {
        let desk = try WorkflowBench(workflows: [Echo.self])
        desk.bench.log.setPoison { $0.topic == Topics.state && $0.value?.count ?? 0 > 10_000 }
        try desk.start(Echo(text: String(repeating: "x", count: 20_000)))
        try await expectFailure(desk)
    }

    @Test func aStartOverTheRecordLimitFailsTheWorkflow() async throws {
        let limit = 100_000
        let desk = WorkflowBench(
            try PartitionBench(grains: [WorkflowGrain.self], workflows: [Echo.self]) { $0.maximumRecordSize = limit })
        try desk.start(Echo(text: String(repeating: "x", count: limit)))
        try await expectFailure(desk)
    }
}
