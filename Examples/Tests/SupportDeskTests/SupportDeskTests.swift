import OrchestraTesting
import Testing

@testable import SupportDesk

@Suite struct SupportDeskTests {
    /// Returns a model that looks up the order, refunds it, and replies with the tool's result.
    private static func refunding(_ cents: Int) -> ScriptedModel {
        ScriptedModel(answering: { request in
            switch request.messages.count {
            case 2: .calling("lookUpOrder", #"{"order":"17"}"#)
            case 4: .calling("refund", #"{"order":"17","cents":\#(cents)}"#)
            default: .assistant(request.messages.last?.content ?? "")
            }
        })
    }

    private static let question = Conversation(with: "desk", input: "Order 17 arrived broken.")

    private func account(_ cluster: TestCluster) async throws -> [Receipt] {
        try await cluster.client.grain(Account.self, key: "17").query(Account.Read()).value
    }

    @Test func refundsOrderOnlyOnce() async throws {
        let cluster = try await TestCluster(
            SupportDesk.application, model: Self.refunding(990))
        for _ in 1...2 {
            let answer = try await cluster.client.start(Self.question).result()
            #expect(answer == #"{"cents":990,"order":"17"}"#)
        }
        #expect(try await account(cluster) == [Receipt(order: "17", cents: 990)])
    }

    @Test func largeRefundRequiresApproval() async throws {
        let cluster = try await TestCluster(
            SupportDesk.application, model: Self.refunding(50_00))
        let rejected = try await cluster.client.start(Self.question)
        try await rejected.submitApproval("approval of refund 2", Approval(isApproved: false, note: "Ask for a photo."))
        #expect(try await rejected.result() == "Rejected. Ask for a photo.")
        #expect(try await account(cluster) == [])
        let approved = try await cluster.client.start(Self.question)
        try await approved.submitApproval("approval of refund 2", Approval(isApproved: true))
        _ = try await approved.result()
        #expect(try await account(cluster) == [Receipt(order: "17", cents: 50_00)])
    }

    @Test func refundIsPaidOnceWhicheverProcessCrashes() async throws {
        let makeCluster = {
            try await TestCluster(SupportDesk.application, model: Self.refunding(990))
        }
        let report = try await TestCluster.exploreCrashes(in: makeCluster) { cluster in
            _ = try await cluster.client.start(Self.question).result()
            return try await cluster.client.grain(Account.self, key: "17").query(Account.Read()).value
        }
        #expect(report.expected == [Receipt(order: "17", cents: 990)])
        #expect(report.failures.isEmpty)
    }

    /// A refund tool with a deliberate bug. It claims to be idempotent, but does not pass its key to the account.
    private struct CarelessRefund: Tool {
        static let name = "refund"
        static let description = "Refunds an order."
        var order: String
        var cents: Int

        func policy() -> ToolPolicy { .idempotent("refund", subject: order) }

        func run(_ context: ToolContext) async throws -> Receipt {
            try await context.cluster.grain(Account.self, key: order).send(Account.Pay(cents: cents))
        }
    }

    @Test func crashExplorationFindsADoublePayment() async throws {
        let careless = Agent(
            "desk", instructions: "Refund.", tools: [.tool(LookUpOrder.self), .tool(CarelessRefund.self)])
        let makeCluster = {
            try await TestCluster(SupportDesk.application.replacing(agents: [careless]), model: Self.refunding(990))
        }
        let failures = try await TestCluster.exploreCrashes(in: makeCluster) { cluster in
            _ = try await cluster.client.start(Self.question).result()
            return try await account(cluster)
        }.failures
        #expect(try failures.map { try $0.outcome.get().count } == [2])
    }
}
