import Logging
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
    /// The name of the first step that runs the tool. All approvals of the call authorize the action with this name.
    private let firstStep: String
    /// The call, with the arguments as middleware and approvers have changed them.
    private var call: ToolCall
    /// The requirements under which people have approved the current arguments.
    private var approvals: [ApprovalRequirement] = []
    /// The group that has approved the call because a middleware required it. It never includes the requester.
    private var middlewareApprovers: String?
    /// Whether an attempt may have run the tool without reporting the outcome.
    private var mayHaveRun = false
    /// The strictest kind of policy that the plan or a worker has reported for the call.
    private var kind = ToolPolicy.Kind.readOnly

    /// Whether the call must not be reported as failed or rejected, because the model would then repeat it.
    private var mayHaveTakenEffect: Bool { mayHaveRun && kind != .readOnly }

    init(conversation: Conversation, call: ToolCall, plan: ToolPlan, step: String, context: WorkflowContext) {
        self.conversation = conversation
        self.call = ToolCall(id: call.id, name: call.name, arguments: call.arguments)
        self.plan = plan
        self.context = context.performing(action: step)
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
                if let replacement = try await reviewCall(before: firstStep) { return replacement }
                let result = try await execute(execution)
                return try await review(result)
            }
        } catch let error as OrchestraError {
            guard mayHaveTakenEffect else { return .failed(error.message) }
            return .unknown("An attempt ended without a result, and the retry could not start. \(error.message)")
        }
    }

    /// Changes the arguments. Approvals of the earlier arguments no longer count.
    private mutating func changeArguments(to arguments: String) {
        guard !arguments.hasSameBytes(as: call.arguments) else { return }
        call.arguments = arguments
        approvals = []
    }

    // MARK: Middleware

    /// Runs the middleware for tool calls, and returns the result if the tool must not run.
    private mutating func reviewCall(before step: String) async throws -> ToolResult? {
        guard plan.reviews.contains(.toolCall) else { return nil }
        let review = try await MiddlewareReview(
            ReviewTask(stage: .toolCall, subject: MiddlewareSubject(call: call)), name: step, authorizes: firstStep,
            of: conversation, context)
        decisions += review.decisions
        middlewareApprovers = review.approvingGroup
        changeArguments(to: review.subject.call.arguments)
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
                name: name ?? "the result of \(firstStep)", authorizes: firstStep, of: conversation, context)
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
        let arguments = try AgentTool.SubagentArguments(parsing: call.arguments)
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
    /// The plan only saves round trips. If the arguments or the tool have changed since then, the worker replies with
    /// the approval or the kind of policy that applies, instead of running the call.
    private mutating func execute(_ execution: ToolPlan.Execution) async throws -> ToolResult {
        var pendingApproval = execution.approval.flatMap { $0.arguments.hasSameBytes(as: call.arguments) ? $0 : nil }
        var approvalCount = 0
        kind = execution.kind
        var resolution: ToolTask.Resolution?
        var step = firstStep
        while true {
            if let approval = pendingApproval.take() {
                approvalCount += 1
                let replacement =
                    approvalCount <= MiddlewareReview.maximumApprovalRequests
                    ? try await request(approval, before: step)
                    : .rejected("The approvers did not agree on the arguments.")
                if let replacement {
                    guard mayHaveTakenEffect else { return replacement }
                    return .unknown("An attempt ended without a result, and the retry was not approved.")
                }
            }
            let task = ToolTask(
                name: call.name, callID: "\(execution.plannedBy)/\(firstStep)", arguments: call.arguments,
                expectedKind: kind, approvals: approvals, mayHaveRun: mayHaveRun, resolution: resolution,
                origin: conversation.origin)
            switch try await send(task, to: execution.handler, step: step) {
            case .ended(let result, let notifications):
                try await publish(notifications, step: "notifications of \(step)")
                return result
            case .needsApproval(let approval):
                // The text that the approver sees must be the text that runs. It is the canonical form of the same
                // call, so the earlier approvals still count.
                call.arguments = approval.arguments
                pendingApproval = approval
            case .stricterThanExpected(let actualKind):
                kind = actualKind
            case .paused:
                try await context.waitUntilResumed(call.name, step: "pause of \(step)")
            case .unknown(let run, let error, let otherCall):
                // The requester sees the error, so it passes through the same middleware as a result.
                let shown = try await review(
                    ToolResult(outcome: .unknown, content: "\(error)"), named: "the error of \(step)")
                let answer: Approval
                do {
                    answer = try await requestResolution(of: otherCall, error: shown.content.text, step: step)
                } catch let error as OrchestraError {
                    return .unknown("No operator could be asked. \(error.message)")
                }
                guard let choice = answer.resolution else { return .unknown("No operator resolved it in time.") }
                resolution = ToolTask.Resolution(
                    choice: choice, run: run, note: answer.note, isAboutOtherCall: otherCall != nil)
                mayHaveRun = false
            }
            step += ", again"
        }
    }

    /// Waits for an approval and records it.
    ///
    /// - Returns: The call's result if the tool must not run.
    private mutating func request(_ approval: PendingApproval, before step: String) async throws -> ToolResult? {
        let requirement = approval.requirement
        let question = "Allow \(conversation.activeAgent) to call \(call.name)?"
        let content = ApprovalContent(
            title: [question, requirement.reason].compactMap(\.self).joined(separator: " "),
            details: approval.arguments, tool: "\(conversation.activeAgent)/\(call.name)")
        let answer = try await context.requestApproval(
            content, approvers: requirement.approvers, timeout: requirement.timeout, onTimeout: requirement.onTimeout,
            rule: requirement.rule, authorizes: firstStep, step: "approval of \(step)")
        guard answer.isApproved else { return .rejected(answer.rejectionReason) }
        if let edited = answer.edited { changeArguments(to: edited) }
        approvals.append(requirement)
        guard answer.edited != nil else { return nil }
        // An edit must not be a way around the middleware.
        return try await reviewCall(before: "\(step), edited")
    }

    /// Sends one task to a worker. If its step fails, a call with a side effect may still have taken effect.
    private mutating func send(_ task: ToolTask, to handler: String?, step: String) async throws -> ToolTask.Reply {
        do {
            let output = try await conversation.output(of: task, on: handler, step: step, context: context)
            // The reply describes only the last attempt, which may not have started the tool.
            if output.attempts > 1 { mayHaveRun = true }
            return try ToolTask.decode(output)
        } catch let error as OrchestraError {
            // The worker would only have recorded the person's answer, so asking again would not help.
            if let result = task.resolution?.result { return .ended(result: result) }
            switch task.expectedKind {
            case .readOnly: return .ended(result: .failed(error.message))
            case .idempotent: return .ended(result: .unknown(error.message))
            case .once, nil: return .unknown(run: nil, error: error.message)
            }
        }
    }

    /// Publishes the notifications of a call that has ended. A failure to do so must not change the call's outcome.
    private func publish(_ notifications: [NotificationEvent], step: String) async throws {
        guard !notifications.isEmpty else { return }
        do {
            try await context.publish(notifications, step: step)
        } catch let error as OrchestraError {
            context.logger.warning("Could not publish the notifications of a tool", metadata: ["error": "\(error)"])
        }
    }

    /// Asks a group that has approved the call, or else the operators, what became of this call or of another one.
    private func requestResolution(of otherCall: ToolTask.OtherCall?, error: String, step: String) async throws
        -> Approval
    {
        var details = call.arguments
        // Channels shorten the error, so the details must have every call that an answer can affect.
        if let earlier = otherCall?.arguments, !earlier.hasSameBytes(as: call.arguments) {
            details = "\(earlier)\n\nA retry runs this call instead:\n\(call.arguments)"
        }
        // A retry runs under all approvals, so the requester may answer only if none of them excludes the requester.
        let strictGroup = approvals.last { $0.rule == .requesterMayReject }?.approvers ?? middlewareApprovers
        let lenientGroup = approvals.last { $0.rule == .requesterMayApprove }?.approvers
        let content = ApprovalContent(
            title: "It is unknown whether this was done: \(call.name).", details: details,
            unknownOutcome: error.truncated(toBytes: 2_000))
        return try await context.requestApproval(
            content, approvers: strictGroup ?? lenientGroup ?? ToolCallRun.defaultResolvers,
            timeout: ToolCallRun.resolutionTimeout, onTimeout: .reject,
            rule: strictGroup == nil && lenientGroup != nil ? .requesterMayApprove : .othersOnly,
            authorizes: firstStep, step: "outcome of \(step)")
    }
}
