import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraAgents

/// A tool runs only under the policy that it states.
@Suite(.timeLimit(.minutes(5))) struct ToolPolicyTests {
    struct Transfer: Tool {
        static let description = "Transfers money."
        var cents: Int

        func policy() -> ToolPolicy {
            .oncePerCall
                .requiringApproval(from: "lead", timeout: .hours(1), if: cents >= 100)
                .requiringApproval(from: "board", timeout: .hours(1), if: cents >= 10_000)
        }

        func run(_ context: ToolContext) async throws -> Int {
            try await context.cluster.grain(Bank.Account.self, key: "t").send(Bank.Account.Pay(cents: cents))
        }
    }

    struct ShowKey: Tool {
        static let description = "Returns the idempotency key."
        var isReadOnly: Bool

        func policy() -> ToolPolicy { isReadOnly ? .readOnly : .idempotentPerCall }
        func run(_ context: ToolContext) -> String { context.idempotencyKey ?? "none" }
    }

    private func makeCluster() async throws -> TestCluster {
        let clerk = Agent("clerk", instructions: "", tools: [.tool(Transfer.self), .tool(ShowKey.self)])
        return try await Bank.cluster(agents: [clerk])
    }

    @Test func callNeedsEveryApprovalOfItsPolicy() async throws {
        let cluster = try await makeCluster()
        let run = try await cluster.client.start(Conversation(with: "clerk", input: #"transfer {"cents":20000}"#))
        for group in ["lead", "board"] {
            let request = try await cluster.pendingRequest()
            #expect(request.approvers == group)
            #expect(try await cluster.account("t").payments.isEmpty)
            try await cluster.client.submitApproval(request, Approval(isApproved: true))
        }
        #expect(try await run.result() == "20000")
    }

    @Test func editVoidsTheEarlierApprovals() async throws {
        let cluster = try await makeCluster()
        _ = try await cluster.client.start(Conversation(with: "clerk", input: #"transfer {"cents":20000}"#))
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: true))
        let edit = Approval(isApproved: true, edited: #"{ "cents": 90000 }"#)
        try await cluster.client.submitApproval(cluster.pendingRequest(), edit)
        let request = try await cluster.pendingRequest()
        #expect(request.approvers == "lead" && request.details == #"{"cents":90000}"#)
        try await cluster.client.submitApproval(request, Approval(isApproved: true))
        try await cluster.advance(by: .zero)
        #expect(try await cluster.account("t").payments == [90_000])
    }

    @Test(arguments: [#""approval":null"#, #""policy":"readOnly""#])
    func argumentsCannotReplaceThePolicy(member: String) async throws {
        let cluster = try await makeCluster()
        let run = try await cluster.client.start(
            Conversation(with: "clerk", input: #"transfer {"cents":500,\#(member)}"#))
        _ = try await run.result()
        #expect(try await cluster.client.transcript(of: run.id).compactMap(\.toolOutcome) == [.failed])
        #expect(try await cluster.account("t").payments.isEmpty)
    }

    @Test func resetToTheToolDoesNotRepeatACallThatTookEffect() async throws {
        let cluster = try await makeCluster()
        let run = try await cluster.client.start(Conversation(with: "clerk", input: #"transfer {"cents":5}"#))
        _ = try await run.result()
        try await run.reset(to: "transfer 1")
        #expect(try await run.result() == "5")
        #expect(try await cluster.account("t").payments == [5])
        try await run.reset(to: "model 1")
        _ = try await run.result()
        #expect(try await cluster.account("t").payments == [5, 5], "A new response makes a new call.")
    }

    @Test func eachCallWithASideEffectHasItsOwnKey() async throws {
        let chat = try await makeCluster().client.conversation("chat", with: "clerk")
        #expect(try await chat.send(#"showKey {"isReadOnly":true}"#) == "none")
        let first = try await chat.send(#"showKey {"isReadOnly":false}"#)
        #expect(first != "none")
        #expect(try await chat.send(#"showKey {"isReadOnly":false}"#) != first)
    }

    @Test func entryThatNamesAnMCPToolWinsAndCannotHideAnApproval() throws {
        let guarded = ToolPolicy.oncePerCall.requiringApproval(from: "lead", timeout: .hours(1))
        let entries: [AgentTool] = [
            .mcp("shop", policy: .idempotentPerCall), .mcp("shop", only: ["find", "refund"], policy: .readOnly),
            .mcp("shop", only: ["refund"], policy: guarded),
        ]
        func kind(of tool: String) -> ToolPolicy.Kind? {
            let call = MCPToolCall(name: tool, arguments: [:], annotatedPolicy: .readOnly)
            return ServerTools.policy(of: tool, among: entries.compactMap(\.server))?(call).kind
        }
        #expect(["ship", "find", "refund"].map(kind) == [.idempotent, .readOnly, .once])
    }

    @Test func entriesThatNameTheSameToolAreCombined() throws {
        let budget = Budget(name: "refunds", limit: .units(10))
        let entries: [AgentTool] = [
            .mcp("shop", only: ["refund"], policy: .idempotentPerCall.requiringApproval(from: "a", timeout: .hours(1))),
            .mcp(
                "shop", only: ["refund", "ship"],
                policy: .once("refund", subject: "17").requiringApproval(from: "b", timeout: .hours(1))
                    .costing(.units(1), from: budget, overBudgetApprovers: "c", timeout: .hours(1))),
        ]
        let call = MCPToolCall(name: "refund", arguments: [:], annotatedPolicy: .readOnly)
        let policy = try #require(ServerTools.policy(of: "refund", among: entries.compactMap(\.server))?(call))
        #expect(policy.kind == .once && policy.approvals.map(\.approvers) == ["a", "b"])
        #expect(policy.spendingLimit?.budget == budget && policy.effect(ofTool: "refund", call: "1")?.subject == "17")
    }

    @Test func secondBudgetOfCombinedPoliciesNeedsItsApproval() {
        func policy(charging name: String) -> ToolPolicy {
            .oncePerCall.costing(
                .units(1), from: Budget(name: name, limit: .units(10)), overBudgetApprovers: name, timeout: .hours(1))
        }
        #expect(policy(charging: "a").combined(with: policy(charging: "b")).approvals.map(\.approvers) == ["b"])
        #expect(policy(charging: "a").combined(with: policy(charging: "a")).approvals.isEmpty)
    }

    @Test func secondBudgetOfOnePolicyNeedsItsApproval() {
        let policy = ["a", "b"].reduce(ToolPolicy.oncePerCall) { policy, name in
            policy.costing(
                name == "a" ? .units(5) : .units(1), from: Budget(name: name, limit: .units(10)),
                overBudgetApprovers: name, timeout: .hours(1))
        }
        #expect(policy.spendingLimit?.budget.name == "a" && policy.approvals.map(\.approvers) == ["b"])
        #expect(policy.amount == .units(5))
    }

    @Test func combinedPolicyChargesTheLargerAmount() {
        let charged = ToolPolicy.oncePerCall.costing(
            .units(500), from: Budget(name: "a", limit: .units(10)), overBudgetApprovers: "a", timeout: .hours(1))
        #expect(ToolPolicy.oncePerCall.costing(.cents(1)).combined(with: charged).amount == .units(500))
    }
}
