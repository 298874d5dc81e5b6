import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

extension API {
    /// The messages of the WebSocket protocol. Every request also has the fields `type` and `id`.
    enum Socket {
        /// A message from the gateway.
        struct Frame: APIValue {
            enum Kind: String, APIValue {
                case result, event, end, error
            }

            var type: Kind
            /// The id of the request that the frame belongs to, unless the request had no valid id.
            @Nullable var id: String?
            /// The name of an event.
            var event: String?
            /// The position from which a client can resume after a durable event.
            var cursor: String?
            /// The encoded result or event.
            var data: JSONValue?
            var error: Failure?
        }

        struct Failure: APIValue {
            var code: String
            var message: String
            @Nullable var nextStep: String?
        }

        struct FollowNotifications: APIRequest {
            var after: StringOr<Int>?
            var group: String?
        }

        struct FollowWorkflow: APIRequest {
            var workflowId: String
            var after: String?

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.workflowId, .notEmpty)] }
        }

        struct FollowConversation: APIRequest {
            var conversationId: String
            /// The agent with which to start the conversation if it does not exist.
            var agent: String?
            var after: StringOr<Int>?
            var reasoning: Bool?

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.conversationId, .notEmpty)] }
        }

        struct Unfollow: APIRequest {
            /// The id of the request that started the stream.
            var stream: String

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.stream, .notEmpty)] }
        }

        struct Send: APIRequest {
            var conversationId: String
            var agent: String
            var text: String?
            var attachments: [StringOr<Attachment>]?
            /// The message's id, which deduplicates retries.
            var message: String?
            var ifBusy: BusyPolicy?

            static var constraints: [FieldConstraint] {
                MessageRequest.constraints + [
                    FieldConstraint(CodingKeys.conversationId, .notEmpty), FieldConstraint(CodingKeys.agent, .notEmpty),
                ]
            }

            static var relations: [FieldRelation] { MessageRequest.relations }
        }

        struct Start: APIRequest {
            var workflow: String
            var input: JSONValue?
            var idempotencyKey: String?

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.workflow, .notEmpty)] }
        }

        struct Cancel: APIRequest {
            var workflowId: String

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.workflowId, .notEmpty)] }
        }

        struct Decide: APIRequest {
            var approvalId: String
            var decision: Verdict?
            var resolution: OutcomeResolution?
            var note: String?
            var edited: String?
            var idempotencyKey: String?

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.approvalId, .notEmpty)] }
            static var relations: [FieldRelation] { DecisionRequest.relations }
        }

        struct MarkRead: APIRequest {
            var sequences: [Int]?
            var through: Int?
            var group: String?

            static var constraints: [FieldConstraint] { MarkReadRequest.constraints }
        }

        struct WorkflowResult: APIValue {
            var workflowId: String
        }

        struct ConversationResult: APIValue {
            var conversationId: String
            /// The id of the message that was sent.
            var message: String?
        }

        struct CancelResult: APIValue {
            var status: Workflow.Status
        }

        /// Notifications were deleted before they were read, because the inbox was full.
        struct MissedEvent: APIEvent {
            static let eventName = "missed"

            var count: Int
        }

        /// A `message` or `failure` event of a followed conversation. Its JSON has the fields of both properties.
        struct TranscriptEvent<Base: APIEvent>: APIEvent {
            static var eventName: String { Base.eventName }

            var base: Base
            var details: MessageDetails
        }

        /// The ids and the token usage that a followed conversation adds to an event.
        struct MessageDetails: APIValue {
            /// The id of the user's message. Only a user's `message` event has it.
            var message: String?
            /// The workflow of the team's member that sent the message.
            var workflowId: String?
            /// The id of the message that this one answers.
            var replyTo: String?
            var usage: Usage?
        }
    }
}

extension API.Socket.TranscriptEvent {
    init(from decoder: any Decoder) throws {
        self.init(base: try Base(from: decoder), details: try API.Socket.MessageDetails(from: decoder))
    }

    func encode(to encoder: any Encoder) throws {
        try base.encode(to: encoder)
        try details.encode(to: encoder)
    }
}
