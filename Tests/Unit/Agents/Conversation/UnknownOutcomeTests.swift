import Testing

@testable import OrchestraAgents
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraKernel
@testable import OrchestraModels
@testable import OrchestraRecords
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// A conversation asks an operator when it cannot know whether a tool call took effect.
@Suite struct UnknownOutcomeTests {
    /// The journal of a conversation with the agent "desk".
    private struct History {
        var entries: [JournalEntry] = []
        var count = 0

        init(_ conversation: Conversation) throws {
            entries.append(.started(input: try Payload(conversation)))
            add(StepRequest("said", kind: .entries), .success("\((conversation.history ?? []).count + 1)"))
        }

        mutating func add(_ step: StepRequest, _ result: Result<String, OrchestraError>) {
            var step = step
            step.after = count
            count += 1
            let completion = StepCompletion(step.name, at: .now, result.map { Payload(text: $0, isJSON: false) })
            entries += [.stepRequested(step), .event(.completion(completion))]
        }

        mutating func ask(_ step: String, input: String, result: Result<String, OrchestraError>) {
            add(StepRequest(step, kind: .agent, target: "desk", input: input, timeout: .hours(1)), result)
        }

        /// Returns the steps that the conversation requests next.
        func next() async throws -> [StepRequest] {
            let catalog = try WorkflowCatalog(Application.conversations.workflows, retention: .zero, hasThreads: false)
            let origin = GetReplayOrigin.Reply(
                version: 1, firstEntry: 0, settledEvents: count, startedAt: .now, continuations: 0)
            let run = try WorkflowJournal(origin, entries).begin(Conversation.name, id: "c", catalog).run
            defer { run.evict() }
            let progress = await run.settle(limit: 10, bytes: .max)
            if case .suspended(let error) = progress.state { throw error }
            return progress.commands.map(\.request)
        }
    }

    private func payment() throws -> History {
        var history = try History(Conversation(with: "desk", input: "Pay!"))
        let plan = ToolPlan(action: .execute(call: ToolPlan.Execution(plannedBy: "t", kind: .once)))
        let response = ModelResponse(
            message: ChatMessage(.assistant, "", toolCalls: [ToolCall(id: "1", name: "pay", arguments: "{}")]),
            limits: AgentLimits(), plans: [plan])
        history.ask(
            "model 1", input: "{}",
            result: .success(try Payload(ModelTask.Reply(outcome: .responded(response: response))).text))
        history.add(StepRequest("response 1", kind: .entries), .success("2"))
        return history
    }

    @Test(arguments: [OrchestraError.Code.stepTimedOut, .agentFailed])
    func failedStepRequestsOperatorVerdict(code: OrchestraError.Code) async throws {
        var history = try payment()
        history.ask("pay 1", input: "{}", result: .failure(OrchestraError(code, "No worker answered.")))
        #expect(try await history.next().map(\.name) == ["outcome of pay 1"])
    }

    @Test func aStrictApprovalGovernsTheOutcomeEvenIfALenientOneFollows() async throws {
        var history = try payment()
        var step = "pay 1"
        for (group, rule) in [("finance", ApprovalRule.requesterMayReject), ("team", .requesterMayApprove)] {
            let requirement = ApprovalRequirement(approvers: group, timeout: .hours(1), onTimeout: .reject, rule: rule)
            let reply = ToolTask.Reply.needsApproval(
                approval: PendingApproval(requirement: requirement, arguments: "{}"))
            history.ask(step, input: "{}", result: .success(try Payload(reply).text))
            step += ", again"
            let request = try #require(await history.next().first)
            history.add(request, .success(try Payload(Approval(isApproved: true)).text))
        }
        history.ask(step, input: "{}", result: .success(#"{"unknown":{"run":"first","error":"Lost."}}"#))
        #expect(try await history.next().map(\.target) == ["finance"])
    }

    @Test(arguments: [true, false]) func aMiddlewaresApprovalGovernsTheOutcome(hasLenientApproval: Bool) async throws {
        var history = try History(Conversation(with: "desk", input: "Pay!"))
        let call = ToolCall(id: "1", name: "pay", arguments: "{}")
        let plan = ToolPlan(
            action: .execute(call: ToolPlan.Execution(plannedBy: "t", kind: .once)), reviews: [.toolCall])
        let response = ModelResponse(
            message: ChatMessage(.assistant, "", toolCalls: [call]), limits: AgentLimits(), plans: [plan])
        history.ask(
            "model 1", input: "{}",
            result: .success(try Payload(ModelTask.Reply(outcome: .responded(response: response))).text))
        history.add(StepRequest("response 1", kind: .entries), .success("2"))
        let yes = try Payload(Approval(isApproved: true)).text

        // A middleware requires the approval of finance, which the requester can never give.
        var outcome = MiddlewareOutcome(MiddlewareSubject(call: call))
        outcome.verdict = .needsApproval(
            approval: MiddlewareApproval(middleware: "gate", approvers: "finance", timeout: .hours(1), details: "{}"))
        history.ask(
            "review of pay 1", input: "{}",
            result: .success(try Payload(ReviewTask.Reply(outcome: outcome, history: [])).text))
        history.add(try #require(await history.next().first), .success(yes))
        outcome.verdict = .proceed
        history.ask(
            "review of pay 1, again", input: "{}",
            result: .success(try Payload(ReviewTask.Reply(outcome: outcome, history: [])).text))

        var step = "pay 1"
        if hasLenientApproval {
            let lenient = ApprovalRequirement(
                approvers: "team", timeout: .hours(1), onTimeout: .reject, rule: .requesterMayApprove)
            let reply = ToolTask.Reply.needsApproval(approval: PendingApproval(requirement: lenient, arguments: "{}"))
            history.ask(step, input: "{}", result: .success(try Payload(reply).text))
            step += ", again"
            history.add(try #require(await history.next().first), .success(yes))
        }
        history.ask(step, input: "{}", result: .success(#"{"unknown":{"run":"first","error":"Lost."}}"#))
        let request = try #require(await history.next().first)
        #expect(request.name == "outcome of \(step)")
        #expect(request.target == "finance")
        #expect(request.approval?.rule == .othersOnly)
    }

    @Test func theOperatorIsAskedUntilTheOutcomeIsKnown() async throws {
        var history = try payment()
        history.ask("pay 1", input: "{}", result: .success(#"{"unknown":{"run":"first","error":"Lost."}}"#))
        let answer = Approval(resolution: .retry)
        history.add(
            StepRequest("outcome of pay 1", kind: .approval, target: "operators"), .success(try Payload(answer).text))
        history.ask("pay 1, again", input: "{}", result: .success(#"{"unknown":{"run":"second","error":"Lost."}}"#))
        #expect(try await history.next().map(\.name) == ["outcome of pay 1, again"])
    }
}
