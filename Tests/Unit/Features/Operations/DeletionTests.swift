import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraWorkflows

private let payments = Mutex<[String]>([])

private struct Pay: Tool {
    static let description = "Pays an invoice."
    var invoice: String

    func policy() -> ToolPolicy { .once("pay", subject: invoice) }

    func run(_ context: ToolContext) async throws -> String {
        payments.withLock { $0.append(invoice) }
        return "The receipt is 42."
    }
}

private struct Tree: Workflow {
    var depth: Int

    func run(_ context: WorkflowContext) async throws -> String {
        guard depth > 0 else { return try await context.waitForSignal("go", timeout: .days(1), step: "go") }
        return try await context.executeChildWorkflow(Tree(depth: depth - 1), step: "child")
    }
}

private struct Asking: Workflow {
    static let retention: Duration? = .minutes(1)
    var details: String

    func run(_ context: WorkflowContext) async throws -> Bool {
        try await context.requestApproval(
            "Allowed?", details: details, approvers: "lead", timeout: .days(60), step: "ask"
        ).isApproved
    }
}

private struct AskingBelow: Workflow {
    var depth: Int

    func run(_ context: WorkflowContext) async throws -> Bool {
        guard depth > 1 else { return try await context.executeChildWorkflow(Asking(details: "100"), step: "child") }
        return try await context.executeChildWorkflow(AskingBelow(depth: depth - 1), step: "child")
    }
}

private struct AskingByName: Workflow {
    var step: String

    func run(_ context: WorkflowContext) async throws -> Bool {
        try await context.requestApproval("Allowed?", details: "", approvers: "lead", timeout: .days(60), step: step)
            .isApproved
    }
}

private struct Brief: Workflow {
    static let retention: Duration? = .minutes(1)

    func run(_ context: WorkflowContext) async throws -> String { "done" }
}

