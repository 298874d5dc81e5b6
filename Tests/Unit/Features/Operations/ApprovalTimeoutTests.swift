import OrchestraTesting
import Testing

@Suite(.timeLimit(.minutes(5))) struct ApprovalTimeoutTests {
    private struct Drafts: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            let draft = String(repeating: "a", count: 600_000)
            return try await context.map(0..<30, concurrency: 30) { index, _ in
                try await context.requestApproval(
                    "Publish?", details: draft, approvers: "editors", timeout: .hours(1), onTimeout: .approve,
                    step: "review \(index)")
            }.count(where: \.isApproved)
        }
    }

    @Test func largeRequestsThatTimeOutTogetherAreDividedAmongTurns() async throws {
        let cluster = try await TestCluster(Application(workflows: [Drafts.self]))
        let run = try await cluster.client.start(Drafts())
        try await cluster.advance(by: .hours(2))
        #expect(try await run.result() == 30)
    }
}
