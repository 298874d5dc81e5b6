import OrchestraCore
import OrchestraRecords

/// Steps that wait for a person's decision.
extension WorkflowContext {
    /// Asks a member of a group to approve an action.
    ///
    /// The request appears in the group's inbox, and the first decision counts. An approval authorizes one execution: a
    /// fork asks again, and so does a reset that could repeat the action. A requester who is authenticated by a key or
    /// a token cannot approve their own request unless `allowsSelfApproval` is set.
    ///
    /// - Parameters:
    ///   - question: The one-sentence question to show to the approver.
    ///   - text: The exact content that is approved. The approver can return an edited version. The default is empty.
    ///   - group: The group whose members may decide.
    ///   - time: The timeout.
    ///   - otherwise: The action to take at the timeout. The default rejects the request.
    ///   - allowsSelfApproval: Whether a requester who belongs to the group may approve. The default is `false`.
    ///   - action: The name of the one step that the approval authorizes. A reset that keeps that step's result then
    ///     keeps the approval. By default the approval covers all later steps, so every reset asks again.
    ///   - step: The step's name.
    /// - Returns: The decision. A timeout does not throw: check ``Approval/isTimedOut``.
    /// - Throws: `CancellationError` if the workflow is cancelled.
    public func requestApproval(
        _ question: String, details text: String = "", approvers group: String, timeout time: Duration,
        onTimeout otherwise: Escalation = .reject, allowsSelfApproval: Bool = false, authorizes action: String? = nil,
        step: String
    ) async throws -> Approval {
        try await requestApproval(
            ApprovalContent(title: question, details: text), approvers: group, timeout: time, onTimeout: otherwise,
            rule: allowsSelfApproval ? .requesterMayApprove : .requesterMayReject, authorizes: action, step: step)
    }

    /// Asks the user who requested the work to confirm an action.
    ///
    /// That user needs no scope besides `workflows:run`, and no other authenticated user can decide. If the work has no
    /// authenticated requester, the request goes to the group `requester`.
    ///
    /// - Parameters:
    ///   - question: The one-sentence question to show to the user.
    ///   - text: The exact content that is confirmed. The user can return an edited version. The default is empty.
    ///   - time: The timeout, after which the request is rejected.
    ///   - step: The step's name.
    /// - Returns: The decision. A timeout does not throw: check ``Approval/isTimedOut``.
    /// - Throws: `CancellationError` if the workflow is cancelled.
    public func requestConfirmation(
        _ question: String, details text: String = "", timeout time: Duration, step: String
    ) async throws -> Approval {
        try await requestApproval(
            ApprovalContent(title: question, details: text), approvers: ApprovalRule.requesterGroup, timeout: time,
            onTimeout: .reject,
            rule: .requesterOnly, authorizes: nil, step: step)
    }

    /// Returns a context whose steps together are one action that approvals can authorize.
    ///
    /// Use it if the approved work can move to a later step, as a tool call does after a pause or a second approval. A
    /// reset keeps the approvals of an action only if it keeps the results of all its steps.
    ///
    /// - Parameter name: The name of the first step that can do the approved work.
    package func performing(action name: String) -> WorkflowContext {
        var context = self
        context.action = name
        return context
    }

    package func requestApproval(
        _ content: ApprovalContent, approvers group: String, timeout time: Duration, onTimeout otherwise: Escalation,
        rule: ApprovalRule, authorizes action: String?, step: String
    ) async throws -> Approval {
        var request = StepRequest(step, kind: .approval, target: group, timeout: time)
        request.input = try Payload(content).text
        request.approval = StepRequest.ApprovalOptions(onTimeout: otherwise, rule: rule, authorizes: action)
        // A deployment may reword the question, but it must not change the content that was approved.
        return try await value(StepCommand(request, isSame: { ApprovalContent(json: $0)?.details == content.details }))
    }
}
