import Foundation
import OrchestraSilo
import OrchestraTesting
import Testing

/// Tests replaying workflows that an older build started against a new build.
@Suite(.timeLimit(.minutes(5))) struct WorkflowReplayerTests {
    private struct Review: Workflow {
        var topic: String

        func run(_ context: WorkflowContext) async throws -> String {
            let draft = try await context.runAgent(named: "writer", topic, step: "draft")
            _ = try await context.requestApproval(
                "Publish?", details: draft, approvers: "editors", timeout: .hours(2), step: "approval")
            return draft
        }
    }

    /// A version of `Review` with a different first step.
    private struct Renamed: Workflow {
        static let name = "Review"
        var topic: String

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: "writer", topic, step: "text")
        }
    }

    /// A version of `Review` with an extra step that no running workflow has reached yet.
    private struct Longer: Workflow {
        static let name = "Review"
        var topic: String

        func run(_ context: WorkflowContext) async throws -> String {
            let draft = try await context.runAgent(named: "writer", topic, step: "draft")
            _ = try await context.requestApproval(
                "Publish?", details: draft, approvers: "editors", timeout: .hours(2), step: "approval")
            return try await context.runAgent(named: "writer", "shorter: \(draft)", step: "shorten")
        }
    }

    private struct Second: Workflow {
        static let name = "Review"
        static let version = 2

        func run(_ context: WorkflowContext) async throws -> String { "" }
    }

    private struct Payment: Codable { var cents: Int }
    private struct TippedPayment: Codable { var cents, tip: Int }

    private struct Bill<Paid: Codable & Sendable>: Workflow {
        static var name: String { "Bill" }

        func run(_ context: WorkflowContext) async throws -> String {
            _ = try await context.waitForSignal("paid", as: Paid.self)
            return try await context.waitForSignal("sent")
        }
    }

    /// Without this detail, the error would not point to the changed type.
    @Test func reportsPayloadThatNoLongerDecodes() async throws {
        let cluster = try await TestCluster(Application(workflows: [Bill<Payment>.self]))
        let bill = try await cluster.client.start(Bill<Payment>())
        try await bill.signal("paid", Payment(cents: 990))
        try await cluster.advance(by: .zero)
        let report = try await WorkflowReplayer(
            cluster.client, [Summarize.self, Schedule.self] + [Bill<TippedPayment>.self]
        )
        .run(timeout: .seconds(60))
        let problem = report.findings.first?.problem.message ?? ""
        #expect(problem.contains(#"the journal has step "sent""#) && problem.contains(#"needs "tip""#), "\(problem)")
    }

    /// A workflow whose steps are fast individually, but take a quarter of a second in total.
    private struct ManySteps: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            for number in 1...25 {
                _ = try await context.runAgent(named: "writer", "", step: "\(number)")
                usleep(10_000)
            }
            return try await context.requestApproval(
                "Enough?", approvers: "editors", timeout: .hours(2), step: "enough"
            ).note ?? ""
        }
    }

    @Test func longReplayIsNotReportedAsBlocked() async throws {
        let cluster = try await TestCluster(
            Application(workflows: [ManySteps.self], agents: [Agent("writer") { _ in "" }]))
        try await cluster.client.start(ManySteps(), id: "many")
        try await cluster.advance(by: .seconds(1))
        let report = try await WorkflowReplayer(cluster.client, [Summarize.self, Schedule.self] + [ManySteps.self])
            .run(timeout: .seconds(60))
        #expect(report.count == 1)
        #expect(report.findings.isEmpty, "\(report.findings.map(\.problem))")
    }

    @Test func findsWorkflowsThatWouldBeSuspended() async throws {
        let cluster = try await TestCluster(
            Application(workflows: [Review.self], agents: [Agent("writer") { "about \($0.input)" }]))
        for number in 1...3 { try await cluster.client.start(Review(topic: "\(number)"), id: "review-\(number)") }
        try await cluster.advance(by: .seconds(1))
        try await cluster.client.workflow(Review.self, id: "review-3").cancel()

        func check(_ workflows: [any Workflow.Type]) async throws -> WorkflowReplayer.Report {
            try await WorkflowReplayer(cluster.client, [Summarize.self, Schedule.self] + workflows).run(
                timeout: .seconds(5))
        }
        for same in [Review.self, Longer.self] as [any Workflow.Type] {
            let report = try await check([same])
            #expect(report.count == 2)
            #expect(report.findings.isEmpty, "\(report.findings.map(\.problem))")
        }
        let renamed = try await check([Renamed.self])
        #expect(Set(renamed.findings.map(\.workflow.workflowID)) == ["review-1", "review-2"])
        #expect(renamed.findings.allSatisfy { $0.problem.message.contains("the journal has step \"draft\"") })
        #expect(try await check([Second.self]).findings.first?.problem.message.contains("version 1") == true)
        #expect(try await check([]).findings.count == 2)
        // The replays did not change the workflows.
        #expect(
            try await cluster.client.workflows(matching: WorkflowFilter(name: "Review", statuses: [.running])).workflows
                .count == 2)
    }
}
