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

    var members: [JSONValue.Member] {
        [("event", .string(name))] + (cursor.map { [("cursor", .string($0))] } ?? []) + [("data", data)]
    }
}

/// Produces the events of a stream, and returns when the stream has ended.
typealias SocketStream = @Sendable (_ send: @escaping @Sendable (SocketEvent) async throws -> Void) async throws -> Void

/// One request of a WebSocket client.
struct SocketRequest {
    enum Outcome {
        case result(JSONValue)
        /// A result that is followed by events.
        case stream(JSONValue, SocketStream)
        /// The request asks to stop the stream with this id.
        case unfollow(String)
    }

    private enum Kind: String, CaseIterable {
        case followNotifications, followWorkflow, followConversation, unfollow, send, start, cancel, decide, markRead

        /// The members that a request may have besides `type` and `id`.
        var members: [String] {
            switch self {
            case .followNotifications: ["after", "group"]
            case .followWorkflow: ["workflowId", "after"]
            case .followConversation: ["conversationId", "agent", "after", "reasoning"]
            case .unfollow: ["stream"]
            case .send: ["conversationId", "agent", "text", "attachments", "message", "ifBusy"]
            case .start: ["workflow", "input", "idempotencyKey"]
            case .cancel: ["workflowId"]
            case .decide: ["approvalId", "decision", "resolution", "note", "edited", "idempotencyKey"]
            case .markRead: ["sequences", "through", "group"]
            }
        }
    }

    private static let pollTimeout = Duration.seconds(30)

    private let kind: Kind
    private let body: [String: JSONValue]
    private let user: GatewayUser

