import OrchestraAgents
import OrchestraCore
import OrchestraKernel
import OrchestraMarkdown
import OrchestraModels
import OrchestraWorkflows

extension API {
    /// A message to an agent. It needs text, an attachment or both.
    struct MessageRequest: APIRequest {
        static let replacesUnpairedSurrogates = true

        var agent: String
        var text: String
        /// The ids of blobs, or descriptions of files.
        var attachments: [StringOr<Attachment>]?
        /// The message's id, which deduplicates retries.
        var message: String?
        var ifBusy: BusyPolicy?
        /// Whether the stream includes the model's reasoning.
        var reasoning: Bool?
        /// Whether to join the conversation if another user has started it.
        var shared: Bool?

        static var constraints: [FieldConstraint] {
            [
                FieldConstraint(CodingKeys.attachments, .maximumCount(WorkflowAdmission.maximumAttachments)),
                FieldConstraint(CodingKeys.message, .notEmpty, .maximumLength(MessageID.maximumLength)),
            ]
        }

        static var relations: [FieldRelation] {
            [.atLeastOne(of: CodingKeys.text, CodingKeys.attachments, nextStep: #"Send a text, or add "attachments"."#)]
        }
    }

    struct Transcript: APIValue {
        var messages: [Message]
        var usage: Usage
        var decisions: [MiddlewareVerdict]
        /// The decisions on the approval requests of the conversation and of the agents that it has called.
        var approvals: [PastDecision]
    }

    /// A message of a conversation.
    struct Message: APIEvent {
        static let eventName = "message"

        struct Attachment: APIValue {
            /// The id of the blob that has the contents.
            @Nullable var id: String?
            var mediaType: String
            @Nullable var name: String?
            var url: String?
        }

        struct ToolCall: APIValue {
            var id: String
            var name: String
            /// The arguments as the model wrote them, which is usually JSON.
            var arguments: String
        }

        struct Citation: APIValue {
            var marker: String
            var source: String
            @Nullable var line: Int?
            @Nullable var title: String?
        }

        var role: ChatMessage.Role
        var content: String
        var name: String?
        var citations: [Citation]?
        var reasoning: String?
        var attachments: [Attachment]?
        var toolCalls: [ToolCall]?
        var toolCallId: String?
        /// For a tool's result, how the call has ended.
        var outcome: ToolOutcome?
    }

    /// The decision of a middleware.
    struct MiddlewareVerdict: APIValue {
        var middleware: String
        var stage: Middleware.Stage
        var decision: MiddlewareDecision.Kind
        @Nullable var reason: String?
    }

    /// The tokens of model requests, and their cost.
    struct Usage: APIValue {
        var inputTokens: Int
        var outputTokens: Int
        var cachedInputTokens: Int
        var cacheWriteTokens: Int
        var reasoningTokens: Int
        var isEstimated: Bool
        /// The cost in currency units, if the model has a price.
        @Nullable var cost: Amount?
    }

    struct ConversationList: APIValue {
        var conversations: [ConversationSummary]
        @Nullable var next: String?
        var incomplete: Bool
    }

    struct ConversationSummary: APIValue {
        var id: String
        @Nullable var owner: String?
        @Nullable var agent: String?
        var status: Workflow.Status
        var startedAt: Timestamp
        @Nullable var firstMessage: String?
        var turns: Int
        @Nullable var usage: Usage?
    }

    struct ModelCallList: APIValue {
        /// A member of a team, whose model calls are in its own workflow.
        struct Member: APIValue {
            var name: String
            var workflowId: String
        }

        var calls: [ModelCallSummary]
        var members: [Member]
    }

    struct ModelCallSummary: APIValue {
        var index: Int
        var agent: String
        @Nullable var model: String?
        var startedAt: Timestamp
        var milliseconds: Int
        var attempts: Int
        @Nullable var usage: Usage?
    }

    /// The contents of one model request, and its response.
    struct ModelCall: APIValue {
        var turn: Int
        @Nullable var instructions: String?
        /// The names of the tools that the model could call.
        var tools: [String]
        var messages: [Message]
        var response: Message
    }

    struct MarkdownRequest: APIRequest {
        var texts: [String]

        static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.texts, .maximumCount(8))] }
    }

    struct MarkdownDocuments: APIValue {
        /// The nodes of each text.
        var documents: [[Markdown.Node]]
    }

    struct ToolList: APIValue {
        struct Agent: APIValue {
            var name: String
            var description: String
            var tools: [Tool]
        }

        struct Tool: APIValue {
            var name: String
            var description: String
            /// The JSON Schema of the arguments.
            var parameters: JSONValue
        }

        struct Pause: APIValue {
            var tool: String
            @Nullable var reason: String?
            var since: Timestamp
        }

        var agents: [Agent]
        var paused: [Pause]
    }

    struct PauseRequest: APIRequest {
        var reason: String?

        static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.reason, .maximumLength(500))] }
    }
}

extension API.Message {
    init(_ message: ChatMessage) {
        self.init(
            role: message.role, content: message.content, name: message.name, toolCallId: message.toolCallID,
            outcome: message.toolOutcome)
        if !message.reasoning.isEmpty { reasoning = message.reasoning }
        if !message.toolCalls.isEmpty { toolCalls = message.toolCalls.map(ToolCall.init) }
        if !message.attachments.isEmpty { attachments = message.attachments.map(Attachment.init) }
        if !message.citations.isEmpty {
            citations = message.citations.map {
                Citation(marker: $0.marker, source: $0.source, line: $0.line, title: $0.title)
            }
        }
    }
}

extension API.Message.ToolCall {
    init(_ call: ToolCall) { self.init(id: call.id, name: call.name, arguments: call.arguments) }
}

extension API.Message.Attachment {
    init(_ attachment: Attachment) {
        self.init(id: attachment.blobID, mediaType: attachment.mediaType, name: attachment.name)
        if case .url(let address) = attachment.source { url = address }
    }
}

extension API.Usage {
    init(_ usage: TokenUsage) {
        self.init(
            inputTokens: usage.inputTokens, outputTokens: usage.outputTokens,
            cachedInputTokens: usage.cachedInputTokens, cacheWriteTokens: usage.cacheWriteTokens,
            reasoningTokens: usage.reasoningTokens, isEstimated: usage.isEstimated,
            cost: usage.cost.map { API.Amount(decimal: $0.description) })
    }
}

extension Attachment {
    /// Converts an attachment of a request, where a string is the id of a blob.
    init(requested: StringOr<Attachment>) {
        switch requested {
        case .string(let id): self.init(.blob(id), mediaType: "")
        case .other(let attachment): self = attachment
        }
    }
}
