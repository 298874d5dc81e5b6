package import OrchestraCore

extension API {
    /// The data of the `workflow` topics and of `deletion.workflow`.
    struct WorkflowNotice: APIValue {
        var workflowId: String
        /// The name of the workflow's definition.
        var workflow: String
        /// The reason why the workflow has failed, was cancelled or is suspended.
        @Nullable var error: String?
        @Nullable var errorCode: String?

        init(workflowId: String, workflow: String) {
            self.workflowId = workflowId
            self.workflow = workflow
            _error = .omitted
            _errorCode = .omitted
        }
    }

    /// The data of `approval.requested` and `approval.escalated`.
    struct ApprovalRequestedNotice: APIValue {
        var workflowId: String
        var workflow: String
        var approvalId: String
        var step: String
        /// The group that can decide the request.
        var approvers: String
        var kind: ApprovalRequest.Kind
        /// The error that has left an outcome unknown.
        @Nullable var error: String?
        var details: String
        /// Whether the title or the details are shortened.
        var isTruncated: Bool
        var deadline: Timestamp
        /// Whether a similar request was decided before a reset or a fork.
        var hasPastDecisions = false
    }

    /// The data of `approval.decided`. ``ApprovalRequestedNotice`` explains the fields that describe the request.
    struct ApprovalDecidedNotice: APIValue {
        var workflowId: String
        var workflow: String
        var approvalId: String
        var step: String
        var approvers: String
        var kind: ApprovalRequest.Kind
        @Nullable var error: String?
        var details: String
        var isTruncated: Bool
        var decision: Verdict
        var timedOut: Bool
        @Nullable var decidedBy: String?
        @Nullable var note: String?
        var isEdited: Bool
        @Nullable var resolution: OutcomeResolution?
    }

    /// The data of `approval.withdrawn`.
    struct ApprovalWithdrawnNotice: APIValue {
        var workflowId: String
        var workflow: String
        var approvalId: String
        var step: String
        var approvers: String
        /// Whether the request was withdrawn because its workflow was deleted.
        @OmittedIfFalse var isDeleted: Bool
    }

    /// The data of `budget.nearly_spent`.
    package struct BudgetNotice: APIValue {
        var budget: String
        var spent: Amount
        var limit: Amount

        package init(budget: String, spent: Amount, limit: Amount) {
            self.budget = budget
            self.spent = spent
            self.limit = limit
        }
    }

    /// The data of `deletion.user` and `deletion.tenant`.
    package struct DeletionNotice: APIValue {
        @Nullable var tenant: String?
        var user: String?

        package init(tenant: String?, user: String? = nil) {
            self.tenant = tenant
            self.user = user
        }
    }
}

extension API.ApprovalDecidedNotice {
    init(_ request: API.ApprovalRequestedNotice, decision: Approval) {
        self.init(
            workflowId: request.workflowId, workflow: request.workflow, approvalId: request.approvalId,
            step: request.step, approvers: request.approvers, kind: request.kind, error: request.error,
            details: request.details, isTruncated: request.isTruncated, decision: API.Verdict(decision),
            timedOut: decision.isTimedOut, decidedBy: decision.decidedBy?.truncated(toBytes: 1_000),
            note: decision.note?.truncated(toBytes: 2_000), isEdited: decision.edited != nil,
            resolution: decision.resolution)
    }
}

extension API.ApprovalWithdrawnNotice {
    init(_ request: API.ApprovalRequestedNotice, isDeleted: Bool) {
        self.init(
            workflowId: request.workflowId, workflow: request.workflow, approvalId: request.approvalId,
            step: request.step, approvers: request.approvers, isDeleted: isDeleted)
    }
}

extension NotificationEvent.BuiltInTopic {
    /// The type of the data of the topic's notifications.
    package var dataType: any APIValue.Type {
        switch self {
        case .approvalRequested, .approvalEscalated: API.ApprovalRequestedNotice.self
        case .approvalDecided: API.ApprovalDecidedNotice.self
        case .approvalWithdrawn: API.ApprovalWithdrawnNotice.self
        case .workflowCompleted, .workflowFailed, .workflowCancelled, .workflowSuspended, .workflowDeleted:
            API.WorkflowNotice.self
        case .budgetNearlySpent: API.BudgetNotice.self
        case .userDeleted, .tenantDeleted: API.DeletionNotice.self
        }
    }
}
