package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// Connects the workflow grain to user sessions, which are in a higher module. A silo without an observer publishes no
/// built-in notifications about workflows.
package protocol WorkflowObserver: Sendable {
    /// Returns `false` if it is certain that the tenant has no subscription to `workflow.completed`.
    func wantsCompletions(in tenant: Tenant) -> Bool

    /// Runs in the turn that creates a workflow without a parent.
    func didStart(_ workflow: String, input: Payload, owner: Caller, _ turn: inout Turn) throws

    /// Runs in the turn that deletes a workflow without a parent, or removes an idle conversation.
    func didRemove(_ workflow: String, owner: Caller, _ turn: inout Turn) throws

    /// Returns the requester ids of the users to whom any of these requesters' external accounts has been linked.
    func linkedUsers(of requesters: Set<String>, _ turn: inout Turn) async throws -> Set<String>
}

/// Publishes the built-in notifications about a workflow and its approval requests.
struct WorkflowNotifier {
    /// The number of bytes of an approval request's details that a notification includes.
    private static let maximumDetailsSize = 8_000

    /// The size that a turn reserves for each notification that it will publish, in bytes.
    static let estimatedNotificationSize = 16 << 10

    let workflow: WorkflowInstance

    func notifyOfDeletion(_ turn: inout Turn) throws {
        try turn.workflows.observer?.didRemove(workflow.name, owner: workflow.access.owner(), &turn)
        try notify(
            .workflowDeleted, title: "The workflow \(workflow.name) was deleted.", data: notice(turn), turn: &turn)
    }

    /// Publishes the final status of a workflow. The result of a child workflow goes only to its parent.
    func notifyOfEnd(_ turn: inout Turn) throws {
        // A child that is cancelled before it starts has no parent yet, and no run id.
        guard workflow.parent == nil, !workflow.runID.isEmpty else { return }
        var data = notice(turn)
        switch workflow.status {
        case .completed:
            guard turn.workflows.observer?.wantsCompletions(in: Tenant(owning: turn.key)) == true else { return }
            try notify(
                .workflowCompleted, title: "The workflow \(workflow.name) has completed.", data: data, turn: &turn)
        case .failed:
            data.error = workflow.error
            data.errorCode = workflow.errorCode
            try notify(.workflowFailed, title: "The workflow \(workflow.name) has failed.", data: data, turn: &turn)
        case .cancelled:
            data.error = workflow.error
            try notify(
                .workflowCancelled, title: "The workflow \(workflow.name) was cancelled.", data: data, turn: &turn)
        case .running: break
        }
    }

    func notifyOfSuspension(_ suspension: Suspension, _ turn: inout Turn) throws {
        var data = notice(turn)
        data.error = suspension.message
        data.errorCode = suspension.code
        try notify(.workflowSuspended, title: "The workflow \(workflow.name) is suspended.", data: data, turn: &turn)
    }

    private func notice(_ turn: Turn) -> API.WorkflowNotice {
        API.WorkflowNotice(workflowId: turn.key, workflow: workflow.name)
    }

    /// A change of an approval request.
    enum ApprovalChange {
        /// The request was made or escalated.
        case opened
        case decided(Approval)
        /// The workflow has stopped waiting for the decision.
        case withdrawn
    }

    /// Publishes a notification about an approval request.
    func notify(_ change: ApprovalChange, of step: PendingStep, _ turn: inout Turn) throws {
        guard publishesNotifications(turn), let request = try turn.request(of: step),
            let content = ApprovalContent(json: request.input)
        else { return }
        let groups = (0...Int(step.escalations)).map(request.approvers(after:))
        var notice = API.ApprovalRequestedNotice(
            workflowId: turn.key, workflow: workflow.name,
            approvalId: StepID(workflow: turn.key, number: step.number).description, step: request.name,
            approvers: request.approvers(after: Int(step.escalations)).truncated(toBytes: 1_000), kind: .approval,
            details: content.details.truncated(toBytes: WorkflowNotifier.maximumDetailsSize),
            isTruncated: content.details.utf8.count > WorkflowNotifier.maximumDetailsSize
                || content.title.utf8.count > NotificationEvent.maximumTitleSize,
            deadline: step.dueAt)
        if case .unknownOutcome(let error) = content.kind {
            notice.kind = .unknownOutcome
            notice.error = error
        }
        // In a shared conversation, a confirmation is for the sender of the message, who may not be the owner.
        let requester = request.approval?.rule == .requesterOnly ? try workflow.access.identity().ownerID : nil
        let audience = NotificationAudience.readers(owner: requester ?? workflow.access.ownerID, approvers: groups)
        switch change {
        case .opened:
            let past = try workflow.approvals.pastDecisions(turn)
            notice.hasPastDecisions = !PastDecision.relevant(among: past, toStep: request.name, content: content)
                .isEmpty
            let topic: NotificationEvent.BuiltInTopic = step.escalations == 0 ? .approvalRequested : .approvalEscalated
            try notify(topic, title: content.title, data: notice, to: audience, turn: &turn)
        case .decided(let decision):
            let data = API.ApprovalDecidedNotice(notice, decision: decision)
            try notify(.approvalDecided, title: content.title, data: data, to: audience, turn: &turn)
        case .withdrawn:
            // Channels need this notification to remove the request, so it must have nothing that a deletion erases.
            let data = API.ApprovalWithdrawnNotice(notice, isDeleted: workflow.erasure.isDeleted)
            let title = data.isDeleted ? NotificationEvent.deletedTitle : content.title
            try notify(.approvalWithdrawn, title: title, data: data, to: audience, turn: &turn)
        }
    }

    private func publishesNotifications(_ turn: Turn) -> Bool { turn.workflows.observer != nil && !workflow.isInternal }

    private func notify(
        _ topic: NotificationEvent.BuiltInTopic, title: String, data: some APIValue,
        to audience: NotificationAudience? = nil, turn: inout Turn
    ) throws {
        guard publishesNotifications(turn) else { return }
        // Owning administrative work gives no right to read it.
        let owner = turn.workflows.latest(workflow.name)?.isAdministrative == true ? nil : workflow.access.ownerID
        try turn.publish(NotificationEvent(topic, title: title, data: data, to: audience ?? .readers(owner: owner)))
    }
}

extension WorkflowInstance {
    var notifier: WorkflowNotifier { WorkflowNotifier(workflow: self) }
}
