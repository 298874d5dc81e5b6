import OrchestraTesting
import Testing

/// Tests a workflow that has the id of an expired one, whose children still exist.
@Suite(.timeLimit(.minutes(5))) struct ReusedIDTests {
    struct Child: Workflow {
        func run(_ context: WorkflowContext) async throws -> String { try await context.waitForSignal("word") }
    }

    struct Parent: Workflow {
        static var retention: Duration? { .hours(1) }

        func run(_ context: WorkflowContext) async throws -> String {
            do {
                return try await context.executeChildWorkflow(Child(), step: "child")
            } catch {
                _ = try await context.requestApproval("Continue?", approvers: "leads", timeout: .days(1), step: "ask")
                return "asked"
            }
        }
    }

    @Test func aParentNeitherSeesNorDeletesTheChildOfAnEarlierParent() async throws {
        let cluster = try await TestCluster(Application(workflows: [Parent.self, Child.self]))
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        let mallory = try cluster.client(as: Caller(tenant: "acme", user: "mallory"))
        let boss = try cluster.client(as: Caller(tenant: "acme", user: "boss"), canManage: true)
        try await ada.start(Parent(), id: "job")
        try await cluster.advance(by: .seconds(1))
        try await boss.workflow(Child.self, id: "job.0").signal("word", "secret")
        try await cluster.advance(by: .hours(2))

        try await mallory.start(Parent(), id: "job")
        try await cluster.advance(by: .seconds(1))
        #expect(try await cluster.client.pendingApprovals().requests.map(\.contributors) == [[]])
        try await boss.workflow(Parent.self, id: "job").delete()
        try await cluster.advance(by: .seconds(1))
        #expect(try await boss.workflow(Child.self, id: "job.0").result() == "secret")
    }

    @Test func aScheduleDoesNotDeleteTheRunOfAnEarlierSchedule() async throws {
        let cluster = try await TestCluster(Application(workflows: [Child.self]))
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        let mallory = try cluster.client(as: Caller(tenant: "acme", user: "mallory"))
        let boss = try cluster.client(as: Caller(tenant: "acme", user: "boss"), canManage: true)
        let schedule = try Schedule(Child(), cron: "30 6 * * *")
        let earlier = try await ada.start(schedule, id: "daily")
        try await cluster.advance(by: .days(1))
        try await earlier.cancel()
        try await cluster.advance(by: .days(8))

        try await mallory.start(schedule, id: "daily")
        try await cluster.advance(by: .days(1))
        try await boss.workflow(Schedule.self, id: "daily").delete()
        try await cluster.advance(by: .seconds(1))
        #expect(try await ada.workflows().workflows.map(\.status) == [.running])
    }
}
