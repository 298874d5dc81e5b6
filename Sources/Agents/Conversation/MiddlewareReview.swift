import OrchestraCore
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// The steps that run the middleware of one stage, including the approvals that the middleware requires.
///
/// Middleware runs in steps of its own, so that a retry or an approval never repeats a model request or a tool call.
struct MiddlewareReview {
    /// The maximum number of approval requests for one value.
    static let maximumApprovalRequests = 10
    static let tooManyApprovalRequests = "The limit of \(maximumApprovalRequests) approval requests was reached."

    /// The value with all changes.
    private(set) var subject: MiddlewareSubject
    private(set) var history: [MessageContent] = []
    /// The final verdict, which is never `needsApproval`.
    private(set) var verdict = MiddlewareOutcome.Verdict.reject(reason: MiddlewareReview.tooManyApprovalRequests)
    private(set) var decisions: [MiddlewareDecision] = []
    /// The group that has given the last approval, or `nil` if the middleware has required none.
    private(set) var approvingGroup: String?

    /// Runs the steps.
    ///
    /// - Parameters:
    ///   - name: The name of what is reviewed, from which the step names are derived.
    ///   - action: The action that an approval authorizes. The default is the next step of the review.
    init(
        _ first: ReviewTask, name: String, authorizes action: String? = nil, of conversation: Conversation,
        _ context: WorkflowContext
    ) async throws {
        var task = first
        task.origin = conversation.origin
        var step = "review of \(name)"
        subject = task.subject
        for requests in 0...MiddlewareReview.maximumApprovalRequests {
            let result = try await conversation.execute(task, step: step, context: context)
            decisions += result.outcome.decisions
            subject = result.outcome.subject
            if requests == 0 { history = result.history }
            guard case .needsApproval(let approval) = result.outcome.verdict else {
                verdict = result.outcome.verdict
                return
            }
            guard requests < MiddlewareReview.maximumApprovalRequests else { return }
            let answer = try await context.requestApproval(
                approval, MiddlewareReview.title(of: task, conversation.activeAgent),
                authorizes: action ?? "\(step), again", step: "approval in \(step)")
            guard answer.isApproved else {
                // `ToolResult` adds the prefix "Rejected." to a rejected call, so that stage passes only the reason.
                verdict = .reject(reason: task.stage == .toolCall ? answer.rejectionReason : answer.rejection)
                decisions.append(
                    MiddlewareDecision(
                        middleware: approval.middleware, stage: task.stage, decision: .rejected,
                        reason: answer.rejection))
                return
            }
            approvingGroup = approval.approvers
            task.subject = subject
            task.history = []
            task.resumeAt = approval.middleware
            var granted = approval
            if let edited = answer.edited, !edited.hasSameBytes(as: approval.details) {
                // The approver saw attachments only as text, so an edit replaces them. All middleware sees the edit.
                if task.stage == .toolCall {
                    task.subject.call.arguments = edited
                } else {
                    task.subject.content = MessageContent(edited)
                }
                task.resumeAt = nil
                granted.details = edited
            }
            task.approvals.append(granted)
            step += ", again"
        }
    }

    private static func title(of task: ReviewTask, _ agent: String) -> String {
        switch task.stage {
        case .input, .modelRequest: "Allow \(agent) to read this message?"
        case .toolCall: "Allow \(agent) to call \(task.subject.call.name)?"
        case .toolResult: "Allow \(agent) to read this result of \(task.subject.call.name)?"
        case .output: "Allow \(agent) to send this answer?"
        }
    }
}

extension WorkflowContext {
    /// Asks for the approval that a middleware requires. The requester cannot give it.
    func requestApproval(
        _ approval: MiddlewareApproval, _ title: String, authorizes action: String, step: String
    ) async throws -> Approval {
        try await requestApproval(
            title, details: approval.details, approvers: approval.approvers, timeout: approval.timeout,
            authorizes: action, step: step)
    }
}

extension Approval {
    /// The approver's reason for a rejection.
    var rejectionReason: String { note ?? "No reason was given." }
    /// The sentences that report a rejection to a caller.
    var rejection: String { "Rejected. \(rejectionReason)" }
}
