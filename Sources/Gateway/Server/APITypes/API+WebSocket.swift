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
        }

        struct FollowConversation: APIRequest {
            var conversationId: String
            /// The agent with which to start the conversation if it does not exist.
            var agent: String?
            var after: StringOr<Int>?
            var reasoning: Bool?
        }

        struct Unfollow: APIRequest {
            /// The id of the request that started the stream.
            var stream: String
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
                [FieldConstraint(CodingKeys.attachments, .maximumCount(WorkflowAdmission.maximumAttachments))]
            }
        }

        struct Start: APIRequest {
            var workflow: String
            var input: JSONValue?
            var idempotencyKey: String?
        }

        struct Cancel: APIRequest {
            var workflowId: String
        }

        struct Decide: APIRequest {
            var approvalId: String
            var decision: Verdict?
            var resolution: OutcomeResolution?
            var note: String?
            var edited: String?
            var idempotencyKey: String?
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

        /// The fields that a followed conversation adds to its `message` and `failure` events.
        struct MessageDetails: APIValue {
            /// The id of the user's message.
            var message: String?
            /// The workflow of the team's member that sent the message.
            var workflowId: String?
            /// The id of the message that this one answers.
            var replyTo: String?
            var usage: Usage?
        }
    }
}
