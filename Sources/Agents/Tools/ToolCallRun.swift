import OrchestraCore
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// The steps of one tool call in a workflow: its middleware, its approvals, its execution, and the requests to a person
/// if its outcome is unknown.
struct ToolCallRun {
    /// The prefixes of the conversation's own step names. A tool may have the same name, so its steps need another
    /// prefix.
    private static let reservedStepPrefixes: Set<String> = [
        "model", "response", "round", "summary", "plan", "input", "output",
    ]
    /// The group that resolves an unknown outcome if no group has approved the call.
    private static let defaultResolvers = "operators"
    private static let resolutionTimeout = Duration.days(7)

    static func stepName(of tool: String) -> String { reservedStepPrefixes.contains(tool) ? "tool \(tool)" : tool }

    /// The tokens that a called agent has used.
    private(set) var usage: TokenUsage?
    private(set) var decisions: [MiddlewareDecision] = []
    /// The agent that continues the conversation, if the call is a handoff and was allowed.
    private(set) var handoffTarget: String?

    private let conversation: Conversation
    private let plan: ToolPlan
    private let context: WorkflowContext
    /// The name of the first step that runs the tool.
    private let firstStep: String
    /// The call, with the arguments as middleware and approvers have changed them.
    private var call: ToolCall

    init(conversation: Conversation, call: ToolCall, plan: ToolPlan, step: String, context: WorkflowContext) {
        self.conversation = conversation
        self.call = ToolCall(id: call.id, name: call.name, arguments: call.arguments)
        self.plan = plan
        self.context = context
        firstStep = step
    }

    /// Runs the call.
    ///
    /// - Throws: Only the errors that stop a workflow's steps, such as a cancellation or an interruption.
    mutating func result() async throws -> ToolResult {
        do {
            switch plan.action {
            case .fail(let reason):
                return .failed(reason)
            case .handOff(let target):
                if let replacement = try await reviewCall(before: firstStep) { return replacement }
                handoffTarget = target
                return .handoff
            case .callSubagent(let name, let limits):
                if let replacement = try await reviewCall(before: firstStep) { return replacement }
                let answer = try await ask(name, limits: limits)
                return try await review(answer)
            case .execute(let execution):
                if let approval = execution.approval { call.arguments = approval.arguments }
                let plannedArguments = call.arguments
                if let replacement = try await reviewCall(before: firstStep) { return replacement }
                let result = try await execute(execution, plannedArguments: plannedArguments)
                return try await review(result)
            }
        } catch let error as OrchestraError {
            return .failed(error.message)
        }
    }

    // MARK: Middleware

    /// Runs the middleware for tool calls, and returns the result if the tool must not run.
    private mutating func reviewCall(before step: String) async throws -> ToolResult? {
        guard plan.reviews.contains(.toolCall) else { return nil }
        let review = try await MiddlewareReview(
            ReviewTask(stage: .toolCall, subject: MiddlewareSubject(call: call)), name: step, authorizes: step,
            of: conversation, context)
        decisions += review.decisions
        call.arguments = review.subject.call.arguments
        switch review.verdict {
        case .proceed: return nil
        case .respond(let text): return .succeeded(MessageContent(text))
        case .reject(let reason): return .rejectedByMiddleware(reason)
        case .needsApproval: return .rejected("The call was not approved.")
        }
    }

    /// Runs the middleware for tool results. It can change or withhold the content, but not the outcome.
    private mutating func review(_ original: ToolResult, named name: String? = nil) async throws -> ToolResult {
        guard plan.reviews.contains(.toolResult) else { return original }
        var result = original
        let reason: String
        do {
            let review = try await MiddlewareReview(
                ReviewTask(stage: .toolResult, subject: MiddlewareSubject(result.content, call: call)),
                name: name ?? "the result of \(firstStep)", of: conversation, context)
            decisions += review.decisions
            guard case .reject(let text) = review.verdict else {
                result.content = review.subject.content
                return result
            }
            reason = text
        } catch let error as OrchestraError {
            reason = error.message
        }
        result.content = "The call has ended, but its result was withheld. \(reason)"
        result.citations = []
        return result
    }

    // MARK: Running

    /// Calls another agent as a tool. That agent answers in a separate conversation.
    private mutating func ask(_ agent: String, limits: AgentLimits?) async throws -> ToolResult {
        let arguments = try MessageCoding.decode(AgentTool.SubagentArguments.self, from: Bytes(call.arguments.utf8))
        let child = SubagentCall(
            agent: agent, request: AgentRequest(arguments.input, limits: limits),
            origin: (conversation.origin ?? Origin()).child())
        let answer = try await context.executeChildWorkflow(child, step: firstStep)
        usage = answer.usage
        if answer.isFailure { return .failed(answer.text) }
        return .succeeded(MessageContent(answer.text), citations: answer.citations)
    }

