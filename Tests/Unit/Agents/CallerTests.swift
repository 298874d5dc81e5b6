import OrchestraTestSupport
import OrchestraTesting
import Testing

/// The caller's identity travels with the work, and confines it to a tenant and an owner.
@Suite(.timeLimit(.minutes(5))) struct CallerTests {
    /// Forwards a payment through a reminder, a one-way command and its reply. Also starts workflows.
    struct Relay: Grain, Codable {
        static let type: GrainType = "relay"
        var target = ""
        var replies: [String] = []

        struct Forward: GrainCommand {
            typealias Reply = NoReply
            var account: String
        }

        struct Start: GrainCommand {
            typealias Reply = NoReply
            var id: String
        }

        struct Read: GrainQuery { typealias Reply = [String] }

        static let handlers = Handlers<Self> {
            Command(Forward.self) { relay, forward, turn in
                relay.target = forward.account
                try turn.schedule("forward", at: turn.now + .seconds(1))
                return NoReply()
            }
            Reminder("forward") { relay, turn in
                try turn.tell(Bank.Account.Pay(cents: 1), to: Bank.Account.type, key: relay.target, replyTo: "paid")
            }
            OnReply("paid", to: Bank.Account.Pay.self) { relay, _, turn in relay.replies.append("\(turn.caller)") }
            Command(Start.self) { _, start, turn in
                try turn.start(Child(), id: start.id)
                return NoReply()
            }
            Query(Read.self) { relay, _ in relay.replies }
        }
    }

    struct Parent: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            try await context.executeChildWorkflow(Child(), step: "child")
        }
    }

    struct Child: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            "\(context.caller), \(try await context.runAgent(named: "who", "", step: "who"))"
        }
    }

    struct Waiting: Workflow {
        func run(_ context: WorkflowContext) async throws -> String { try await context.waitForSignal("word") }
    }

    private func makeCluster() async throws -> TestCluster {
        try await TestCluster(
            Application(
                grains: [Bank.Account.self, Relay.self], workflows: [Parent.self, Child.self, Waiting.self],
                agents: [Bank.teller, Bank.assistant, Agent("who") { "\($0.caller)" }]), model: Bank.model)
    }

    @Test func toolsSeeTheCallerThroughOtherAgents() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.client(
            as: Caller(tenant: "acme", user: "ada", groups: ["staff"], claims: ["plan": "gold"]))
        for message in ["whoAmI", #"ask_assistant {"input":"whoAmI"}"#] {
            #expect(try await ada.askTeller(message).result() == #"acme/ada ["staff"] gold"#)
        }
    }

    @Test func anAgentThatIsUsedAsAToolRefusesAmbiguousArguments() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        let answer = try await ada.askTeller(#"ask_assistant {"input":"whoAmI","input":"Hello."}"#).result()
        #expect(answer.contains("is given twice"))
    }

    @Test func childrenAndTasksInheritTheCaller() async throws {
        let cluster = try await makeCluster()
        #expect(try await cluster.user("ada").start(Parent()).result() == "acme/ada, acme/ada")
        #expect(try await cluster.client.start(Parent()).result() == "anonymous, anonymous")
    }

    @Test func eachMessageRunsAsItsSender() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let max = try cluster.user("max", canManage: true)
        for (client, name) in [
            (ada, "acme/ada"), (max, "acme/max"), (cluster.client, "acme/anonymous"), (ada, "acme/ada"),
        ] {
            let chat = try await client.conversation("~acme~chat", with: "teller", isShared: true)
            #expect(try await chat.send("whoAmI") == "\(name) [] -")
        }
        for client in [max, cluster.client] {
            await expectError(.conflict) { _ = try await client.conversation("~acme~chat", with: "teller") }
        }
    }

    @Test func aReferenceDoesNotSendToALaterConversationWithItsID() async throws {
        let cluster = try await makeCluster()
        let chat = try await cluster.client.conversation("~acme~chat", with: "teller")
        try await cluster.client.workflow(Conversation.self, id: chat.id).delete()
        let taken = try await cluster.user("eve").conversation("chat", with: "teller")

        await expectError(.conflict) { _ = try await chat.send("whoAmI") }
        await expectError(.conflict) { try await chat.post("whoAmI", messageID: "1") }
        await expectError(.conflict) { _ = try await chat.messages() }
        #expect(try await taken.messages().isEmpty)
    }

    @Test func aForkRunsAsTheUserWhoForks() async throws {
        let cluster = try await makeCluster()
        let original = try await cluster.user("ada").askTeller("whoAmI")
        _ = try await original.result()
        let managed = try cluster.user("max", canManage: true).workflow(Conversation.self, id: original.id)
        #expect(try await managed.fork(from: "whoAmI 1").result() == "acme/max [] -")
        try await managed.reset(to: "whoAmI 1")
        #expect(try await managed.result() == "acme/ada [] -")
    }

    @Test func turnsInheritTheCallerAndStayInTheTenant() async throws {
        let cluster = try await makeCluster()
        let relay = try cluster.user("ada").grain(Relay.self, key: "r")
        _ = try await relay.send(Relay.Forward(account: "~other~a"))
        _ = try await relay.send(Relay.Start(id: "~other~w"))
        try await cluster.advance(by: .seconds(2))
        #expect(try await cluster.account("~other~a").payments.isEmpty)
        #expect(try await cluster.account("~acme~~other~a").payers == ["acme/ada"])
        #expect(try await relay.query(Relay.Read()).value == ["acme/ada"])
        #expect(try await cluster.client.workflow(Child.self, id: "~acme~~other~w").result() == "acme/ada, acme/ada")
        await expectError(.forbidden) {
            _ = try await cluster.client.grain(Relay.self, key: "r").send(Relay.Start(id: "~acme~w"))
        }
    }

    @Test func toolsStayInTheTenantUnlessTheyOptOut() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let eve = try cluster.client(as: Caller(tenant: "evil", user: "eve"))
        _ = try await ada.askTeller(#"pay {"account":"a","cents":5}"#).result()
        _ = try await cluster.client.askTeller(#"pay {"account":"a","cents":6}"#).result()
        for account in ["a", "~acme~a"] {
            #expect(try await eve.askTeller(#"balance {"account":"\#(account)"}"#).result() == "[]")
        }
        #expect(try await cluster.client.askTeller(#"balance {"account":"~acme~a"}"#).result().hasPrefix("Error"))
        #expect(try await ada.askTeller(#"balance {"account":"a"}"#).result() == "[5]")
        #expect(try await ada.askTeller(#"balance {"account":"a","isShared":true}"#).result() == "[6]")
    }

    @Test func anEffectIsPerTenantAndItsResultPerUser() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        let eve = try cluster.client(as: Caller(tenant: "evil", user: "eve"))
        for client in [ada, ada, eve] {
            #expect(try await client.askTeller(#"refund {"account":"a"}"#).result() == "7")
        }
        _ = try await ada.askTeller(#"refund {"account":"~acme~a"}"#).result()
        #expect(try await cluster.user("bob").askTeller(#"refund {"account":"a"}"#).result().hasPrefix("Error"))
        #expect(try await cluster.account("~acme~a").payments == [7])
    }

    @Test func onlyOwnersAndManagersChangeAWorkflow() async throws {
        let cluster = try await makeCluster()
        let own = try await cluster.user("ada").start(Waiting(), id: "w")
        let bob = try cluster.user("bob")
        let other = try bob.workflow(Waiting.self, id: "w")
        await expectError(.forbidden) { try await other.signal("word", "bob's") }
        await expectError(.forbidden) { try await other.cancel() }
        await expectError(.forbidden) { try await other.resume() }
        await expectError(.conflict) { try await bob.start(Waiting(), id: "w") }
        await expectError(.forbidden) { try await own.reset(to: "word") }
        await expectError(.forbidden) { _ = try await own.fork(from: "word") }
        #expect(try await other.status().owner == "ada")
        try await cluster.user("max", canManage: true).workflow(Waiting.self, id: "w").signal("word", "max's")
        #expect(try await own.result() == "max's")
    }

    @Test func aScheduleRunsAsItsCreator() async throws {
        let cluster = try await makeCluster()
        let ada = try cluster.user("ada")
        try await ada.start(Schedule(Child(), cron: "@hourly"))
        try await cluster.advance(by: .hours(1))
        let started = try #require(try await ada.workflows(matching: WorkflowFilter(name: "Child")).workflows.first)
        #expect(try await ada.workflow(Child.self, id: started.workflowID).result() == "acme/ada, acme/ada")
    }

    @Test func aKafkaRecordRunsAsTheServiceIdentity() async throws {
        let cluster = try await makeCluster()
        let event = WorkflowStartEvent(
            workflowId: "~acme~k", workflow: "Child", input: "{}", acceptedAt: cluster.now, inputIsJSON: true)
        try cluster.publish(event, to: .workflowStartEvents, key: event.workflowId)
        #expect(try await cluster.client.workflow(Child.self, id: "~acme~k").result() == "acme/kafka, acme/kafka")
    }

    @Test(arguments: [false, true]) func aBudgetIsSharedUnlessItIsPerTenant(perTenant: Bool) async throws {
        let miser = Agent(
            "miser", instructions: "You are a miser.", settings: ExecutionSettings(maxTokens: 1_000),
            budget: Budget(name: "p", limit: .units(0.015), perTenant: perTenant))
        let cluster = try await TestCluster(
            Application(agents: [miser]), model: ScriptedModel { _ in String(repeating: "a ", count: 900) })
        var answers = 0
        for tenant in ["one", "two", "two"] {
            let asked = try await cluster.client(as: Caller(tenant: tenant, user: "u")).start(
                Conversation(with: "miser", input: "x"))
            answers += (try? await asked.result()) == nil ? 0 : 1
        }
        #expect(answers == (perTenant ? 2 : 1))
    }
}
