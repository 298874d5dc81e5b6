import HTTPTypes
import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle

/// The endpoints for multi-turn conversations. The web UI and the `chat` command use them to stream an agent's text,
/// tool calls and approval requests.
struct ConversationEndpoint: Sendable {
    /// The agents that hold conversations.
    let agents: [Agent]
    let streams: ConcurrencyLimiter
    let admission: WorkflowAdmission

    /// The timeout of one answer. It is long because the agent may wait for an approval.
    private static let timeout = Duration.seconds(3_600)

    enum Events: EventCatalog {
        static var events: [any APIEvent.Type] { API.conversationEvents }
    }

    /// Handles `GET /v1/conversations/{id}`.
    func show(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Transcript> {
        let id = try context.workflowID(isChange: false)
        let includesReasoning = try QueryParameters(request.uri.query, known: ["reasoning"]).flag("reasoning")
        let calls = context.calls
        // The transcript of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await calls.status(of: id, timeout: admission.limits.callTimeout * 2)
        let (messages, usage, decisions) = try await calls.cluster.transcript(
            in: id, includesReasoning: includesReasoning,
            largeMessageBytes: admission.limits.maximumBodySize)
        guard !messages.isEmpty else {
            throw Problem(
                .notFound, code: "notFound", detail: "The conversation \"\(id.prefix(100))\" has no messages.")
        }
        let verdicts = decisions.map {
            API.MiddlewareVerdict(middleware: $0.middleware, stage: $0.stage, decision: $0.decision, reason: $0.reason)
        }
        let approvals = try await calls.cluster.grain(WorkflowGrain.self, key: id).latestDecisions()
        return try Reply(
            API.Transcript(
                messages: messages.map(API.Message.init(_:)), usage: API.Usage(usage), decisions: verdicts,
                approvals: approvals.map(API.PastDecision.init)))
    }

    /// A message from a caller.
    private struct Message: Sendable {
        var text: String
        var attachments: [Attachment]
        /// The id that deduplicates retries.
        var id: String?
        var ifBusy: BusyPolicy
        var includesReasoning: Bool
    }

    /// Handles `POST /v1/conversations/{id}`.
    func send(
        _ body: API.MessageRequest, request: Request, context: Routes.Context
    ) async throws -> EventReply<Events> {
        let id = try context.workflowID(isChange: true)
        let calls = context.calls
        let attachments = (body.attachments ?? []).map(Attachment.init(requested:))
        context.audit?.note(["agent": body.agent])
        try admission.limits.check(largeInputSize: body.text.utf8.count)
        try await admission.checkQuota(id, size: body.text.utf8.count, calls)
        let agent = try agents.named(body.agent).name
        var stored: [Attachment] = []
        for attachment in attachments {
            stored.append(try await calls.cluster.blobs(of: id).store(attachment, owner: context.caller.ownerID))
        }
        let message = Message(
            text: body.text, attachments: stored, id: body.message, ifBusy: body.ifBusy ?? .queue,
            includesReasoning: body.reasoning ?? false)
        let conversation = try await calls.cluster.conversation(id, with: agent, isShared: body.shared ?? false)
        let stream = WorkStream<API.EncodedEvent> { emit in
            let end = await answer(in: conversation, to: message) { await emit($0.encoded) }
            if let end { await emit(end) }
        } write: { event, writer in
            try await writer.send(data: event.data.jsonText, named: event.name)
        } isAbandoned: {
        }
        let textSize = message.text.utf8.count + message.text.jsonEscapeOverhead
        let inputSize = textSize + stored.totalSize + StreamSlot.listenerSize
        return EventReply(base: try stream.response(streams, inputSize: inputSize, context))
    }

    /// Sends a message and returns the final event of the stream.
    ///
    /// - Returns: `nil` if this gateway is shutting down. The agent continues, and the client can get the answer by
    ///   sending the same message again.
    private func answer(
        in conversation: ConversationReference, to message: Message,
        onEvent: @escaping @Sendable (ConversationEvent) async -> Void
    ) async -> API.EncodedEvent? {
        do {
            let (text, usage) = try await cancelWhenGracefulShutdown {
                try await conversation.answer(
                    to: message.text, message.attachments, as: message.id, ifBusy: message.ifBusy,
                    timeout: ConversationEndpoint.timeout,
                    includesReasoning: message.includesReasoning, onEvent: onEvent)
            }
            return API.EncodedEvent(API.AnswerEvent(text: text, usage: API.Usage(usage)))
        } catch {
            return (error as? OrchestraError).map { API.EncodedEvent(API.FailureEvent($0)) }
        }
    }
}
