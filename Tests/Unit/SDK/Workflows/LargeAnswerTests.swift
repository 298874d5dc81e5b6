import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Large outputs and approval requests do not break commands or lists.
@Suite(.timeLimit(.minutes(5))) struct LargeAnswerTests {
    struct Asking: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let text = String(repeating: "x", count: 400_000)
            _ = try await context.requestApproval(
                "Send?", details: text, approvers: "lead", timeout: .days(1), step: "send")
            return text
        }
    }

    @Test func theInboxIsPagedBySize() async throws {
        let cluster = try await TestCluster(Application(workflows: [Asking.self]))
        for _ in 0..<14 { try await cluster.client.start(Asking()) }
        // This returns when every workflow has made its request.
        try await cluster.advance(by: .seconds(1))
        var ids: Set<String> = []
        var next: String? = nil
        repeat {
            let page = try await cluster.client.pendingApprovals(after: next)
            #expect(page.requests.count <= 6)
            ids.formUnion(page.requests.map(\.id))
            next = page.next
        } while next != nil
        #expect(ids.count == 14)
    }

    @Test func storedRepliesOmitOutput() async throws {
        let cluster = try await TestCluster(Application(workflows: [Asking.self]))
        let asking = try await cluster.client.start(Asking())
        try await asking.submitApproval("send", Approval(isApproved: true))
        _ = try await asking.result()
        let grain = try cluster.client.grain(WorkflowGrain.self, key: asking.id)
        #expect(try await grain.send(ResumeWorkflow()).output == nil)
        #expect(try await grain.send(CancelWorkflow(reason: nil)).output == nil)
    }
}
