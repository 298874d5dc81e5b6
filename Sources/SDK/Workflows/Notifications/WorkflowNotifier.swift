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
        try notify(.workflowDeleted, title: "The workflow \(workflow.name) was deleted.", details: [], turn: &turn)
    }

    /// Publishes the final status of a workflow. The result of a child workflow goes only to its parent.
    func notifyOfEnd(_ turn: inout Turn) throws {
        // A child that is cancelled before it starts has no parent yet, and no run id.
        guard workflow.parent == nil, !workflow.runID.isEmpty else { return }
        switch workflow.status {
        case .completed:
            guard turn.workflows.observer?.wantsCompletions(in: Tenant(owning: turn.key)) == true else { return }
            try notify(
                .workflowCompleted, title: "The workflow \(workflow.name) has completed.", details: [], turn: &turn)
        case .failed:
            let details: [JSONValue.Member] = [
                ("error", .string(workflow.error)), ("errorCode", .string(workflow.errorCode)),
            ]
            try notify(
                .workflowFailed, title: "The workflow \(workflow.name) has failed.", details: details, turn: &turn)
        case .cancelled:
            let details: [JSONValue.Member] = [("error", .string(workflow.error))]
            try notify(
                .workflowCancelled, title: "The workflow \(workflow.name) was cancelled.", details: details,
                turn: &turn)
        case .running: break
        }
    }

    func notifyOfSuspension(_ suspension: Suspension, _ turn: inout Turn) throws {
        let details: [JSONValue.Member] = [
            ("error", .string(suspension.message)), ("errorCode", .string(suspension.code)),
        ]
        try notify(
            .workflowSuspended, title: "The workflow \(workflow.name) is suspended.", details: details, turn: &turn)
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
        var details: [JSONValue.Member] = [
            ("approvalId", .string("\(turn.key)/\(step.number)")), ("step", .string(request.name)),
            ("approvers", .string(groups.last?.truncated(toBytes: 1_000))),
        ]
        let text: [JSONValue.Member] =
            content.kind.members + [
                ("details", .string(content.details.truncated(toBytes: WorkflowNotifier.maximumDetailsSize))),
                (
                    "isTruncated",
                    .bool(
                        content.details.utf8.count > WorkflowNotifier.maximumDetailsSize
                            || content.title.utf8.count > NotificationEvent.maximumTitleSize)
                ),
            ]
        var title = content.title
        let topic: NotificationEvent.BuiltInTopic
        switch change {
        case .opened:
            topic = step.escalations == 0 ? .approvalRequested : .approvalEscalated
            details += text + [("deadline", .time(step.dueAt))]
        case .decided(let decision):
            topic = .approvalDecided
            details +=
                text + [
                    ("decision", decision.isApproved ? "approve" : "reject"), ("timedOut", .bool(decision.isTimedOut)),
                    ("decidedBy", .string(decision.decidedBy?.truncated(toBytes: 1_000))),
                    ("note", .string(decision.note?.truncated(toBytes: 2_000))),
                    ("isEdited", .bool(decision.edited != nil)), ("resolution", .string(decision.resolution?.rawValue)),
                ]
        case .withdrawn:
            topic = .approvalWithdrawn
            // Channels need this notification to remove the request, so it must have nothing that the deletion erases.
            if workflow.erasure.isDeleted {
                title = NotificationEvent.deletedTitle
                details = details + [("isDeleted", true)]
            }
        }
        // In a shared conversation, a confirmation is for the sender of the message, who may not be the owner.
        let requester = request.approval?.rule == .requesterOnly ? try workflow.access.identity().ownerID : nil
        try notify(
            topic, title: title, details: details,
            to: .readers(owner: requester ?? workflow.access.ownerID, approvers: groups),
            turn: &turn)
    }

    private func publishesNotifications(_ turn: Turn) -> Bool { turn.workflows.observer != nil && !workflow.isInternal }

    private func notify(
        _ topic: NotificationEvent.BuiltInTopic, title: String, details: [JSONValue.Member],
        to audience: NotificationAudience? = nil, turn: inout Turn
    ) throws {
        guard publishesNotifications(turn) else { return }
        let data = JSONValue.object(
            [("workflowId", .string(turn.key)), ("workflow", .string(workflow.name))] + details)
        try turn.publish(
            NotificationEvent(topic, title: title, data: data, to: audience ?? .readers(owner: workflow.access.ownerID))
        )
    }
}

extension WorkflowInstance {
    var notifier: WorkflowNotifier { WorkflowNotifier(workflow: self) }
}