    /// Sends tasks to a worker until the call has ended.
    ///
    /// - Parameter plannedArguments: The arguments for which the plan was made. For other arguments, only the worker
    ///   knows the policy.
    private mutating func execute(_ execution: ToolPlan.Execution, plannedArguments: String) async throws -> ToolResult
    {
        var task = ToolTask(
            name: call.name, callID: "\(execution.plannedBy)/\(firstStep)", arguments: call.arguments,
            origin: conversation.origin)
        var pendingApproval = call.arguments == plannedArguments ? execution.approval : nil
        var plannedArguments = plannedArguments
        var approvalCount = 0
        var step = firstStep
        while true {
            if let approval = pendingApproval.take() {
                approvalCount += 1
                guard approvalCount <= MiddlewareReview.maximumApprovalRequests else {
                    return .rejected("The approvers did not agree on the arguments.")
                }
                if let replacement = try await request(approval, for: &task, before: step) { return replacement }
            }
            // Other arguments may have a stricter policy. A failed lookup must still not wait for an operator.
            let stricterKind: ToolPolicy.Kind = execution.kind == .readOnly ? .idempotent : .once
            let kind = task.arguments == plannedArguments ? execution.kind : stricterKind
            switch try await send(task, to: execution.handler, kind: kind, step: step) {
            case .ended(let result, let notifications):
                if !notifications.isEmpty { try await context.publish(notifications, step: "notifications of \(step)") }
                return result
            case .needsApproval(let approval):
                // The text that the approver sees must be the text that runs.
                if task.arguments == plannedArguments { plannedArguments = approval.arguments }
                call.arguments = approval.arguments
                task.adoptCanonicalArguments(of: approval)
                pendingApproval = approval
            case .paused:
                try await context.waitUntilResumed(task.name, step: "pause of \(step)")
            case .unknown(let run, let error):
                // The requester sees the error, so it passes through the same middleware as a result.
                let shown = try await review(
                    ToolResult(outcome: .unknown, content: "\(error)"), named: "the error of \(step)")
                let answer = try await requestResolution(of: task, error: shown.content.text, step: step)
                guard let choice = answer.resolution else { return .unknown("No operator resolved it in time.") }
                task.resolution = ToolTask.Resolution(choice: choice, run: run, note: answer.note)
            }
            step += ", again"
        }
    }

    /// Waits for an approval and adds it to the task.
    ///
    /// - Returns: The call's result if the tool must not run.
    private mutating func request(
        _ approval: PendingApproval, for task: inout ToolTask, before step: String
    ) async throws -> ToolResult? {
        let requirement = approval.requirement
        let question = "Allow \(conversation.activeAgent) to call \(task.name)?"
        let content = ApprovalContent(
            title: [question, requirement.reason].compactMap(\.self).joined(separator: " "),
            details: approval.arguments, tool: "\(conversation.activeAgent)/\(task.name)")
        let answer = try await context.requestApproval(
            content, approvers: requirement.approvers, timeout: requirement.timeout, onTimeout: requirement.onTimeout,
            rule: requirement.rule, authorizes: step, step: "approval of \(step)")
        guard answer.isApproved else { return .rejected(answer.rejectionReason) }
        call.arguments = answer.edited ?? call.arguments
        task.setArguments(call.arguments)
        task.approvals.append(requirement)
        guard answer.edited != nil else { return nil }
        // An edit must not be a way around the middleware.
        if let replacement = try await reviewCall(before: "\(step), edited") { return replacement }
        task.setArguments(call.arguments)
        return nil
    }

    /// Sends one task to a worker. If its step fails, a call with a side effect may still have taken effect.
    private func send(
        _ task: ToolTask, to handler: String?, kind: ToolPolicy.Kind, step: String
    ) async throws -> ToolTask.Reply {
        do {
            return try await conversation.execute(task, on: handler, step: step, context: context)
        } catch let error as OrchestraError where [.stepTimedOut, .agentFailed].contains(error.code) {
            // The worker would only have recorded the person's answer, so asking again would not help.
            if let resolution = task.resolution, resolution.choice == .failed {
                return .ended(result: resolution.failure)
            }
            switch kind {
            case .readOnly: return .ended(result: .failed(error.message))
            case .idempotent: return .ended(result: .unknown(error.message))
            case .once: return .unknown(run: nil, error: error.message)
            }
        }
    }

    /// Asks the group that last approved the call, or else the operators, what became of it.
    private func requestResolution(of task: ToolTask, error: String, step: String) async throws -> Approval {
        let requirement = task.approvals.last { $0.rule != .requesterOnly }
        var content = ApprovalContent(
            title: "It is unknown whether this was done: \(task.name).", details: task.arguments)
        content.error = error.truncated(toBytes: 2_000)
        return try await context.requestApproval(
            content, approvers: requirement?.approvers ?? ToolCallRun.defaultResolvers,
            timeout: ToolCallRun.resolutionTimeout, onTimeout: .reject,
            rule: requirement?.rule == .requesterMayApprove ? .requesterMayApprove : .othersOnly,
            authorizes: "\(step), again", step: "outcome of \(step)")
    }
}
