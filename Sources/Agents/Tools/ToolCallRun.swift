import OrchestraCore
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// The steps of one tool call: its middleware, its approval, its execution, and the requests to an operator if its
/// outcome is unknown.
struct ToolCallRun {
    /// The prefixes of the conversation's own step names. A tool may have the same name, so its steps need another
    /// prefix.
    private static let reservedStepPrefixes: Set<String> = ["model", "round", "summary", "plan", "input", "output"]

    static func stepName(of tool: String) -> String { reservedStepPrefixes.contains(tool) ? "tool \(tool)" : tool }

    /// The tokens that a called agent has used.
    private(set) var usage: TokenUsage?
    /// The passages that the result offers to the model.
    private(set) var citations: [Citation] = []
    private(set) var decisions: [MiddlewareDecision] = []
    /// The agent that continues the conversation, if the call is a handoff and was allowed.
    private(set) var handoffTarget: String?

    private let conversation: Conversation
    private let plan: ModelReply.Plan
    private let context: WorkflowContext
    private let callID: String
    /// The name of the first step that runs the tool.
    private let name: String
    private var task: ToolTask
    /// Whether the call must not be repeated while the outcome of an earlier run is unknown.
    private var isOnce: Bool

    init(
        conversation: Conversation, call: ToolCall, plan: ModelReply.Plan, name: String,
        context: WorkflowContext
    ) {
        self.conversation = conversation
        self.plan = plan
        self.context = context
        callID = call.id
        self.name = name
        task = ToolTask(
            name: call.name, arguments: plan.arguments ?? call.arguments, id: plan.task.map { "\($0)/\(name)" },
            origin: conversation.origin)
        isOnce = plan.isOnce == true
    }

    private var call: ToolCall { ToolCall(id: callID, name: task.name, arguments: task.arguments) }

    /// Runs the call and returns the content that the model receives. A failure is returned as text.
    mutating func result() async throws -> MessageContent {
        if let problem = plan.problem { return "Error: \(problem)" }
        do {
            if let replacement = try await reviewCall(before: name) { return replacement }
            if let target = plan.handoffTarget {
                handoffTarget = target
                return MessageContent(ToolResultText.handoff)
            }
            let content = if let agent = plan.calledAgent { try await ask(agent) } else { try await runTool() }
            return try await reviewResult(content)
        } catch let error as OrchestraError {
            return "Error: \(error.message)"
        }
    }

    /// Runs the middleware for tool calls, and returns the result if the tool must not run.
    private mutating func reviewCall(before step: String) async throws -> MessageContent? {
        guard plan.reviews?.contains(.toolCall) == true else { return nil }
        let review = try await MiddlewareReview(
            ReviewTask(stage: .toolCall, subject: MiddlewareSubject(call: call)), name: step, authorizes: step,
            of: conversation, context)
        decisions += review.decisions
        task.arguments = review.subject.call.arguments
        // An approval allows one execution, even if the task is delivered again after a crash.
        if let approved = review.approvedTask {
            task.id = task.id ?? approved
            isOnce = true
        }
        switch review.verdict {
        case .proceed: return nil
        case .respond(let text): return MessageContent(text)
        case .reject(let reason): return MessageContent(ToolResultText.refusal(reason))
        case .needsApproval: return "Error: The call was not approved."
        }
    }

    private mutating func reviewResult(_ content: MessageContent) async throws -> MessageContent {
        guard plan.reviews?.contains(.toolResult) == true else { return content }
        let reason: String
        do {
            let review = try await MiddlewareReview(
                ReviewTask(stage: .toolResult, subject: MiddlewareSubject(content, call: call)),
                name: "the result of \(name)", of: conversation, context)
            decisions += review.decisions
            guard case .reject(let text) = review.verdict else { return review.subject.content }
            reason = text
        } catch let error as OrchestraError {
            reason = error.message
        }
        citations = []
        // The model must not conclude that the call had no effect.
        return MessageContent(ToolResultText.withheldPrefix + reason)
    }

