package import OrchestraCore

extension API {
    /// A workflow's status, and in some responses its steps.
    ///
    /// Only the id and the status are always present. The rest is missing if no silo has processed the start yet, or if
    /// the caller may change the workflow but not read it.
    package struct Workflow: APIEvent {
        package static let eventName = "status"

        package enum Status: String, APIValue, CaseIterable {
            /// The start is stored, but the silo that owns the workflow has not reported on it.
            case accepted
            case scheduled, running, suspended, completed, failed, cancelled

            package init(_ status: WorkflowSnapshot.Status) {
                self =
                    switch status {
                    case .scheduled: .scheduled
                    case .running: .running
                    case .suspended: .suspended
                    case .completed: .completed
                    case .failed: .failed
                    case .cancelled: .cancelled
                    }
            }
        }

        package struct Result: APIValue {
            package var output: JSONValue
            /// The kernel functions that the steps have called.
            var functions: [FunctionCall] = []
            /// The model that produced the latest response.
            @Nullable var model: String?
        }

        struct FunctionCall: APIValue {
            var step: Int
            var plugin: String
            var function: String
            @Nullable var output: String?
        }

        struct Times: APIValue {
            var acceptedAt: Timestamp
            var startedAt: Timestamp
            @Nullable var finishedAt: Timestamp?
        }

        package var workflowId: String
        /// The name of the workflow's definition.
        var workflow: String?
        package var status: Status
        @Nullable package var result: Result?
        @Nullable package var error: String?
        @Nullable var errorCode: String?
        @Nullable package var customStatus: String?
        var times: Times?
        var searchAttributes: [String: String]?
        var owner: String?
        /// The id of the workflow's trace, if it is sampled.
        var trace: String?
        package var steps: [Step]?
        var pastDecisions: [PastDecision]?
        /// The number of steps that precede `steps` and are left out.
        var earlierSteps: Int?

        /// Creates the short form, which has only the id and the status.
        package init(id: String, status: Status) {
            workflowId = id
            self.status = status
            _result = .omitted
            _error = .omitted
            _errorCode = .omitted
            _customStatus = .omitted
        }

        /// Describes a workflow without its steps.
        package init(_ snapshot: WorkflowSnapshot) {
            self.init(summarizing: snapshot)
            let output = Payload(text: snapshot.output ?? "", isJSON: snapshot.outputIsJSON == true)
            result = snapshot.status == .completed ? Result(output: output.json, model: snapshot.model) : nil
        }

        /// Describes a workflow without its result and its steps, as in a list.
        package init(summarizing snapshot: WorkflowSnapshot) {
            self.init(id: snapshot.workflowID, status: Status(snapshot.status))
            workflow = snapshot.workflow
            error = snapshot.error
            errorCode = snapshot.errorCode?.rawValue
            customStatus = snapshot.customStatus
            times = Times(
                acceptedAt: snapshot.acceptedAt, startedAt: snapshot.startedAt, finishedAt: snapshot.finishedAt)
            searchAttributes = snapshot.searchAttributes
            owner = snapshot.owner
            trace = snapshot.trace
        }
    }

    /// One step of a workflow.
    package struct Step: APIValue {
        package enum Status: String, APIValue, CaseIterable {
            case waiting, completed, failed, cancelled
        }

        package var name: String
        /// The kind of step, such as `activity`, `approval` or `workflow`.
        var kind: String
        var target: String
        package var status: Status
        var attempts: Int
        @Nullable var worker: String?
        var queuedAt: Timestamp
        @Nullable var startedAt: Timestamp?
        @Nullable var finishedAt: Timestamp?
        var output: JSONValue?
        /// The size of an output that is left out because the response would be too large.
        var outputBytes: Int?
        var error: String?
        var progress: String?
        var model: String?
        /// The kind of task that a worker receives for the step, such as `activity`, `modelRequest` or `toolCall`.
        var task: String?
        /// The id of the step's child workflow.
        package var workflowId: String?
        /// The id of the step's pending approval request.
        package var approval: String?
        package var approvalRequest: ApprovalRequest?
    }

    /// A pending approval request. `OrchestraWorkflows.ApprovalRequest` explains the fields.
    package struct ApprovalRequest: APIEvent {
        package static let eventName = "approval"

        package enum Kind: String, APIValue, CaseIterable {
            case approval, unknownOutcome
        }

        package var id: String
        var workflowId: String
        var step: String
        var title: String
        var details: String
        var approvers: String
        var since: Timestamp
        var deadline: Timestamp
        var pastDecisions: [PastDecision]
        @Nullable var requester: String?
        /// The other users who have contributed to the work. They cannot approve it either.
        var contributors: [String]
        @Nullable var tool: String?
        package var kind = Kind.approval
        /// The error that has left an outcome unknown.
        @Nullable package var error: String?

        package init(_ request: OrchestraWorkflows.ApprovalRequest) {
            id = request.id
            workflowId = request.workflowID
            step = request.step
            title = request.title
            details = request.details
            approvers = request.approvers
            since = request.since
            deadline = request.deadline
            pastDecisions = request.pastDecisions.map(PastDecision.init)
            requester = request.requester
            contributors = request.contributors
            tool = request.tool
            if case .unknownOutcome(let cause) = request.kind {
                kind = .unknownOutcome
                error = cause
            }
        }
    }

    /// The answer to an approval request.
    package enum Verdict: String, APIValue, CaseIterable {
        case approve, reject

        package init(_ approval: Approval) { self = approval.isApproved ? .approve : .reject }
    }

    /// The record of a decision on an approval request.
    package struct PastDecision: APIValue {
        var id: String
        var step: String
        var title: String
        var details: String
        var decision: Verdict
        @Nullable var decidedBy: String?
        @Nullable var note: String?
        @Nullable var edited: String?
        var timedOut: Bool
        var decidedAt: Timestamp
        @Nullable var resolution: OutcomeResolution?

        package init(_ past: OrchestraWorkflows.PastDecision) {
            id = past.id
            step = past.step
            title = past.title
            details = past.details
            decision = Verdict(past.decision)
            timedOut = past.decision.isTimedOut
            decidedAt = past.decidedAt
            decidedBy = past.decision.decidedBy
            note = past.decision.note
            edited = past.decision.edited
            resolution = past.decision.resolution
        }
    }

    /// A notification in an inbox or in the body of a webhook. It follows the payload structure of Standard Webhooks.
    package struct Notification: APIEvent {
        package static let eventName = "notification"

        var id: String
        /// The topic.
        var type: String
        var timestamp: Timestamp
        var title: String
        var data: JSONValue
        /// The position in the inbox. A webhook's body does not have it.
        package var sequence: Int?
        package var isRead: Bool?

        package init(_ event: NotificationEvent) {
            id = event.id
            type = event.topic
            timestamp = event.timestamp
            title = event.title
            data = event.data
        }
    }
}
