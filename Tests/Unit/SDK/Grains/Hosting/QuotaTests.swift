import OrchestraTestSupport
import OrchestraTesting
import Testing

/// One tenant cannot exhaust a silo's resources.
@Suite(.timeLimit(.minutes(5))) struct QuotaTests {
    struct Waiting: Workflow {
        var text = ""

        func run(_ context: WorkflowContext) async throws -> String { try await context.waitForSignal("word") }
    }

    struct Growing: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            for round in 1...100 { _ = try await context.runAgent(named: "writer", "", step: "\(round)") }
            return 100
        }
    }

    struct Store: Grain, Codable {
        static let type: GrainType = "store"
        static let texts = DurableList<String>("texts")

        struct Add: GrainCommand {
            typealias Reply = Int
            var text: String
        }

        struct Delete: GrainCommand { typealias Reply = NoReply }

        static let handlers = Handlers<Self> {
            texts
            Command(Add.self) { _, add, turn in try turn.append(add.text, to: texts) }
            Command(Delete.self) { _, _, turn in
                turn.deleteState()
                return NoReply()
            }
        }
    }

    private let large = String(repeating: "x", count: 100_000)

    /// Returns a cluster whose default quotas are 1 MiB of storage and 10 schedules per tenant.
    private func makeCluster() async throws -> TestCluster {
        var limits = GrainLimits()
        limits.maximumSiloStateBytes = 4 << 20
        return try await TestCluster(
            Application(
                grains: [Store.self], workflows: [Waiting.self, Growing.self, Confirming.self],
                agents: [Agent("writer") { [large] _ in large }]), limits: limits)
    }

    /// Returns how many of 30 concurrent additions were accepted.
    private func fill(_ client: OrchestraClient) async -> Int {
        await withTaskGroup(of: Bool.self) { group in
            for _ in 0..<30 {
                group.addTask { (try? await client.grain(Store.self, key: "s").send(Store.Add(text: large))) != nil }
            }
            return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
    }

    @Test func aTenantOverItsQuotaAffectsOnlyItself() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let waiting = try await ada.start(Waiting())
        #expect(await fill(ada) == 10)
        await expectError(.quotaExceeded) { try await ada.start(Waiting(text: large)) }
        await expectError(.quotaExceeded) { try await waiting.signal("junk", large) }
        try await cluster.client(as: Caller(tenant: "other", user: "bob")).start(Waiting(text: large))
        try await waiting.cancel()
        _ = try await ada.grain(Store.self, key: "s").send(Store.Delete())
        try await cluster.advance(by: .seconds(1))
        try await ada.start(Waiting(text: large))
    }

    struct Confirming: Workflow {
        func run(_ context: WorkflowContext) async throws -> Bool {
            try await context.requestConfirmation("Sure?", timeout: .days(1), step: "sure").isApproved
        }
    }

    @Test func aDecisionOverTheQuotaMustBeSmall() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let confirming = try await ada.start(Confirming())
        _ = await fill(ada)
        await expectError(.quotaExceeded) {
            try await confirming.submitApproval("sure", Approval(isApproved: true, note: large))
        }
        try await confirming.submitApproval("sure", Approval(isApproved: true, note: "short"))
    }

    @Test func usageSurvivesARestart() async throws {
        let cluster = try await makeCluster()
        _ = await fill(try cluster.user("ada"))
        try await cluster.restart(with: Application(grains: [Store.self]))
        #expect(await fill(try cluster.user("ada")) == 0)
    }

    @Test func callersWithoutATenantHaveNoQuota() async throws {
        let cluster = try await makeCluster()
        #expect(await fill(try cluster.client(as: Caller(user: "ops"))) == 30)
    }

    @Test func suspendsWorkflowFarOverQuotaWithoutDataLoss() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let growing = try await ada.start(Growing())
        _ = await fill(ada)
        try await cluster.advance(by: .seconds(1))
        #expect(try await growing.status().status == .suspended)
        #expect(
            try await cluster.client(as: Caller(tenant: "other", user: "bob")).start(Waiting()).status().status
                == .running)
        try await growing.cancel()
        try await cluster.advance(by: .minutes(2))
        #expect(try await growing.status().status == .cancelled)
        #expect(try cluster.deadLetters.isEmpty)
    }

    @Test func aStartEventOverTheQuotaFailsVisibly() async throws {
        let cluster = try await makeCluster()
        _ = await fill(try cluster.user("ada"))
        let event = WorkflowStartEvent(
            workflowId: "~acme~w", workflow: "Waiting", input: large, acceptedAt: cluster.now)
        try cluster.publish(event, to: .workflowStartEvents, key: event.workflowId)
        let status = try await cluster.client.workflow(Waiting.self, id: event.workflowId).status()
        #expect(status.status == .failed && status.error?.contains("quota") == true)
    }

    @Test func unreadSignalsAreBoundedByBytes() async throws {
        let cluster = try await makeCluster()
        let waiting = try await cluster.client.start(Waiting())
        for _ in 0..<5 { try await waiting.signal("junk", large) }
        await expectError(.quotaExceeded) { try await waiting.signal("junk", large) }
        try await waiting.signal("word", large)
        #expect(try await waiting.result() == large)
    }

    @Test func aFullSiloStillCancels() async throws {
        let cluster = try await makeCluster()
        let waiting = try await cluster.client.start(Waiting())
        while await fill(cluster.client) > 0 {}
        await expectError(.overloaded) { try await waiting.signal("word", "") }
        try await waiting.cancel()
        #expect(try await waiting.status().status == .cancelled)
    }

    @Test func schedulesAreLimitedPerTenant() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let yearly = try Schedule(Waiting(), cron: "@yearly")
        for number in 0...10 { try await ada.start(yearly, id: "s\(number)") }
        try await cluster.advance(by: .zero)
        #expect(
            try await ada.workflows(matching: WorkflowFilter(name: "schedule", statuses: [.failed])).workflows.map(
                \.workflowID) == ["~acme~s10"])
        try await ada.workflow(Schedule.self, id: "s0").cancel()
        try await cluster.advance(by: .zero)
        try await ada.start(yearly, id: "again")
        try await cluster.advance(by: .zero)
        #expect(
            try await ada.workflows(matching: WorkflowFilter(name: "schedule", statuses: [.running])).workflows.count
                == 10)
    }

    @Test func aScheduleCannotStartSchedules() throws {
        let inner = try Schedule(Waiting(), cron: "@daily")
        #expect(throws: OrchestraError.self) { try Schedule(inner, cron: "@daily") }
    }
}