    /// Parses a message as a JSON object.
    static func members(of message: WebSocket.Message) throws(Problem) -> [String: JSONValue] {
        guard case .text(let text) = message, let members = (try? JSONValue(parsing: text))?.objectValue else {
            throw Problem.invalid(
                "The message is not a JSON object in a text frame.",
                #"Send a request such as {"id": "1", "type": "followNotifications"}."#)
        }
        return members
    }

    /// - Throws: ``Problem`` for an unknown type or member.
    init(_ members: [String: JSONValue], user: GatewayUser) throws(Problem) {
        guard let kind = members["type"]?.stringValue.flatMap(Kind.init) else {
            throw Problem.invalid(
                "The request's \"type\" is missing or unknown.",
                "Use one of: \(Kind.allCases.map(\.rawValue).joined(separator: ", ")).")
        }
        if let unknown = members.keys.sorted().first(where: { !(kind.members + ["type", "id"]).contains($0) }) {
            throw Problem.invalid(
                "The member \"\(unknown.prefix(100))\" is unknown.",
                "A \(kind.rawValue) request can have: \(kind.members.joined(separator: ", ")).")
        }
        self.kind = kind
        body = members
        self.user = user
    }

    func perform() async throws -> Outcome {
        switch kind {
        case .followNotifications: return try await followNotifications()
        case .followWorkflow: return try await followWorkflow()
        case .followConversation: return try await followConversation()
        case .unfollow: return .unfollow(try required("stream"))
        case .send: return .result(try await send())
        case .start:
            let id = try await user.startWorkflow(
                required("workflow"), input: body["input"] ?? [:], idempotencyKey: body.text("idempotencyKey"))
            return .result(["workflowId": .string(id)])
        case .cancel:
            return .result(["status": .string(try await user.cancelWorkflow(required("workflowId")).rawValue)])
        case .decide:
            try await user.decide(
                approval: required("approvalId"), ActionEndpoint.approval(body),
                idempotencyKey: body.text("idempotencyKey"))
            return .result([:])
        case .markRead: return .result(["unread": .integer(try await session().markRead(body))])
        }
    }

    private func send() async throws -> JSONValue {
        let attachments = try ConversationEndpoint.attachments(body["attachments"] ?? [])
        let text = try body.text("text") ?? ""
        guard !text.isEmpty || !attachments.isEmpty else {
            throw Problem.invalid("The message is empty.", "Add \"text\" or \"attachments\".")
        }
        let ifBusy = try ConversationEndpoint.busyPolicy(body)
        let message = try body.text("message") ?? Hexadecimal.random(byteCount: 16)
        guard (1...100).contains(message.utf8.count) else {
            throw Problem.invalid("\"message\" is not a valid message id.", "Use 1 to 100 bytes.")
        }
        let conversation = try await user.conversation(required("conversationId"), with: required("agent"))
        var stored: [Attachment] = []
        for attachment in attachments {
            let blobs = user.calls.cluster.blobs(of: conversation.id)
            stored.append(try await blobs.store(attachment, salt: user.caller.ownerID ?? ""))
        }
        try await conversation.post(text, attachments: stored, messageID: message, ifBusy: ifBusy)
        return ["conversationId": .string(conversation.id), "message": .string(message)]
    }

    // MARK: Streams

    private func followNotifications() async throws -> Outcome {
        let session = try session()
        let start = try position()
        // This read makes an invalid cursor fail the request instead of the stream.
        _ = try await session.notifications(after: start, limit: 1)
        return .stream([:]) { send in
            var cursor = start
            while true {
                let page = try await retryingOutages {
                    try await session.notifications(after: cursor, waitingUpTo: SocketRequest.pollTimeout)
                }
                if page.missedCount > 0 {
                    let data: JSONValue = ["count": .integer(page.missedCount)]
                    try await send(SocketEvent(name: "missed", cursor: "\(cursor + page.missedCount)", data: data))
                }
                for entry in page.entries {
                    try await send(SocketEvent(name: "notification", cursor: "\(entry.sequence)", data: entry.json))
                }
                cursor = page.cursor
            }
        }
    }

    private func followWorkflow() async throws -> Outcome {
        let id = try user.key(toRead: required("workflowId"))
        let start = try body.text("after")
        let calls = user.calls
        _ = try await calls.status(of: id, timeout: .seconds(10))
        return .stream(["workflowId": .string(id)]) { send in
            var cursor = start
            while true {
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

    private func followConversation() async throws -> Outcome {
        let name = try required("conversationId")
        let start = try position()
        let includesReasoning = try body.boolean("reasoning") ?? false
        let id =
            if let agent = try body.text("agent") {
                try await user.conversation(name, with: agent).id
            } else {
                try user.key(toRead: name)
            }
        let follower = try await ConversationFollower(
            id, from: start, includesReasoning: includesReasoning, cluster: user.calls.cluster)
        return .stream(["conversationId": .string(id)]) { send in
            try await follower.run { try await send(SocketEvent($0)) }
        }
    }

    // MARK: Members

    private func session() throws -> UserSession {
        try user.admit(GatewayUser.readingScopes)
        return try user.session(ofGroup: body.text("group"))
    }

    private func required(_ name: String) throws(Problem) -> String {
        guard let text = try body.text(name), !text.isEmpty else {
            throw Problem.invalid("\"\(name)\" is missing or empty.", "A \(kind.rawValue) request needs it.")
        }
        return text
    }

    /// Returns the cursor in `after` for a stream whose cursors are numbers, or 0 if there is none.
    private func position() throws(Problem) -> Int {
        if let number = body["after"]?.integerValue { return number }
        guard let position = Int(try body.text("after") ?? "0") else {
            throw Problem.invalid("\"after\" is not a valid cursor.", "Send the cursor of the last received event.")
        }
        return position
    }
}

extension SocketEvent {
    fileprivate init(_ event: ConversationFollower.Event) {
        switch event {
        case .message(let message, let details): self.init(name: "message", data: message.json, details)
        case .failure(let error, let details):
            self.init(name: "failure", data: ConversationEndpoint.Update(failure: error).data, details)
        case .transient(let event):
            let update = ConversationEndpoint.update(event)
            self.init(name: update.name, data: update.data)
        }
    }

    private init(name: String, data: JSONValue, _ details: ConversationFollower.Details) {
        self.init(name: name, cursor: "\(details.position)", data: data)
        if let id = details.messageID { self.data.set("message", .string(id)) }
        if let id = details.memberWorkflowID { self.data.set("workflowId", .string(id)) }
        self.data.set("replyTo", details.replyTo.map(JSONValue.string))
        self.data.set("usage", details.usage?.members)
    }
}
