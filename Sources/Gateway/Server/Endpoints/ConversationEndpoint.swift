import HTTPTypes
import Hummingbird
import OrchestraAgents
import OrchestraCore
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
    let calls: WorkflowCalls
    let streams: ConcurrencyLimiter
    let bodies: RequestBodies
    let admission: WorkflowAdmission

    /// The timeout of one answer. It is long because the agent may wait for an approval.
    private static let timeout = Duration.seconds(3_600)

    struct Update: Sendable {
        var name: String
        var data: JSONValue
    }

    /// Handles `GET /v1/conversations/{id}`.
    func show(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: false)
        let calls = calls.from(context)
        // The transcript of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await calls.status(of: id, timeout: admission.limits.callTimeout * 2)
        let (messages, usage, decisions) = try await calls.cluster.transcript(
            in: id, includesReasoning: request.uri.queryParameters["reasoning"] == "true",
            largeMessageBytes: admission.limits.maximumBodySize)
        guard !messages.isEmpty else {
            throw Problem(
                .notFound, code: "notFound", detail: "The conversation \"\(id.prefix(100))\" has no messages.")
        }
        return .json(
            .ok,
            [
                "messages": .array(messages.map(\.json)), "usage": usage.members,
                "decisions": .array(decisions.map(\.json)),
            ])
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

    /// Handles `POST /v1/conversations/{id}` with `{"agent", "text", "attachments"?, "message"?, "ifBusy"?,
    /// "reasoning"?}`.
    func send(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        let calls = calls.from(context)
        let members = ["agent", "text", "attachments", "message", "ifBusy", "reasoning"]
        let (conversation, message) = try await bodies.members(members, of: request, context: context, mayBeLarge: true)
        { body in
            let attachments = try ConversationEndpoint.attachments(body["attachments"] ?? [])
            guard let agent = try body.text("agent"), let text = try body.text("text"),
                !text.isEmpty || !attachments.isEmpty
            else {
                throw Problem(
                    .badRequest, code: "invalidArgument", detail: "\"agent\" or \"text\" is missing or empty.",
                    nextStep: #"Send {"agent": "the agent's name", "text": "your message"}."#)
            }
            let includesReasoning = try body.boolean("reasoning") ?? false
            let ifBusy = try ConversationEndpoint.busyPolicy(body)
            var message = Message(
                text: text, attachments: [], id: try body.text("message"), ifBusy: ifBusy,
                includesReasoning: includesReasoning)
            context.audit?.note(["agent": agent])
            try admission.limits.check(largeInputSize: text.utf8.count)
            try await admission.checkChosenID(id, self.calls, by: context.caller)
            try await admission.checkQuota(id, size: text.utf8.count, calls)
            let name = try agents.named(agent).name
            for attachment in attachments {
                message.attachments.append(
                    try await calls.cluster.blobs(of: id).store(attachment, salt: context.caller.ownerID ?? ""))
            }
            return (try await calls.cluster.conversation(id, with: name), message)
        }
        return try WorkStream<Update> { emit in
            let end = await answer(in: conversation, to: message) { emit(ConversationEndpoint.update($0)) }
            if let end { emit(end) }
        } write: { update, writer in
            try await writer.send(data: update.data.jsonText, named: update.name)
        } isAbandoned: {
        }.response(streams, inputSize: message.text.utf8.count, context)
    }

    static func busyPolicy(_ body: [String: JSONValue]) throws(Problem) -> BusyPolicy {
        guard let policy = BusyPolicy(rawValue: try body.text("ifBusy") ?? "queue") else {
            throw Problem.invalid("\"ifBusy\" is not a known policy.", #"Use "queue", "interrupt" or "reject"."#)
        }
        return policy
    }

    /// Reads a list of blob ids or attachment objects.
    static func attachments(_ value: JSONValue) throws -> [Attachment] {
        guard let elements = value.arrayValue, elements.count <= WorkflowAdmission.maximumAttachments else {
            throw Problem.invalid(
                "\"attachments\" is not a list of at most \(WorkflowAdmission.maximumAttachments) elements.",
                "Upload each file to /v1/blobs, and send a list of the ids.")
        }
        return try elements.map { element in
            if let id = element.stringValue { return Attachment(.blob(id), mediaType: "") }
            do throws(OrchestraError) {
                return try MessageCoding.decode(Attachment.self, from: element.jsonBytes[...])
            } catch {
                throw Problem(
                    .unprocessableContent, code: "invalidArgument", detail: error.message,
                    nextStep: #"Send a blob's id, or an object with "id", "url" or base64 "data"."#)
            }
        }
    }

    /// Sends a message and returns the final event of the stream.
    ///
    /// - Returns: `nil` if this gateway is shutting down. The agent continues, and the client can get the answer by
    ///   sending the same message again.
    private func answer(
        in conversation: ConversationReference, to message: Message,
        onEvent: @escaping @Sendable (ConversationEvent) -> Void
    ) async -> Update? {
        do {
            let (text, usage) = try await cancelWhenGracefulShutdown {
                try await conversation.answer(
                    to: message.text, message.attachments, as: message.id, ifBusy: message.ifBusy,
                    timeout: ConversationEndpoint.timeout,
                    includesReasoning: message.includesReasoning, onEvent: onEvent)
            }
            return Update(name: "answer", data: ["text": .string(text), "usage": usage.members])
        } catch {
            return (error as? OrchestraError).map(Update.init(failure:))
        }
    }

    static func update(_ event: ConversationEvent) -> Update {
        switch event {
        case .member(let name, let id, let event): Update(member: name, workflowID: id, update(event))
        case .text(let text): Update(name: "text", data: ["text": .string(text)])
        case .reasoning(let text): Update(name: "reasoning", data: ["text": .string(text)])
        case .restarted: Update(name: "restarted", data: [:])
        case .calling(let calls): Update(name: "calling", data: ["toolCalls": .array(calls.map(\.json))])
        case .message(let message): Update(name: "message", data: message.json)
        case .delayed(let reason): Update(name: "delayed", data: ["reason": .string(reason)])
        case .approvalRequested(let request): Update(name: "approval", data: request.json)
        }
    }
}

extension ConversationEndpoint.Update {
    fileprivate init(member: String, workflowID: String, _ update: Self) {
        self.init(
            name: "member",
            data: [
                "name": .string(member), "workflowId": .string(workflowID), "event": .string(update.name),
                "data": update.data,
            ])
    }

    init(failure error: OrchestraError) {
        self.init(
            name: "failure",
            data: [
                "message": .string(error.message), "nextStep": .string(error.nextStep),
                "code": .string(error.code.rawValue), "cause": .string(error.causeCode?.rawValue),
            ])
    }
}

extension ChatMessage {
    var json: JSONValue {
        var members: [JSONValue.Member] = [("role", .string(role.rawValue)), ("content", .string(content))]
        if let name { members.append(("name", .string(name))) }
        if !citations.isEmpty { members.append(("citations", .array(citations.map(\.json)))) }
        if !reasoning.isEmpty { members.append(("reasoning", .string(reasoning))) }
        if !attachments.isEmpty { members.append(("attachments", .array(attachments.map(\.json)))) }
        if !toolCalls.isEmpty {
            members.append(("toolCalls", .array(toolCalls.map(\.json))))
        }
        if let toolCallID { members.append(("toolCallId", .string(toolCallID))) }
        if let toolOutcome { members.append(("outcome", .string(toolOutcome.rawValue))) }
        return .object(members)
    }
}

extension Attachment {
    fileprivate var json: JSONValue {
        var json: JSONValue = ["id": .string(blobID), "mediaType": .string(mediaType), "name": .string(name)]
        if case .url(let url) = source { json.set("url", .string(url)) }
        return json
    }
}

extension Citation {
    var json: JSONValue {
        [
            "marker": .string(marker), "source": .string(source), "line": line.map { .integer($0) } ?? .null,
            "title": .string(title),
        ]
    }
}

extension MiddlewareDecision {
    fileprivate var json: JSONValue {
        [
            "middleware": .string(middleware), "stage": .string(stage.rawValue), "decision": .string(decision.rawValue),
            "reason": .string(reason),
        ]
    }
}

extension ToolCall {
    fileprivate var json: JSONValue {
        ["id": .string(id), "name": .string(name), "arguments": .string(arguments)]
    }
}

extension TokenUsage {
    var members: JSONValue {
        [
            "inputTokens": .integer(inputTokens), "outputTokens": .integer(outputTokens),
            "cachedInputTokens": .integer(cachedInputTokens), "cacheWriteTokens": .integer(cacheWriteTokens),
            "reasoningTokens": .integer(reasoningTokens), "isEstimated": .bool(isEstimated),
            "cost": cost.map { .number($0.description) } ?? .null,
        ]
    }
}
