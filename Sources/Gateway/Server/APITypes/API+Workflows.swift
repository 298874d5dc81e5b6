import OrchestraAgents
package import OrchestraCore
import OrchestraWorkflows

extension API {
    /// A request to start a workflow.
    package struct StartRequest: APIRequest, Equatable {
        var workflow: String
        /// The input. `GET /v1/workflow-definitions` has its schema.
        var input: JSONValue
        /// The workflow's id. By default, the gateway chooses one.
        var id: String?
        /// The time at which the workflow starts. The default is now.
        var startAt: Timestamp?

        package static var constraints: [FieldConstraint] { [.workflowID(CodingKeys.id)] }

        package init(workflow: String, input: JSONValue, id: String?) {
            self.workflow = workflow
            self.input = input
            self.id = id
        }
    }

    /// A workflow whose start has been stored.
    struct AcceptedWorkflow: APIValue {
        var workflowId: String
        var status = Workflow.Status.accepted
    }

    /// A workflow that carries out a request in the background.
    struct Operation: APIValue {
        var workflowId: String
    }

    struct WorkflowList: APIValue {
        var workflows: [Workflow]
        /// The cursor of the next page.
        @Nullable var next: String?
        /// It is `true` if workflows may be missing because a partition was moving between silos.
        @OmittedIfFalse var incomplete: Bool
    }

    struct WorkflowDefinitions: APIValue {
        var workflows: [WorkflowDefinition]
    }

    struct WorkflowDefinition: APIValue {
        var name: String
        var version: Int
        /// The JSON Schema of the input.
        var input: JSONValue
    }

    struct ResetRequest: APIRequest {
        /// The name of the first step to repeat.
        var to: String
    }

    struct ForkRequest: APIRequest {
        /// The name of the first step that the new workflow runs.
        var from: String
        /// The new workflow's input. The default is the original's.
        var input: JSONValue?
        var id: String?

        static var constraints: [FieldConstraint] { [.workflowID(CodingKeys.id)] }
    }

    struct SignalWithStartRequest: APIRequest {
        var workflow: String
        var input: JSONValue
        var signal: String
        var value: JSONValue?

        static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.signal, .notEmpty)] }
    }

    struct AcceptedSignal: APIValue {
        var workflowId: String
        var signal: String
    }

    struct QueueList: APIValue {
        var queues: [FlowControlQueue]
        @Nullable var next: String?
        @OmittedIfFalse var incomplete: Bool
    }

    /// The inputs of a workflow and of its steps.
    struct WorkflowInputs: APIValue {
        var input: JSONValue
        /// The text of each step's input, by the step's name.
        var steps: [String: String]
    }

    /// An answer to an approval request. It needs either `decision` or `resolution`.
    struct DecisionRequest: APIRequest {
        var decision: Verdict?
        /// The answer to a request about an unknown outcome.
        var resolution: OutcomeResolution?
        var note: String?
        /// The content of the request as the approver has edited it.
        var edited: String?
        /// The approver's name. It is used only if the caller is anonymous.
        var by: String?

        static var relations: [FieldRelation] {
            [
                .atLeastOne(
                    of: CodingKeys.decision, CodingKeys.resolution,
                    nextStep: #"Set "decision" to "approve" or "reject". For an unknown outcome, set "resolution"."#),
                .atMostOne(of: CodingKeys.resolution, CodingKeys.decision),
                .atMostOne(of: CodingKeys.resolution, CodingKeys.edited),
            ]
        }
    }

    /// The decision that was recorded.
    struct Decision: APIValue {
        var id: String
        var decision: Verdict
        @Nullable var resolution: OutcomeResolution?
        @Nullable var decidedBy: String?
    }

    /// A request to change all workflows that match a filter.
    struct BatchRequest: APIRequest {
        enum Action: String, APIValue, CaseIterable {
            case cancel, reset, signal, delete
        }

        /// The workflows to change. Every field is checked, because a filter that ignored one would match too many.
        struct Filter: APIRequest {
            var workflow: String?
            /// A comma-separated list of statuses.
            var status: String?
            var owner: String?
            var since: Timestamp?
            var until: Timestamp?
            var attributes: [String: String]?

            static var constraints: [FieldConstraint] {
                [
                    FieldConstraint(
                        CodingKeys.workflow, .notNull, .notEmpty, .maximumLength(WorkflowFilter.maximumNameLength)),
                    FieldConstraint(CodingKeys.status, .notNull, .notEmpty, .pattern(GatewayAPI.statusList)),
                    FieldConstraint(
                        CodingKeys.owner, .notNull, .notEmpty, .maximumLength(WorkflowFilter.maximumNameLength)),
                    FieldConstraint(CodingKeys.since, .notNull),
                    FieldConstraint(CodingKeys.until, .notNull),
                    FieldConstraint(CodingKeys.attributes, .notNull, .notEmpty),
                ]
            }
        }

        var action: Action
        var filter: Filter
        /// Whether to only count the workflows.
        var dryRun: Bool?
        /// The reason for a cancellation.
        var reason: String?
        /// The step to reset to.
        var step: String?
        /// The name of the signal to send.
        var signal: String?
        /// The value of the signal.
        var value: JSONValue?

        static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.dryRun, .notNull)] }
    }

    /// The workflow that runs a batch, or the number of matches of a dry run.
    struct Batch: APIValue {
        var workflowId: String?
        var matched: Int?
    }
}

extension FieldConstraint {
    /// The rules for a workflow id that a caller chooses.
    fileprivate static func workflowID(_ field: some CodingKey) -> FieldConstraint {
        FieldConstraint(field, .notEmpty, .pattern(#"^[^\x00]+$"#), .maximumLength(ChosenWorkflowID.maximumLength))
    }
}

extension Approval {
    /// Converts a request whose relations have been checked, so that it has either a decision or a resolution.
    init(_ request: API.DecisionRequest) {
        if let resolution = request.resolution {
            self.init(resolution: resolution, note: request.note, decidedBy: request.by)
        } else {
            self.init(
                isApproved: request.decision == .approve, note: request.note, edited: request.edited,
                decidedBy: request.by)
        }
    }
}

extension API {
    struct DecisionList: APIValue {
        var decisions: [PastDecision]
        /// The value of `after` for the next page.
        @Nullable var next: Int?
    }

    struct ResetPreview: APIValue {
        struct Effect: APIValue {
            var workflowId: String
            var step: String
            var kind: OrchestraAgents.ResetPreview.RepeatedEffect.Kind
            var target: String
            var input: String
        }

        var decisions: [PastDecision]
        var effects: [Effect]
        var incomplete: Bool

        init(_ preview: OrchestraAgents.ResetPreview) {
            decisions = preview.decisions.map(PastDecision.init)
            effects = preview.effects.map {
                Effect(workflowId: $0.workflowID, step: $0.step, kind: $0.kind, target: $0.target, input: $0.input)
            }
            incomplete = preview.isIncomplete
        }
    }
}