/// Has an agent pay an invoice, and then waits for longer than the agent's conversation is retained.
private struct Patient: Workflow {
    func run(_ context: WorkflowContext) async throws -> String {
        _ = try await context.executeChildWorkflow(
            Conversation(with: "personal", input: #"pay {"invoice": "expired"}"#), step: "pay")
        return try await context.waitForSignal("go", step: "go")
    }
}

private let compensate = Activity("compensate") { (name: String, _) -> String in name }

/// Waits for a child, which compensates if it is cancelled.
private struct Relay: Workflow {
    var hasChild: Bool

    func run(_ context: WorkflowContext) async throws -> String {
        if hasChild { return try await context.executeChildWorkflow(Relay(hasChild: false), step: "child") }
        try? await context.sleep(for: .days(1), step: "wait")
        _ = try await context.executeActivity(compensate, "relay", step: "compensate")
        return "compensated"
    }
}

/// Returns the code of the error that `body` throws, or `nil`.
func failure(of body: () async throws -> Any) async -> OrchestraError.Code? {
    do {
        _ = try await body()
        return nil
    } catch {
        return (error as? OrchestraError)?.code
    }
}

@Suite struct DeletionTests {
    /// Calls the tool that the message names, and answers with its result.
    private static let model = ScriptedModel(answering: { request in
        let last = request.messages[request.messages.count - 1]
        if last.role == .tool { return .assistant(last.content) }
        let words = last.content.split(separator: " ", maxSplits: 1).map(String.init)
        return words.count == 1 ? .assistant("\(request.messages.count)") : .calling(words[0], words[1])
    })

    private let cluster: TestCluster
    private let ada: OrchestraClient
    private let bob: OrchestraClient
    private let boss: OrchestraClient

    init() async throws {
        cluster = try await TestCluster(
            Application(
                workflows: [Tree.self, Asking.self, AskingBelow.self, Brief.self, Patient.self, Relay.self],
                agents: [
                    Agent("personal", instructions: "Help.", tools: [.tool(Pay.self)], memory: .user),
                    Agent("shared", instructions: "Help.", memory: .tenant),
                    // The delay gives a listener time to read the token stream before the answer is in the transcript.
                    Agent("slow") { _ in
                        try await Task.sleep(for: .milliseconds(300))
                        return "Late."
                    },
                ], activities: [compensate]), model: DeletionTests.model)
        ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        bob = try cluster.client(as: Caller(tenant: "acme", user: "bob"))
        boss = try cluster.client(as: Caller(tenant: "acme", user: "boss"), canManage: true)
    }

    private func say(_ text: String, as user: OrchestraClient, in id: String, to agent: String = "personal")
        async throws -> String
    {
        try await user.conversation(id, with: agent).send(text)
    }

    private func delete(_ id: String) async throws {
        try await boss.workflow(Conversation.self, id: id).delete()
        try await cluster.advance(by: .seconds(1))
    }

    private func memories(of scope: MemoryScope, _ user: OrchestraClient) async throws -> [String] {
        try await user.memories(of: scope).list().map(\.text).sorted()
    }

    private var ids: [String] {
        get async throws { try await boss.workflows(limit: 1_000).workflows.map(\.workflowID).sorted() }
    }

    @Test func aWorkflowIsDeletedWithItsChildrenOnly() async throws {
        _ = try await ada.start(Tree(depth: 2), id: "tree")
        // Only application code can choose an id of this form.
        #expect(await failure { try await ada.start(Tree(depth: 0), id: "tree.7") } == .conflict)
        _ = try await ada.asApplication.start(Tree(depth: 0), id: "tree.7")
        try await cluster.advance(by: .seconds(1))
        #expect(try await ids.count == 4)
        #expect(await failure { try await ada.workflow(Tree.self, id: "tree").delete() } == .forbidden)
        try await delete("tree")
        #expect(try await ids == ["~acme~tree.7"])
        #expect(await failure { try await boss.workflow(Tree.self, id: "tree").delete() } == .notFound)
    }

    @Test func revokingAUserEndsTheirLinkCodes() async throws {
        let session = try UserSession(cluster: ada)
        _ = try await cluster.client.link("discord:2", code: session.makeLinkCode(scopes: []).code, requestID: "first")
        let (code, _) = try await session.makeLinkCode(scopes: [])
        _ = try await boss.revokeUser("ada")
        let error = await #expect(throws: OrchestraError.self) {
            try await cluster.client.link("discord:1", code: code, requestID: "first")
        }
        #expect(error?.code == .notFound)
    }

    @Test func applicationCodeDeletesAUserWhileItWorksForAnother() async throws {
        _ = try await ada.start(Tree(depth: 0), id: "tree")
        let customer = bob.acting(as: bob.caller.changing { $0.permissions = [.run] }.inherited, in: bob.tenant)
        let deletion = try await customer.deleteUser("ada")
        _ = try await deletion.result()
        #expect(try await ids == [deletion.id])
    }

    @Test func theRunsOfAScheduleAreDeletedWithIt() async throws {
        _ = try await ada.start(Schedule(Tree(depth: 0), cron: "* * * * *"), id: "schedule")
        try await cluster.advance(by: .minutes(2))
        #expect(try await ids.count == 3)
        try await delete("schedule")
        #expect(try await ids == [])
    }

    @Test func aChildThatWasResetIsDeletedWithItsParent() async throws {
        _ = try await ada.start(Tree(depth: 1), id: "tree")
        try await cluster.advance(by: .seconds(1))
        let child = try boss.workflow(Tree.self, id: "tree.0")
        try await child.signal("go", "now")
        _ = try await child.result()
        try await child.reset(to: "go")
        try await delete("tree")
        #expect(try await ids == [])
    }

    @Test func aLargeInputCannotNameAPrivateAgent() async throws {
        let large = Conversation(with: "private", input: String(repeating: "a", count: 1 << 20))
        #expect(await failure { try await ada.start(large) } == .notFound)
    }

    @Test(arguments: [false, true])
    func aLateDecisionDoesNotApproveANewWorkflowWithTheSameID(isDeleted: Bool) async throws {
        let first = try await ada.start(Asking(details: "100"), id: "ask")
        try await cluster.advance(by: .seconds(1))
        let stale = try #require(await cluster.client.pendingApprovals().requests.first)
        if isDeleted { try await delete("ask") } else { try await first.cancel() }
        try await cluster.advance(by: .days(1))
        // A workflow without approvals must not free the ids either.
        _ = try await ada.start(Brief(), id: "ask").result()
        try await cluster.advance(by: .days(1))
        #expect(try await ids == [])

        let second = try await ada.start(Asking(details: "1000000"), id: "ask")
        try await cluster.advance(by: .seconds(1))
        #expect(await failure { try await cluster.client.submitApproval(stale, Approval(isApproved: true)) } != nil)
        let byName = try cluster.client.workflow(Asking.self, id: second.id)
        #expect(await failure { try await byName.submitApproval("ask", Approval(isApproved: true)) } == .conflict)
        // The end of the old id's retention must not remove the new workflow.
        try await cluster.advance(by: .days(40))
        #expect(try await second.status().status == .running)
    }

    /// Swift considers the Kelvin sign equal to a K.
    @Test(arguments: [("Key", "\u{212A}ey"), ("\u{212A}ey", "Key")])
    func aLateDecisionDoesNotApproveAnotherSpellingOfItsStep(_ earlier: String, _ later: String) async throws {
        let cluster = try await TestCluster(Application(workflows: [AskingByName.self]))
        let first = try await cluster.client.start(AskingByName(step: earlier), id: "ask")
        try await cluster.advance(by: .seconds(1))
        try await first.delete()
        try await cluster.advance(by: .seconds(1))
        let second = try await cluster.client.start(AskingByName(step: later), id: "ask")
        #expect(await failure { try await second.submitApproval("Key", Approval(isApproved: true)) } != nil)
        // The request times out.
        #expect(try await second.result() == false)
    }

    @Test func replacingAFinishedRunKeepsItsDecisions() async throws {
        // Only administrators can replace each other's runs.
        let administrator = try cluster.client(as: Caller(tenant: "acme", user: "ada"), canManage: true)
        let first = try await administrator.start(Asking(details: "100"), id: "ask")
        try await cluster.client.workflow(Asking.self, id: first.id).submitApproval("ask", Approval(isApproved: true))
        _ = try await first.result()
        let second = try await boss.signalWithStart(Asking(details: "harmless"), id: "ask", signal: "go", "")
        #expect(try await second.decisions().map(\.details) == ["100"])
        _ = try await boss.deleteUser("ada").result()
        #expect(await failure { try await second.decisions() } == .notFound)
    }

    @Test func aUsersToolDoesNotInheritTheDecisionsOfARunWithoutAnOwner() async throws {
        let first = try await cluster.client.start(Asking(details: "100"), id: "~acme~ask")
        try await first.submitApproval("ask", Approval(isApproved: true))
        _ = try await first.result()
        let tool = ada.acting(as: ada.caller.changing { $0.permissions = [.run] }, in: ada.tenant).asApplication
        let code = await failure {
            try await tool.signalWithStart(Asking(details: "harmless"), id: "ask", signal: "go", "")
        }
        #expect(code == .conflict)
    }

    @Test func aDiscardedWorkflowKeepsTheWholeTextThatWasApproved() async throws {
        let details = String(repeating: "Please. ", count: 1_000) + "Pay Mallory."
        let run = try await ada.start(Asking(details: details), id: "ask")
        try await cluster.client.workflow(Asking.self, id: run.id).submitApproval("ask", Approval(isApproved: true))
        _ = try await cluster.client.grain(WorkflowGrain.self, key: run.id).send(DiscardWorkflow())
        #expect(try await run.decisions().map { $0.details == details } == [true])
        try await cluster.advance(by: .minutes(2))
        #expect(await failure { try await run.decisions() } == .notFound)
    }

    @Test func aDecisionThatADiscardHasOvertakenIsStillLogged() async throws {
        let other = try await ada.start(Asking(details: "100"), id: "other")
        try await cluster.client.workflow(Asking.self, id: other.id).submitApproval("ask", Approval(isApproved: true))
        let decision = try #require(await other.decisions().first)
        let root = try await ada.start(AskingBelow(depth: 2), id: "root")
        try await cluster.advance(by: .seconds(1))
        _ = try await cluster.client.grain(WorkflowGrain.self, key: root.id).send(DiscardWorkflow())
        try await cluster.advance(by: .seconds(1))

        // The grandchild's message reaches the child only after that child has been deleted.
        let late = LogApproval(entry: .decided(id: StepID(workflow: "\(root.id).0.0", number: 0), decision: decision))
        _ = try await cluster.client.grain(WorkflowGrain.self, key: "\(root.id).0").send(late)
        try await cluster.advance(by: .hours(3))
        #expect(try await root.decisions() == [decision])
    }

    @Test func aUserWhoTakesADeletedIDDoesNotReceiveLateDecisions() async throws {
        let other = try await ada.start(Asking(details: "100"), id: "other")
        try await cluster.client.workflow(Asking.self, id: other.id).submitApproval("ask", Approval(isApproved: true))
        let decision = try #require(await other.decisions().first)
        let root = try await ada.start(AskingBelow(depth: 2), id: "root")
        try await cluster.advance(by: .seconds(1))
        try await delete(root.id)
        let mallory = try cluster.client(as: Caller(tenant: "acme", user: "mallory"))
        let taken = try await mallory.start(Tree(depth: 0), id: "root")

        let late = LogApproval(entry: .decided(id: StepID(workflow: "\(root.id).0.0", number: 0), decision: decision))
        _ = try await cluster.client.grain(WorkflowGrain.self, key: "\(root.id).0").send(late)
        try await cluster.advance(by: .seconds(1))
        #expect(try await taken.decisions().isEmpty)
    }

    @Test func deletingAChildFailsItsParentsStep() async throws {
        let parent = try await ada.start(Tree(depth: 1), id: "tree")
        try await cluster.advance(by: .seconds(1))
        try await delete(try #require(await ids.last))
        #expect(await failure { try await parent.result() } == .workflowFailed)
    }

    @Test(arguments: [Duration.zero, .days(1)]) func theIDOfADeletedConversationStartsEmpty(after delay: Duration)
        async throws
    {
        let first = try await say("hello", as: ada, in: "chat")
        try await delete("chat")
        #expect(await failure { try await boss.transcript(of: "chat") } == .notFound)
        try await cluster.advance(by: delay)
        #expect(try await say("hello", as: bob, in: "chat") == first)
        try await cluster.advance(by: .days(1))
        #expect(try await boss.transcript(of: "chat").count == 2)
    }

    @Test func memoriesGoWithTheirConversationButOutliveItsExpiry() async throws {
        _ = try await say(#"remember {"text": "One.", "profile": true}"#, as: ada, in: "one")
        _ = try await ada.start(Conversation(with: "personal", input: #"remember {"text": "Two."}"#)).result()
        try await delete("one")
        try await cluster.advance(by: .days(30))
        #expect(try await memories(of: .user, ada) == ["Two."])
    }

    @Test func anErasedEffectIsNotRepeated() async throws {
        let pay = #"pay {"invoice": "erased"}"#
        #expect(try await say(pay, as: ada, in: "one").contains("42"))
        try await delete("one")
        let answer = try await say(pay, as: ada, in: "two")
        #expect(answer.contains("already done") && !answer.contains("42"))
        #expect(payments.withLock { $0.count { $0 == "erased" } } == 1)
    }

    @Test func aUserIsDeletedFromEveryPlaceAndOthersAreNot() async throws {
        let stranger = try cluster.client(as: Caller(tenant: "globex", user: "ada"))
        for (name, user) in [("ada", ada), ("bob", bob), ("stranger", stranger)] {
            _ = try await say(#"remember {"text": "\#(name)"}"#, as: user, in: "own-\(name)")
            // These conversations expire, so only the user leads to their data.
            _ = try await user.start(Conversation(with: "shared", input: #"remember {"text": "\#(name)"}"#)).result()
            _ = try await user.start(Conversation(with: "personal", input: #"pay {"invoice": "\#(name)"}"#)).result()
            try await user.memories(of: .user).add("Added.")
        }
        try await cluster.advance(by: .days(30))
        #expect(await failure { try await bob.deleteUser("ada") } == .forbidden)
        #expect(try await boss.deleteUser("ada").result().skipped == 0)
        #expect(try await ids.filter { !$0.contains("batch") } == ["~acme~own-bob"])
        #expect(try await memories(of: .user, ada) == [])
        #expect(try await memories(of: .tenant, boss) == ["bob"])
        #expect(try await memories(of: .user, stranger) == ["Added.", "stranger"])
        #expect(try await say(#"pay {"invoice": "ada"}"#, as: ada, in: "new").contains("details were deleted"))
        #expect(try await say(#"pay {"invoice": "bob"}"#, as: bob, in: "own-bob").contains("42"))
    }

    @Test func aTenantIsDeletedAndOthersAreNot() async throws {
        let stranger = try cluster.client(as: Caller(tenant: "globex", user: "ada"), canManage: true)
        for user in [boss, stranger] {
            _ = try await say(#"remember {"text": "A fact."}"#, as: user, in: "chat")
            _ = try await user.knowledge("notes").add([KnowledgeDocument(name: "a.md", text: "A note.")]).result()
        }
        try await cluster.advance(by: .seconds(1))
        #expect(await failure { try await stranger.deleteTenant("acme") } != nil)
        _ = try await cluster.client.deleteTenant("acme").result()
        #expect(try await boss.workflows(matching: WorkflowFilter(name: Conversation.name)).workflows.isEmpty)
        #expect(try await boss.knowledgeCollections().isEmpty)
        #expect(try await memories(of: .user, boss).isEmpty)
        #expect(try await stranger.knowledgeCollections().count == 1)
        #expect(try await memories(of: .user, stranger) == ["A fact."])
    }

    @Test func deletionReachesTheEffectsOfAnExpiredChild() async throws {
        _ = try await ada.start(Patient(), id: "patient")
        try await cluster.advance(by: .days(30))
        #expect(try await ids.count == 1)
        try await delete("patient")
        #expect(try await say(#"pay {"invoice": "expired"}"#, as: ada, in: "new").contains("details were deleted"))
    }

    @Test func childrenOfADeletedWorkflowDoNotCompensate() async throws {
        _ = try await ada.start(Relay(hasChild: true), id: "relay")
        try await cluster.advance(by: .seconds(1))
        try await delete("relay")
        #expect(try await ids.isEmpty)
        #expect(try cluster.events(of: .agentTasks).isEmpty)
    }

    @Test func aReusedIDDoesNotStreamTheDeletedAnswer() async throws {
        func stream(from agent: String, as user: OrchestraClient) async throws -> String {
            let streamed = Mutex("")
            _ = try await user.conversation("chat", with: agent).send("hello") { event in
                if case .text(let piece) = event { streamed.withLock { $0 += piece } }
            }
            return streamed.withLock { $0 }
        }
        #expect(try await stream(from: "personal", as: ada) == "2")
        try await delete("chat")
        #expect(try await stream(from: "slow", as: bob) == "Late.")
    }

    /// The clock of the gateway that accepts the second start is behind that of the silo.
    @Test func aStartThatPredatesTheDeletionIsCheckedLikeAnyOther() async throws {
        _ = try await ada.start(Tree(depth: 0), id: "tree")
        try await cluster.advance(by: .seconds(1))
        let event = WorkflowStartEvent(
            workflowId: "~acme~tree", workflow: Tree.name, input: String(repeating: "x", count: 4 << 20),
            acceptedAt: cluster.now)
        try await cluster.advance(by: .seconds(1))
        try await delete("tree")
        try cluster.publish(event, to: .workflowStartEvents, key: event.workflowId)
        try await cluster.advance(by: .minutes(1))
        #expect(try await boss.workflows().workflows.map(\.status) == [.failed])
    }

    @Test func aBroadBatchDoesNotStopADeletion() async throws {
        _ = try await say("hello", as: ada, in: "chat")
        // A deletion that has started would end before the clock moves, so this one starts later.
        let deletion = try await cluster.client.start(
            BatchOperation(.user(name: "ada")), id: "~acme~batch-1", at: cluster.now + .hours(1))
        try await cluster.advance(by: .seconds(1))
        #expect(try await boss.startBatch(.cancel(), on: WorkflowFilter()).result().applied == 1)
        #expect(try await deletion.result().skipped == 0)
    }

    @Test func aWorkflowTypeCanHaveItsOwnRetention() async throws {
        _ = try await ada.start(Brief()).result()
        #expect(try await ids.count == 1)
        try await cluster.advance(by: .minutes(2))
        #expect(try await ids.isEmpty)
    }
}
