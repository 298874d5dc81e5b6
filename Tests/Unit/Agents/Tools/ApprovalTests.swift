import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraKernel
@testable import OrchestraModels
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// An approval authorizes one execution of exactly the action that the approver saw.
@Suite(.timeLimit(.minutes(5))) struct ApprovalTests {
    private let yes = Approval(isApproved: true)

    struct Transfer: Workflow {
        var cents: Int
        var isLinked = false
        var allowsSelfApproval = false

        func run(_ context: WorkflowContext) async throws -> Bool {
            let answer = try await context.requestApproval(
                "Transfer?", details: "\(cents)", approvers: "lead", timeout: .hours(1),
                allowsSelfApproval: allowsSelfApproval,
                authorizes: isLinked ? "pay" : nil, step: "approval")
            if answer.isApproved {
                _ = try await context.send(Bank.Account.self, key: "a", Bank.Account.Pay(cents: cents), step: "pay")
            }
            try await context.sleep(for: .zero, step: "end")
            return answer.isApproved
        }
    }

    @Test func theApproverSeesCanonicalArguments() async throws {
        let cluster = try await Bank.cluster()
        try await cluster.client.askTeller(#"pay { "\u0063ents" : 5e2, "account": "a" }"#)
        #expect(try await cluster.pendingRequest().details == #"{"account":"a","cents":500}"#)
    }

    @Test func rejectsDuplicateArgumentKeys() async throws {
        let cluster = try await Bank.cluster()
        let answer = try await cluster.client.askTeller(#"pay {"\u0063ents":9999,"account":"a","cents":1}"#).result()
        #expect(answer.hasPrefix("Error"))
        #expect(try await cluster.account("a").payments.isEmpty)
    }

    @Test func editedArgumentsAreCheckedAgainstThePolicy() async throws {
        let cluster = try await Bank.cluster()
        let lead = try cluster.user("lea", in: ["lead"])
        let board = try cluster.user("bo", in: ["board"])
        let payment = try await cluster.user("ada").askTeller(#"pay {"account":"a","cents":500}"#)
        try await lead.submitApproval(
            cluster.pendingRequest(), Approval(isApproved: true, edited: #"{"cents":50000,"account":"a"}"#))
        let second = try await cluster.pendingRequest()
        #expect((second.approvers, second.details) == ("board", #"{"account":"a","cents":50000}"#))
        #expect(try await cluster.account("~acme~a").payments.isEmpty)
        await expectError(.forbidden) { try await lead.submitApproval(second, yes) }
        try await board.submitApproval(second, Approval(isApproved: true, edited: #"{"cents":40000,"account":"a"}"#))
        #expect(try await payment.result() == "40000")
    }

    @Test func workerRejectsCallWithoutMatchingGrant() async throws {
        let arguments = #"{"account":"a","cents":500}"#
        let lead = Bank.Pay(account: "a", cents: 500).policy().approvals[0]
        let unapproved = ToolTask(name: "pay", callID: "1", arguments: arguments, expectedKind: .once, origin: nil)
        var confirmed = unapproved
        confirmed.approvals = Bank.Close().policy().approvals
        for task in [unapproved, confirmed] {
            let reply = try await task.run(among: [.tool(Bank.Pay.self)], context: AgentContext())
            #expect(reply == .needsApproval(approval: PendingApproval(requirement: lead, arguments: arguments)))
        }
    }

    @Test func aForkDoesNotReuseThePlanOfAnotherTool() async throws {
        let cluster = try await Bank.cluster()
        let lookUp = try await cluster.client.start(ToolUse("balance", of: "teller", arguments: #"{"account":"a"}"#))
        _ = try await lookUp.result()
        let payment = ToolUse("pay", of: "teller", arguments: #"{"account":"a","cents":5}"#)
        let fork = try await lookUp.fork(from: "balance", with: payment)
        await expectError(.workflowFailed) { _ = try await fork.result() }
        #expect(try await cluster.account("a").payments.isEmpty)
    }

    @Test func forkWithDifferentLongInputCallsModelAgain() async throws {
        let cluster = try await Bank.cluster()
        let padding = String(repeating: " ", count: 5_000)
        let first = try await cluster.client.askTeller(#"pay {"account":"a","cents":1}"# + padding)
        #expect(try await first.result() == "1")
        let other = Conversation(with: "teller", input: #"pay {"account":"a","cents":2}"# + padding)
        #expect(try await first.fork(from: "pay 1", with: other).result() == "2")
    }

    @Test func resetThatRepeatsToolCallRequiresNewApproval() async throws {
        let cluster = try await Bank.cluster()
        let payment = try await cluster.client.askTeller(#"pay {"account":"a","cents":500}"#)
        try await payment.submitApproval("approval of pay 1", Approval(isApproved: true, decidedBy: "lea"))
        _ = try await payment.result()
        try await payment.reset(to: "model 2")
        #expect(try await payment.result() == "500", "this reset does not repeat the call")
        try await payment.reset(to: "pay 1")
        #expect(try await cluster.pendingRequest().pastDecisions.map(\.decision.decidedBy) == ["lea"])
        #expect(try await cluster.account("a").payments == [500])
    }

    @Test func resetToALaterStepOfAToolCallRequiresAllItsApprovals() async throws {
        let cluster = try await Bank.cluster()
        let payment = try await cluster.client.askTeller(#"pay {"account":"a","cents":500}"#)
        try await cluster.client.pauseTool("pay")
        try await payment.submitApproval("approval of pay 1", yes)
        try await cluster.advance(by: .seconds(1))
        try await cluster.client.resumeTool("pay")
        try await cluster.advance(by: .seconds(5))
        _ = try await payment.result()

        try await payment.reset(to: "model 2")
        #expect(try await payment.result() == "500", "this reset does not repeat the call")
        try await payment.reset(to: "pay 1, again")
        #expect(try await cluster.pendingRequest().step == "approval of pay 1")
    }

    @Test(arguments: [false, true]) func aResetOfAWorkflowKeepsOnlyALinkedApproval(isLinked: Bool) async throws {
        let cluster = try await Bank.cluster([Transfer.self])
        let transfer = try await cluster.client.start(Transfer(cents: 5, isLinked: isLinked))
        try await transfer.submitApproval("approval", yes)
        _ = try await transfer.result()
        try await transfer.reset(to: "end")
        try await cluster.advance(by: .zero)
        #expect(try await cluster.client.pendingApprovals().requests.count == (isLinked ? 0 : 1))
        #expect(try await cluster.account("a").payments == [5])
    }

    struct Delegating: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            guard try await context.executeChildWorkflow(Transfer(cents: 0), step: "review") else { return 0 }
            return try await context.send(Bank.Account.self, key: "b", Bank.Account.Pay(cents: 9), step: "pay")
        }
    }

    @Test func anApprovalInAChildWorkflowIsNotReused() async throws {
        let cluster = try await Bank.cluster([Transfer.self, Delegating.self])
        let parent = try await cluster.client.start(Delegating())
        try await cluster.client.submitApproval(cluster.pendingRequest(), yes)
        _ = try await parent.result()
        await expectError(.conflict) { try await parent.reset(to: "pay") }
        await expectError(.conflict) { _ = try await parent.fork(from: "pay") }
        try await parent.reset(to: "review")
        _ = try await cluster.pendingRequest()
        #expect(try await cluster.account("b").payments == [9])
    }

    /// Makes a payment and then fails, like a worker that crashes before it reports the result.
    struct Wire: Tool {
        static let description = "Wires money."
        func policy() -> ToolPolicy {
            .oncePerCall
                .requiringApproval(from: "lead", timeout: .hours(2))
        }

        func run(_ context: ToolContext) async throws -> Int {
            _ = try await context.cluster.grain(Bank.Account.self, key: "w").send(Bank.Account.Pay(cents: 5))
            throw OrchestraError(.unavailable, "The connection was lost.")
        }
    }

    @Test func anApprovedCallWithoutAnEffectIsNotRepeated() async throws {
        let cluster = try await Bank.cluster(agents: [Agent("wirer", instructions: "Wire.", tools: [.tool(Wire.self)])])
        let conversation = try await cluster.client.start(Conversation(with: "wirer", input: "wire"))
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: true))
        try await cluster.advance(by: .minutes(10))
        let outcome = try await cluster.pendingRequest()
        #expect(outcome.step.hasPrefix("outcome of"))
        try await cluster.client.submitApproval(outcome, Approval(isApproved: true))
        #expect(try await conversation.result().contains("was done"))
        #expect(try await cluster.account("w").payments == [5])
    }

    struct Payout: Workflow {
        static let isPublic = false

        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.send(Bank.Account.self, key: "p", Bank.Account.Pay(cents: 9), step: "pay")
        }
    }

    struct Claim: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.executeChildWorkflow(Payout(), step: "payout")
        }
    }

    @Test func usersCannotRunPrivateWorkflowDirectly() async throws {
        let cluster = try await Bank.cluster([Claim.self, Payout.self])
        let max = try cluster.user("max", canManage: true)
        _ = try await max.start(Claim(), id: "claim").result()
        let child = try max.workflow(Payout.self, id: "claim.0")
        await expectError(.forbidden) { try await max.start(Payout()) }
        await expectError(.forbidden) { try await max.start(Schedule(Payout(), cron: "@daily")) }
        await expectError(.forbidden) { try await child.reset(to: "pay") }
        await expectError(.forbidden) { _ = try await child.fork(from: "pay") }
        #expect(try await cluster.account("~acme~p").payments == [9])
    }

    struct Retrying: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            _ = try await context.requestApproval(
                "Pay?", approvers: "lead", timeout: .hours(1), authorizes: "pay", step: "approval")
            return try await context.withRetries("pay", policy: RetryPolicy(maximumAttempts: 2)) {
                try await context.runAgent(named: "flaky", $0, step: $0)
            }
        }
    }

    @Test func resetToRetryOfApprovedStepRequiresNewApproval() async throws {
        let flaky = Agent("flaky") { context in
            guard context.input != "pay" else { throw OrchestraError(.invalidArgument, "The first attempt fails.") }
            return "paid"
        }
        let cluster = try await Bank.cluster([Retrying.self], agents: [flaky])
        let retrying = try await cluster.client.start(Retrying())
        try await retrying.submitApproval("approval", yes)
        _ = try await retrying.result()
        try await retrying.reset(to: "pay, retry 1")
        _ = try await cluster.pendingRequest()
    }

    /// Turns a command into an event, and the event into a transfer.
    struct Orders: Grain, Codable {
        static let type: GrainType = "orders"
        static let placed = StreamName<ListElements>(topic: "orders-placed")

        struct Place: GrainCommand { typealias Reply = NoReply }

        static let handlers = Handlers<Self> {
            Command(Place.self) { _, _, turn in
                try turn.publish(ListElements(elements: []), to: placed, key: turn.key)
                return NoReply()
            }
            On(placed) { _, _, turn in try turn.start(Transfer(cents: 5), id: "transfer") }
        }
    }

    @Test func requesterPropagatesThroughStream() async throws {
        let cluster = try await TestCluster(Application(grains: [Orders.self], workflows: [Transfer.self]))
        let lea = try cluster.user("lea", in: ["lead"])
        _ = try await lea.grain(Orders.self, key: "o").send(Orders.Place())
        await expectError(.forbidden) { try await lea.submitApproval(cluster.pendingRequest(), yes) }
    }

    @Test func aRejectionStaysVisibleAfterResetsAndForks() async throws {
        let cluster = try await Bank.cluster([Transfer.self])
        let transfer = try await cluster.client.start(Transfer(cents: 5))
        try await transfer.submitApproval("approval", Approval(isApproved: false, note: "fraud", decidedBy: "lea"))
        _ = try await transfer.result()
        try await transfer.reset(to: "end")
        #expect(try await transfer.result() == false, "a reset to a later step keeps the rejection")
        for _ in 0..<2 { try await transfer.reset(to: "approval") }
        let again = try await cluster.pendingRequest()
        #expect(again.pastDecisions.map(\.decision.note) == ["fraud"])
        try await cluster.client.submitApproval(again, yes)
        _ = try await transfer.result()
        _ = try await transfer.fork(from: "end")
        #expect(try await cluster.pendingRequest().pastDecisions.map(\.decision.isApproved) == [false, true])
    }

    @Test func aStepNameDoesNotApproveAReplacedRequest() async throws {
        let cluster = try await Bank.cluster([Transfer.self])
        let transfer = try await cluster.client.start(Transfer(cents: 5))
        let read = try await cluster.pendingRequest()
        try await transfer.reset(to: "approval")
        await expectError(.conflict) { try await transfer.submitApproval("approval", yes) }
        await expectError(.conflict) { try await cluster.client.submitApproval(read, yes) }
        #expect(try await cluster.account("a").payments.isEmpty)
    }

    @Test func requesterCanRejectButNotApprove() async throws {
        let cluster = try await Bank.cluster()
        let lea = try cluster.user("lea", in: ["lead"])
        // The request comes from a child workflow.
        let payment = try await lea.askTeller(#"ask_assistant {"input":"pay {\"account\":\"a\",\"cents\":500}"}"#)
        let request = try await cluster.pendingRequest()
        await expectError(.forbidden) { try await lea.submitApproval(request, yes) }
        try await lea.submitApproval(request, Approval(isApproved: false))
        #expect(try await payment.result().hasPrefix("Rejected"))
    }

    @Test func selfApprovalCanBeAllowed() async throws {
        let cluster = try await Bank.cluster([Transfer.self])
        let transfer = try await cluster.user("lea", in: ["lead"]).start(Transfer(cents: 5, allowsSelfApproval: true))
        try await transfer.submitApproval("approval", yes)
        #expect(try await transfer.result())
    }

    @Test func usersWhoResetOrForkAreRequestersToo() async throws {
        let cluster = try await Bank.cluster([Transfer.self])
        let ada = try cluster.user("ada", in: ["lead"])
        let max = try cluster.user("max", in: ["lead"], canManage: true)
        let managed = try await max.workflow(Transfer.self, id: ada.start(Transfer(cents: 5)).id)
        try await managed.reset(to: "approval")
        await expectError(.forbidden) { try await max.submitApproval(cluster.pendingRequest(), yes) }
        try await managed.cancel()
        _ = try await managed.fork(from: "approval")
        for requester in [ada, max] {
            await expectError(.forbidden) { try await requester.submitApproval(cluster.pendingRequest(), yes) }
        }
    }

    @Test func onlyTheRequesterConfirms() async throws {
        let cluster = try await Bank.cluster()
        let ada = try cluster.user("ada")
        let closing = try await ada.askTeller("close")
        let request = try await cluster.pendingRequest()
        await expectError(.forbidden) { try await cluster.user("bob", in: ["requester"]).submitApproval(request, yes) }
        try await ada.submitApproval(request, yes)
        #expect(try await closing.result() == "closed")
    }

    /// Fails on its first run in a way that leaves the outcome unknown.
    struct Book: Tool {
        static let description = "Books a room."
        static let runs = Mutex<[String: Int]>([:])
        var room: String

        func policy() -> ToolPolicy { .once("book", subject: room) }

        func run(_ context: ToolContext) throws -> String {
            let count = Book.runs.withLock { runs in
                runs[room, default: 0] += 1
                return runs[room]
            }
            guard count != 1 else { throw OrchestraError(.outcomeUnknown, "The connection broke.") }
            return "booked"
        }
    }

    @Test func acceptsAnonymousOperatorVerdict() async throws {
        let hotel = Agent("hotel", instructions: "You book rooms.", tools: [.tool(Book.self)])
        let cluster = try await Bank.cluster(agents: [hotel])
        func book(_ room: String, report: Approval) async throws -> String {
            let booking = try await cluster.client.start(
                Conversation(with: "hotel", input: #"book {"room":"\#(room)"}"#))
            try await booking.submitApproval("outcome of book 1", report)
            return try await booking.result()
        }
        #expect(try await book("1", report: Approval(isApproved: false)) == "booked")
        #expect(try await book("2", report: Approval(isApproved: true, note: "Booking X7")).contains("Booking X7"))
        #expect(Book.runs.withLock { $0 } == ["1": 2, "2": 1])
    }
}