    /// Calls another agent as a tool. That agent answers in a separate conversation.
    private mutating func ask(_ agent: String) async throws -> MessageContent {
        let request = try MessageCoding.decode(AgentTool.AgentInput.self, from: Bytes(task.arguments.utf8))
        let answer = try await context.executeChildWorkflow(
            SubagentCall(
                agent: agent, request: AgentRequest(request.input, limits: plan.share),
                origin: (conversation.origin ?? Origin()).child()), step: name)
        usage = answer.usage
        citations = answer.citations
        return MessageContent(answer.isFailure ? "Error: \(answer.text)" : answer.text)
    }

    private mutating func runTool() async throws -> MessageContent {
        // If a middleware has changed the arguments, the worker determines which approval they need.
        var required = task.arguments == plan.arguments ? plan.approval : nil
        var step = name
        var requests = 0
        while true {
            if let policy = required {
                requests += 1
                guard requests <= MiddlewareReview.maximumApprovalRequests else {
                    return "Error: The approvers did not agree on the arguments."
                }
                let answer = try await context.requestApproval(
                    "Allow \(conversation.activeAgent) to call \(task.name)?" + (policy.reason.map { " \($0)" } ?? ""),
                    details: task.arguments,
                    approvers: policy.approvers, timeout: policy.timeout, onTimeout: policy.onTimeout,
                    rule: policy.rule,
                    authorizes: step, tool: "\(conversation.activeAgent)/\(task.name)", step: "approval of \(step)")
                guard answer.isApproved else { return MessageContent(answer.rejection) }
                task.arguments = answer.edited ?? task.arguments
                // A call can need two approvals: its own, and one for exceeding a budget.
                let earlier = task.grant.flatMap {
                    $0.arguments.hasSameBytes(as: task.arguments) ? [$0.policy] + ($0.earlier ?? []) : nil
                }
                task.grant = ApprovalGrant(tool: task.name, arguments: task.arguments, policy: policy, earlier: earlier)
                required = nil
                // An edit must not be a way around the middleware.
                if answer.edited != nil, let replacement = try await reviewCall(before: "\(step), edited") {
                    return replacement
                }
            }
            switch try await run(step: step) {
            case .text(let text): return MessageContent(toolResult: text)
            case .annotated(let text, let notifications, let offered):
                if !notifications.isEmpty { try await context.publish(notifications, step: "notifications of \(step)") }
                citations = offered
                return MessageContent(toolResult: text)
            case .needsApproval(let policy, let arguments, let once):
                required = policy
                task.arguments = arguments
                isOnce = once || task.id != nil
            case .paused(let pausedTask):
                // Reuse the id of the task that the approval authorized, so that the tool runs at most once.
                if task.grant != nil { task.id = task.id ?? pausedTask }
                try await context.waitUntilResumed(task.name, step: "pause of \(step)")
            case .unknown(let run):
                let answer = try await askForOutcome(step: step)
                guard !answer.isTimedOut else {
                    return MessageContent(ToolResultText.unknownOutcome)
                }
                task.verdict = answer.isApproved ? .applied : .notApplied
                task.run = run
                task.note = answer.note
            }
            step += ", again"
        }
    }

    /// Sends one attempt to a worker. If the step of a call that must not be repeated fails, the call's outcome is
    /// unknown.
    private func run(step: String) async throws -> ToolReply {
        do {
            return try await conversation.execute(
                .tool(task), returning: ToolReply.self, of: plan.executor, step: step, context: context)
        } catch let error as OrchestraError where isOnce && [.stepTimedOut, .agentFailed].contains(error.code) {
            return .unknown(run: nil)
        }
    }

    /// Asks the call's approvers, or else the group `operators`, whether the call took effect.
    private func askForOutcome(step: String) async throws -> Approval {
        let policy = task.grant.flatMap { $0.policy.rule == .requesterOnly ? nil : $0.policy }
        return try await context.requestApproval(
            "It is unknown whether this was done: \(task.name). Approve if it took effect, or reject to run it again.",
            details: task.arguments, approvers: policy?.approvers ?? "operators", timeout: .days(7), onTimeout: .reject,
            rule: policy?.rule == .requesterMayApprove ? .requesterMayApprove : .othersOnly,
            authorizes: "\(step), again", step: "outcome of \(step)")
    }
}
