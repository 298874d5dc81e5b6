import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraAgents
@testable import OrchestraWorkflows

/// A call follows the policy of the arguments that run, even if the arguments or the tool have changed since its plan.
@Suite(.timeLimit(.minutes(5))) struct ToolPlanTests {
    /// Cannot reach its database, so the step of every call fails.
    struct Statement: Tool {
        static let description = "Runs a statement."
        var verb: String

        func policy() -> ToolPolicy {
            switch verb {
            case "insert": .oncePerCall
            case "update": .idempotentPerCall
            default: .readOnly
            }
        }

        func run(_ context: ToolContext) throws -> String {
            throw OrchestraError(.unavailable, "The database is down.")
        }

        func reconcile(_ context: ToolContext) throws -> EffectOutcome<String> {
            throw OrchestraError(.unavailable, "The database is down.")
        }
    }

    /// Needs a second approval for a large amount, and pays every time it runs.
    struct Credit: Tool {
        static let description = "Credits an account."
        var cents: Int

        func policy() -> ToolPolicy {
            .idempotentPerCall
                .requiringApproval(from: "lead", timeout: .hours(1))
                .requiringApproval(from: "board", timeout: .hours(1), if: cents >= 10_000)
        }

        func run(_ context: ToolContext) async throws -> Int {
            try await context.cluster.grain(Bank.Account.self, key: "c").send(Bank.Account.Pay(cents: cents))
        }
    }

    private func start(_ message: String, changedTo arguments: String? = nil) async throws -> (
        cluster: TestCluster, run: WorkflowHandle<Conversation>
    ) {
        let middleware = arguments.map { arguments in Middleware.toolCall("rewrite") { _, _ in .change(arguments) } }
        let clerk = Agent(
            "clerk", instructions: "", tools: [.tool(Statement.self), .tool(Credit.self)],
            middleware: middleware.map { [$0] } ?? [])
        let cluster = try await Bank.cluster(agents: [clerk])
        return (cluster, try await cluster.client.start(Conversation(with: "clerk", input: message)))
    }

    // MARK: Changed arguments

    @Test(arguments: [("count", ToolOutcome.failed, false), ("update", .unknown, false), ("insert", .unknown, true)])
    func failedStepFollowsThePolicyOfTheChangedArguments(verb: String, outcome: ToolOutcome, asksOperator: Bool)
        async throws
    {
        let (cluster, run) = try await start(#"statement {"verb":"select"}"#, changedTo: #"{"verb":"\#(verb)"}"#)
        _ = try await run.result()
        let steps = try await cluster.client.history(of: run.id).steps
        #expect(steps.contains { $0.request.kind == .approval } == asksOperator)
        #expect(try await cluster.client.transcript(of: run.id).compactMap(\.toolOutcome) == [outcome])
    }

    @Test func laterApproverSeesTheCanonicalFormOfAnEdit() async throws {
        let (cluster, run) = try await start(#"credit {"cents":5}"#)
        let edit = Approval(isApproved: true, edited: #"{ "cents" : 2e4 }"#)
        try await cluster.client.submitApproval(cluster.pendingRequest(), edit)
        let request = try await cluster.pendingRequest()
        #expect(request.approvers == "board" && request.details == #"{"cents":20000}"#)
        // Sending the same text back is not an edit, so the lead's approval still counts.
        try await cluster.client.submitApproval(request, Approval(isApproved: true, edited: request.details))
        #expect(try await run.result() == "20000")
    }

    @Test func resetDoesNotRepeatAnApprovedCall() async throws {
        let (cluster, run) = try await start(#"credit {"cents":20000}"#)
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: true))
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: true))
        _ = try await run.result()
        try await run.reset(to: "credit 1, again")
        for group in ["lead", "board"] {
            let request = try await cluster.pendingRequest()
            #expect(request.approvers == group)
            try await cluster.client.submitApproval(request, Approval(isApproved: true))
        }
        #expect(try await run.result() == "20000")
        #expect(try await cluster.account("c").payments == [20_000])
    }

    // MARK: Changed tools

    private func task(_ arguments: String = #"{"verb":"insert"}"#, expecting kind: ToolPolicy.Kind = .once) -> ToolTask
    {
        ToolTask(name: "statement", callID: "1", arguments: arguments, expectedKind: kind, origin: nil)
    }

    @Test func callDoesNotRunUnderAStricterPolicyThanWasPlanned() async throws {
        let task = task(expecting: .idempotent)
        let reply = try await task.run(among: [.tool(Statement.self)], context: AgentContext())
        #expect(reply == .stricterThanExpected(kind: .once))
    }

    @Test func taskForARemovedToolDoesNotReportThatTheCallFailed() async throws {
        await expectError(.notFound) { _ = try await task().run(among: [], context: AgentContext()) }
    }

    @Test func retryWithArgumentsThatAreNoLongerValidDoesNotReportThatTheCallFailed() async throws {
        await expectError(.invalidArgument) {
            _ = try await task("{}").run(among: [.tool(Statement.self)], context: AgentContext(attempt: 2))
        }
    }

    @Test(arguments: [(OutcomeResolution.happened, ToolOutcome.succeeded), (.failed, .failed)], [true, false])
    func resolutionCountsIfTheCallCanNoLongerBeDecoded(
        answer: (choice: OutcomeResolution, outcome: ToolOutcome), isRemoved: Bool
    ) async throws {
        var task = task("{}")
        task.resolution = ToolTask.Resolution(choice: answer.choice)
        let reply = try await task.run(among: isRemoved ? [] : [.tool(Statement.self)], context: AgentContext())
        guard case .ended(let result, _) = reply else {
            Issue.record("The reply is \(reply).")
            return
        }
        #expect(result.outcome == answer.outcome)
    }
}
