import OrchestraCore
import OrchestraTesting
import OrchestraWorkflows
import Testing

/// Tests which notifications are published, and in which transactions.
@Suite(.timeLimit(.minutes(5))) struct NotificationTests {
    struct Ship: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.notify("order.shipped", title: "Shipped", data: ["parcel": 7], step: "notify")
            try await context.sleep(for: .minutes(1), step: "wait")
            return "done"
        }
    }

    struct Ask: Workflow {
        func run(_ context: WorkflowContext) async throws -> Bool {
            try await context.requestApproval(
                "May I?", approvers: "lead", timeout: .hours(1),
                onTimeout: .escalate(to: "manager", timeout: .hours(1)),
                step: "ask"
            ).isApproved
        }
    }

    struct Ping: Tool {
        static let description = "Notifies."
        var mode: String

        func policy() -> ToolPolicy { mode.hasPrefix("once") ? .once("ping", subject: mode) : .readOnly }

        func run(_ context: ToolContext) async throws -> String {
            try context.notify("ping.sent", title: mode)
            guard !mode.hasSuffix("fail") else { throw ToolError("It failed.") }
            return "sent"
        }
    }

    /// Loses the connection, and finds the receipt only if it is asked to search.
    struct Refund: Tool {
        static let description = "Refunds."
        var searches: Bool

        func policy() -> ToolPolicy { .once("refund", subject: "order") }
        func run(_ context: ToolContext) throws -> String { throw OrchestraError(.outcomeUnknown, "Disconnected.") }

        func reconcile(_ context: ToolContext) throws -> EffectOutcome<String> {
            guard searches else { return .unknown }
            try context.notify("refund.paid", title: "Paid")
            return .applied("receipt")
        }
    }

    private func inbox(_ session: UserSession, _ cluster: TestCluster) async throws -> [NotificationEvent] {
        try await cluster.advance(by: .zero)
        return try await session.notifications().entries.map(\.notification)
    }

    @Test func workflowNotifiesOnceDespiteFailedCommitsAndRestarts() async throws {
        let cluster = try await TestCluster(Application(workflows: [Ship.self]))
        let session = try cluster.session()
        try await session.subscribe(to: ["*"], id: "all")
        cluster.failCommits(2)
        try await cluster.client.start(Ship())
        try await cluster.restart(with: Application(workflows: [Ship.self]))
        try await cluster.advance(by: .minutes(2))
        let received = try await inbox(session, cluster)
        #expect(received.map(\.topic) == ["order.shipped", "workflow.completed"])
        #expect(received.first?.data == ["parcel": 7])
    }

    @Test func approvalIsRequestedEscalatedAndDecidedAtItsTimeout() async throws {
        let cluster = try await TestCluster(Application(workflows: [Ask.self]))
        let ada = Caller(tenant: "acme", user: "ada")
        let bob = Caller(tenant: "acme", user: "bob")
        for user in [ada, bob] { try await cluster.session(of: user).subscribe(to: ["approval.*"], id: "approvals") }
        try await cluster.client(as: ada).start(Ask())
        try await cluster.advance(by: .hours(3))
        let received = try await inbox(cluster.session(of: ada), cluster)
        #expect(received.map(\.topic) == ["approval.requested", "approval.escalated", "approval.decided"])
        #expect(received.map { $0.data["approvers"] } == ["lead", "manager", "manager"])
        #expect(received.last?.data["timedOut"] == true)
        #expect(try await inbox(cluster.session(of: bob), cluster).isEmpty)
    }

    @Test func approversLearnThatACancelledWorkflowHasWithdrawnItsRequest() async throws {
        let cluster = try await TestCluster(Application(workflows: [Ask.self]))
        let lead = try cluster.session(of: Caller(user: "lea", groups: ["lead"]))
        try await lead.subscribe(to: ["approval.*"], id: "approvals")
        try await cluster.client.start(Ask()).cancel()
        #expect(try await inbox(lead, cluster).map(\.topic) == ["approval.requested", "approval.withdrawn"])
    }

    @Test func suspensionIsReportedOnceHoweverOftenItIsRetried() async throws {
        let cluster = try await TestCluster(Application(workflows: [Ship.self]))
        let session = try cluster.session()
        try await session.subscribe(to: ["workflow.suspended"], id: "suspended")
        let workflow = try await cluster.client.start(Ship())
        try await cluster.restart(with: Application())
        try await cluster.advance(by: .minutes(10))
        #expect(try await workflow.status().status == .suspended)
        #expect(try await inbox(session, cluster).count == 1)
    }

    @Test func theStepOfAToolDoesNotShowItsNotifications() async throws {
        let agent = Agent("desk", instructions: "Help.", tools: [.tool(Ping.self, isPublic: true)])
        let cluster = try await TestCluster(Application(agents: [agent]))
        let call = try await cluster.client.start(ToolUse("ping", of: "desk", arguments: #"{"mode":"plain"}"#))
        _ = try await call.result()
        let workflow = try cluster.client.grain(WorkflowGrain.self, key: call.id)
        let outputs = try await workflow.query(GetEvents(after: nil)).value.events.compactMap { $0.data["output"] }
        #expect(outputs.contains { $0.jsonText.contains("sent") })
        #expect(!outputs.contains { $0.jsonText.contains("ping.sent") })
    }

    @Test func aReconciledEffectNotifiesTheUserWhoseCallItWas() async throws {
        let agent = Agent("desk", instructions: "Help.", tools: [.tool(Refund.self, isPublic: true)])
        let cluster = try await TestCluster(Application(agents: [agent]))
        let ada = Caller(tenant: "acme", user: "ada")
        let eve = Caller(tenant: "acme", user: "eve")
        let session = try cluster.session(of: ada)
        try await session.subscribe(to: ["refund.*"], id: "refunds")
        for (user, searches) in [(ada, false), (eve, true)] {
            try await cluster.client(as: user).start(
                ToolUse("refund", of: "desk", arguments: #"{"searches":\#(searches)}"#))
            try await cluster.advance(by: .zero)
        }
        #expect(try await inbox(session, cluster).map(\.audience.owner) == [ada.ownerID])
    }

    @Test func toolNotifiesOnlyIfItsResultIsRecorded() async throws {
        let model = ScriptedModel(answering: { request in
            guard let last = request.messages.last, last.role == .user else { return .assistant("Done.") }
            return .calling("ping", #"{"mode":"\#(last.content)"}"#)
        })
        let agent = Agent("desk", instructions: "Help.", tools: [.tool(Ping.self)])
        let cluster = try await TestCluster(Application(agents: [agent]), model: model)
        let session = try cluster.session()
        try await session.subscribe(to: ["ping.*"], id: "pings")
        let chat = try await cluster.client.conversation("chat", with: "desk")
        for mode in ["plain", "fail", "once", "once", "once-fail", "plain"] { _ = try await chat.send(mode) }
        #expect(try await inbox(session, cluster).map(\.title) == ["plain", "once", "plain"])
        #expect(try await session.conversations().map(\.id) == ["chat"])
    }

    @Test func unansweredMessageIsNotRepeatedAfterItsRequestIDExpires() async throws {
        struct Slow: Tool {
            static let description = "Needs an approval."
            func policy() -> ToolPolicy {
                .oncePerCall
                    .requiringApproval(from: "lead", timeout: .days(3))
            }
            func run(_ context: ToolContext) async throws -> String { "done" }
        }
        let model = ScriptedModel(answering: {
            $0.messages.last?.role == .user ? .calling("slow", "{}") : .assistant("No.")
        })
        let cluster = try await TestCluster(
            Application(agents: [Agent("desk", instructions: "Help.", tools: [.tool(Slow.self)])]), model: model)
        let chat = try await cluster.client.conversation("chat", with: "desk")
        for _ in 0..<2 {
            try await chat.post("Go.", messageID: "first")
            try await cluster.advance(by: .days(2))
        }
        #expect(try await chat.messages().count { $0.role == .user } == 1)
    }
}
