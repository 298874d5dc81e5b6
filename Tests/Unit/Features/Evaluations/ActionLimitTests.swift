import OrchestraTesting
import Testing

@Suite(.timeLimit(.minutes(5))) struct ActionLimitTests {
    /// Starts a conversation, and returns it when it waits.
    private func begin(_ input: String, _ cluster: TestCluster) async throws -> WorkflowHandle<Conversation> {
        let run = try await cluster.client.start(Conversation(with: "desk", input: input))
        try await cluster.advance(by: .zero)
        return run
    }

    /// Approves the one pending request, and returns its group.
    private func approve(_ cluster: TestCluster) async throws -> String {
        let request = try #require(try await cluster.client.pendingApprovals().requests.first)
        try await cluster.client.submitApproval(request, Approval(isApproved: true))
        try await cluster.advance(by: .zero)
        return request.approvers
    }

    @Test func callsBeyondTheBudgetNeedApprovalUntilItRefills() async throws {
        let cluster = try await Shop.cluster()
        // A failed call and a repeated effect do not change what is left. A negative amount counts by its magnitude.
        for input in ["limited unknown 9000", "limited 1 6000", "limited 1 6000", "limited 0 -1000", "limited 2 3000"] {
            #expect(try await begin(input, cluster).status().status == .completed)
        }
        let beyond = try await begin("limited 3 1", cluster)
        #expect(try await cluster.client.payments == [6000, -1000, 3000])
        #expect(try await approve(cluster) == "finance")
        #expect(try await beyond.result() == "paid 1")
        #expect(try await cluster.client(as: Caller(tenant: "acme", user: "ada")).ask("limited 4 9000") == "paid 9000")
        try await cluster.advance(by: .hours(25))
        #expect(try await cluster.client.ask("limited 5 9000") == "paid 9000")
    }

    @Test func concurrentCallsDoNotExceedTheBudget() async throws {
        let cluster = try await Shop.cluster()
        for order in 1...8 {
            try await cluster.client.start(Conversation(with: "desk", input: "limited \(order) 3000"))
        }
        try await cluster.advance(by: .zero)
        #expect(try await cluster.client.payments == [3000, 3000, 3000])
        #expect(try await cluster.client.pendingApprovals().requests.count == 5)
    }

    @Test func callCanNeedItsOwnApprovalAndThatOfTheBudget() async throws {
        let cluster = try await Shop.cluster()
        let run = try await begin("limited 1 200000", cluster)
        #expect(try await [approve(cluster), approve(cluster)] == ["lead", "finance"])
        #expect(try await run.result() == "paid 200000")
    }

    private struct Guarded: Tool {
        static let name = "limited"
        static let description = "Needs the same group's approval within and beyond its budget."
        var order: String
        var cents: Int
        func policy() -> ToolPolicy {
            .once("limited", subject: order).costing(
                .cents(cents), from: Shop.budget, overBudgetApprovers: "finance", timeout: .hours(1)
            )
            .requiringApproval(from: "finance", timeout: .hours(1))
        }

        func run(_ context: ToolContext) async throws -> String { "paid" }
    }

    @Test func ordinaryApprovalDoesNotAllowExceedingTheBudget() async throws {
        let desk = Agent("desk", instructions: "Be careful.", tools: [.tool(Guarded.self)])
        let cluster = try await TestCluster(Application(agents: [desk]), model: Shop.model)
        _ = try await begin("limited 1 20000", cluster)
        _ = try await approve(cluster)
        #expect(
            try await cluster.client.pendingApprovals().requests.map { $0.title.contains("budget refunds") } == [true])
    }

    @Test func pausedCallWaitsThroughARestartAndRunsOnce() async throws {
        let cluster = try await Shop.cluster()
        try await cluster.client.pauseTool("refund", reason: "The bank is down.")
        let run = try await begin("refund 1 200000", cluster)
        #expect(try await approve(cluster) == "lead")
        #expect(try await begin("look 1 1", cluster).status().status == .completed)
        try await cluster.advance(by: .seconds(20))
        try await cluster.restart(with: Application(grains: [Ledger.self], agents: [Shop.desk, Shop.billing]))
        #expect(try await run.status().customStatus == "The tool refund is paused. The bank is down.")
        #expect(try await cluster.client.payments == [])
        #expect(try await cluster.client.resumeTool("refund"))
        #expect(try await run.result() == "paid 200000")
        #expect(try await cluster.client.payments == [200_000])
    }

    @Test func userCannotPauseATool() async throws {
        let ada = try await Shop.cluster().client(as: Caller(tenant: "acme", user: "ada"), canManage: true)
        #expect(await code { try await ada.pauseTool("refund") } == .forbidden)
        #expect(await code { try await ada.acrossTenants.resumeTool("refund") } == .forbidden)
    }
}
