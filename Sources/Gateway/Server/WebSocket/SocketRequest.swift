import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraSessions
import OrchestraWebSocket
import OrchestraWorkflows

/// An event of a stream. It is durable if it has a cursor.
struct SocketEvent: Sendable {
    var name: String
    var cursor: String?
    var data: JSONValue
}

/// Produces the events of a stream, and returns when the stream has ended.
typealias SocketStream = @Sendable (_ send: @escaping @Sendable (SocketEvent) async throws -> Void) async throws -> Void

/// One request of a WebSocket client.
struct SocketRequest {
    enum Outcome {
        case result(any APIValue)
        /// A result that is followed by events. The stream counts as `slotCount` streams toward the gateway's limit.
        case stream(any APIValue, slotCount: Int, SocketStream)
        /// The request asks to stop the stream with this id.
        case unfollow(String)
    }

    private enum Kind: String, CaseIterable {
        case followNotifications, followWorkflow, followConversation, unfollow, send, start, cancel, decide, markRead
    }

    private static let pollTimeout = Duration.seconds(30)

    private let kind: Kind
    /// The request without its `type` and `id`.
    private let fields: JSONValue
    private let user: GatewayUser

    /// Parses a message as a JSON object.
    static func members(of message: WebSocket.Message) throws(Problem) -> [String: JSONValue] {
        guard case .text(let text) = message, let members = parseObject(text) else {
            throw Problem.invalid(
                "The message is not a JSON object in a text frame.",
                #"Send a request such as {"id": "1", "type": "followNotifications"}."#)
        }
        return members
    }

    /// Returns `nil` for invalid JSON, which the caller reports. As over HTTP, only a message to a conversation may
    /// contain half of a surrogate pair.
    private static func parseObject(_ text: String) -> [String: JSONValue]? {
        if let value = try? JSONValue(parsing: text) { return value.objectValue }
        let members = (try? JSONValue(parsing: text.utf8, replacesUnpairedSurrogates: true))?.objectValue
        return members?["type"]?.stringValue == Kind.send.rawValue ? members : nil
    }

    /// - Throws: ``Problem`` for an unknown type.
    init(_ members: [String: JSONValue], user: GatewayUser) throws(Problem) {
        guard let kind = members["type"]?.stringValue.flatMap(Kind.init) else {
            throw Problem.invalid(
                "The request's \"type\" is missing or unknown.",
                "Use one of: \(Kind.allCases.map(\.rawValue).joined(separator: ", ")).")
        }
        self.kind = kind
        self.user = user
        fields = .object(members.filter { $0.key != "type" && $0.key != "id" })
    }

    func perform() async throws -> Outcome {
        switch kind {
        case .followNotifications: try await followNotifications(decode())
        case .followWorkflow: try await followWorkflow(decode())
        case .followConversation: try await followConversation(decode())
        case .unfollow: .unfollow(try decode(API.Socket.Unfollow.self).stream)
        case .send: .result(try await send(decode()))
        case .start: .result(try await start(decode()))
        case .cancel: .result(try await cancel(decode()))
        case .decide: .result(try await decide(decode()))
        case .markRead: .result(try await markRead(decode()))
        }
    }

    private func decode<Body: APIRequest>(_: Body.Type = Body.self) throws(Problem) -> Body {
        do {
            return try Body(body: fields)
        } catch {
            throw .invalid(error.description, error.nextStep ?? "Check the fields of a \(kind.rawValue) request.")
        }
    }

    // MARK: Commands

    private func send(_ request: API.Socket.Send) async throws -> API.Socket.ConversationResult {
        let attachments = (request.attachments ?? []).map(Attachment.init(requested:))
        let text = request.text ?? ""
        let message = try MessageID(request.message ?? Hexadecimal.random(byteCount: 16)).text
        let conversation = try await user.conversation(request.conversationId, with: request.agent)
        var stored: [Attachment] = []
        for attachment in attachments {
            let blobs = user.calls.cluster.blobs(of: conversation.id)
            stored.append(try await blobs.store(attachment, owner: user.caller.ownerID))
        }
        try await conversation.post(text, attachments: stored, messageID: message, ifBusy: request.ifBusy ?? .queue)
        return API.Socket.ConversationResult(conversationId: conversation.id, message: message)
    }

    private func start(_ request: API.Socket.Start) async throws -> API.Socket.WorkflowResult {
        let id = try await user.startWorkflow(
            request.workflow, input: request.input ?? [:], idempotencyKey: request.idempotencyKey)
        return API.Socket.WorkflowResult(workflowId: id)
    }

    private func cancel(_ request: API.Socket.Cancel) async throws -> API.Socket.CancelResult {
        API.Socket.CancelResult(status: API.Workflow.Status(try await user.cancelWorkflow(request.workflowId)))
    }

    private func decide(_ request: API.Socket.Decide) async throws -> API.Empty {
        let decision = API.DecisionRequest(
            decision: request.decision, resolution: request.resolution, note: request.note, edited: request.edited)
        try await user.decide(approval: request.approvalId, Approval(decision), idempotencyKey: request.idempotencyKey)
        return API.Empty()
    }

    private func markRead(_ request: API.Socket.MarkRead) async throws -> API.UnreadCount {
        try await session(of: request.group).markRead(
            API.MarkReadRequest(sequences: request.sequences, through: request.through))
    }

    // MARK: Streams

    private func followNotifications(_ request: API.Socket.FollowNotifications) async throws -> Outcome {
        let firstSession = try session(of: request.group)
        let start = try position(request.after)
        // This read makes an invalid cursor fail the request instead of the stream.
        _ = try await firstSession.notifications(after: start, limit: 1)
        return .stream(API.Empty(), slotCount: 1) { send in
            var cursor = start
            while true {
                let session = try UserSession(group: request.group, cluster: user.calls.cluster.countingOnePage())
                defer { withExtendedLifetime(session) {} }
                let page = try await retryingOutages {
                    try await session.notifications(after: cursor, waitingUpTo: SocketRequest.pollTimeout)
                }
                if page.missedCount > 0 {
                    let missed = API.EncodedEvent(API.Socket.MissedEvent(count: page.missedCount))
                    try await send(SocketEvent(event: missed, cursor: "\(cursor + page.missedCount)"))
                }
                for entry in page.entries {
                    let notification = API.EncodedEvent(API.Notification(entry))
                    try await send(SocketEvent(event: notification, cursor: "\(entry.sequence)"))
                }
                cursor = page.cursor
            }
        }
    }

    private func followWorkflow(_ request: API.Socket.FollowWorkflow) async throws -> Outcome {
        let id = try user.key(toRead: request.workflowId)
        _ = try await WorkflowCalls(cluster: user.calls.cluster.countingLargeReplies()).status(
            of: id, timeout: .seconds(10))
        return .stream(API.Socket.WorkflowResult(workflowId: id), slotCount: 1) { send in
            var cursor = request.after
            while true {
                let calls = WorkflowCalls(cluster: user.calls.cluster.countingOnePage())
                defer { withExtendedLifetime(calls) {} }
                let reply = try await retryingOutages {
                    try await calls.events(of: id, after: cursor, timeout: SocketRequest.pollTimeout)
                }
                for event in reply.events {
                    try await send(SocketEvent(name: event.name, cursor: event.id, data: event.data))
                    cursor = event.id
                }
                if reply.isLast { return }
            }
        }
    }

    private func followConversation(_ request: API.Socket.FollowConversation) async throws -> Outcome {
        let start = try position(request.after)
        let id =
            if let agent = request.agent {
                try await user.conversation(request.conversationId, with: agent).id
            } else {
                try user.key(toRead: request.conversationId)
            }
        let follower = try await ConversationFollower(
            id, from: start, includesReasoning: request.reasoning ?? false, cluster: user.calls.cluster)
        // A follower keeps several polls open, each with its own task.
        return .stream(API.Socket.ConversationResult(conversationId: id), slotCount: 3) { send in
            try await follower.run { try await send(SocketEvent($0)) }
        }
    }

    // MARK: Fields

    private func session(of group: String?) throws -> UserSession {
        try user.admit(GatewayUser.readingScopes)
        return try user.session(ofGroup: group)
    }

    /// Returns the cursor of a stream whose cursors are numbers, or 0 if there is none.
    private func position(_ cursor: StringOr<Int>?) throws(Problem) -> Int {
        switch cursor {
        case nil: return 0
        case .other(let number): return number
        case .string(let text):
            guard let number = Int(text) else {
                throw Problem.invalid("\"after\" is not a valid cursor.", "Send the cursor of the last received event.")
            }
            return number
        }
    }
}

extension SocketEvent {
    fileprivate init(event: API.EncodedEvent, cursor: String?) {
        self.init(name: event.name, cursor: cursor, data: event.data)
    }

    fileprivate init(_ event: ConversationFollower.Event) {
        switch event {
        case .message(let message, let details): self.init(API.Message(message), details)
        case .failure(let error, let details): self.init(API.FailureEvent(error), details)
        case .transient(let event): self.init(event: event.encoded, cursor: nil)
        }
    }

    private init(_ event: some APIEvent, _ details: ConversationFollower.Details) {
        let added = API.Socket.MessageDetails(
            message: details.messageID, workflowId: details.memberWorkflowID, replyTo: details.replyTo,
            usage: details.usage.map(API.Usage.init(_:)))
        self.init(
            event: API.EncodedEvent(API.Socket.TranscriptEvent(base: event, details: added)),
            cursor: "\(details.position)")
    }
}
