import OrchestraTesting
import Testing

@Suite(.timeLimit(.minutes(5))) struct ReplayTests {
    private struct Claim: Workflow {
        static let rate = Activity("rate") { (order: String, _) in Int.random(in: 1...900) }
        static let writer = Agent("writer", instructions: "Write.")
        var order: String

        func run(_ context: WorkflowContext) async throws -> String {
            let cents = try await context.executeActivity(Claim.rate, order, step: "rate")
            let note = try await context.waitForSignal("note")
            try await context.sleep(for: .days(3), step: "cool off")
            let late = try await context.requestApproval("Hurry?", approvers: "lead", timeout: .hours(1), step: "hurry")
            let paid = try await context.runAgent(
                Shop.desk, "refund \(order) \(cents + 1_000_00)", step: "pay", timeout: .days(1))
            return try await
                "\(paid) \(note) \(late.isTimedOut) \(context.runAgent(Claim.writer, "hello", step: "write"))"
        }
    }

    /// Exports a run through JSON, as a file would.
    private func fixture(of id: String, _ cluster: TestCluster) async throws -> RecordedRun {
        try await MessageCoding.decode(RecordedRun.self, from: MessageCoding.encode(cluster.client.recordedRun(of: id)))
    }

    @Test(arguments: [false, true]) func replaysAWorkflowWithItsChildren(runsTools: Bool) async throws {
        let agents = [Shop.desk, Claim.writer]
        let original = try await TestCluster(
            Application(grains: [Ledger.self], workflows: [Claim.self], agents: agents, activities: [Claim.rate]),
            model: Shop.model)
        let claim = try await original.client.start(Claim(order: "7"))
        try await claim.signal("note", "urgent")
        try await original.advance(by: .days(3) + .seconds(5_400))
        let request = try #require(try await original.client.pendingApprovals().requests.first)
        try await original.client.submitApproval(request, Approval(isApproved: true))
        let output = try await claim.result()
        let run = try await fixture(of: claim.id, original)
        let cluster = try await TestCluster(
            replaying: run, in: Application(grains: [Ledger.self], workflows: [Claim.self], agents: agents),
            runsTools: runsTools)
        #expect(try await cluster.replay(run) == output)
        #expect(run.output == output)
        #expect(try await cluster.client.payments == (runsTools ? original.client.payments : []))
    }

    @Test func replaysALongRunningConversationWithItsDecisions() async throws {
        let original = try await Shop.cluster()
        let chat = try await original.client.conversation("chat", with: "desk")
        for (index, isApproved) in [false, true].enumerated() {
            try await chat.post("refund \(index) 200000", messageID: "\(index)")
            try await original.advance(by: .zero)
            let request = try #require(try await original.client.pendingApprovals().requests.first)
            try await original.client.submitApproval(request, Approval(isApproved: isApproved))
            try await original.advance(by: .zero)
        }
        let run = try await fixture(of: "chat", original)
        let cluster = try await TestCluster(
            replaying: run, in: Application(grains: [Ledger.self], agents: [Shop.desk]), runsTools: true)
        #expect(try await cluster.replay(run) == "paid 200000")
        #expect(try await cluster.client.payments == [200_000])
    }

    @Test func approvedCallDoesNotReceiveTheResultOfARejectedOne() async throws {
        let original = try await Shop.cluster()
        let chat = try await original.client.conversation("chat", with: "desk")
        for (index, isApproved) in [false, true].enumerated() {
            try await chat.post("refund 7 200000", messageID: "\(index)")
            try await original.advance(by: .zero)
            let request = try #require(try await original.client.pendingApprovals().requests.first)
            try await original.client.submitApproval(request, Approval(isApproved: isApproved))
            try await original.advance(by: .zero)
        }
        let run = try await fixture(of: "chat", original)
        let cluster = try await TestCluster(replaying: run, in: Application(grains: [Ledger.self], agents: [Shop.desk]))
        try await cluster.replay(run)
        let id = try #require(try await cluster.client.workflows().workflows.first).workflowID
        #expect(try await cluster.client.transcript(of: id).compactMap(\.toolOutcome) == [.rejected, .succeeded])
    }

    private func explore(_ input: String) async throws -> CrashReport<[Int]> {
        try await TestCluster.exploreCrashes(in: { try await Shop.cluster() }) { cluster in
            try await cluster.client.ask(input)
            return try await cluster.client.payments
        }
    }

    @Test func idempotentToolSurvivesEveryCrash() async throws {
        let report = try await explore("limited 1 9000")
        #expect(report.expected == [9000])
        #expect(report.crashCount >= 15)
        #expect(report.failures.isEmpty)
    }

    @Test func findsAToolThatPaysTwice() async throws {
        let failures = try await explore("careless 1 500").failures
        #expect(failures.map { try? $0.outcome.get() } == [[500, 500]])
        #expect(failures.first?.crash.contains("just after it has run careless") == true)
    }
}
