import OrchestraCore

/// The Discord user who caused an event.
struct Sender: Codable, Sendable {
    var id: String
    /// The id of the server, or `nil` in a direct message.
    var server: String?
    var roles: [String]

    /// Reads the sender of a message or an interaction. Returns `nil` for bots and webhooks.
    init?(_ json: JSONValue) {
        guard let user = json["author"] ?? json["member"]?["user"] ?? json["user"], let id = user["id"]?.stringValue,
            user["bot"] != true, json["webhook_id"]?.stringValue == nil
        else { return nil }
        self.id = id
        server = json["guild_id"]?.stringValue
        // Every member has the role @everyone, whose id is that of the server.
        roles = (json["member"]?["roles"]?.arrayValue?.compactMap(\.stringValue) ?? []) + [server].compactMap(\.self)
    }
}

/// A message that the agent must answer.
struct IncomingMessage: Codable, Sendable {
    struct File: Codable, Sendable {
        var url: String
        var name: String
        var mediaType: String
        var size: Int
    }

    /// The message types that people write: a plain message and a reply.
    static let writtenTypes: [JSONValue?] = [0, 19]

    var id: String
    var channel: String
    var sender: Sender
    var text: String
    var files: [File]
    var mentionsBot: Bool
    /// Whether the answer goes into a new thread. Discord gives that thread the id of the message.
    var opensThread = false

    /// The channel that holds the conversation.
    var answerChannel: String { opensThread ? id : channel }

    /// Reads a `MESSAGE_CREATE` event. Returns `nil` for a message that never needs an answer.
    init?(_ json: JSONValue, botID: String) {
        guard let id = json["id"]?.stringValue, let channel = json["channel_id"]?.stringValue,
            let sender = Sender(json), IncomingMessage.writtenTypes.contains(json["type"])
        else { return nil }
        self.id = id
        self.channel = channel
        self.sender = sender
        let content = json["content"]?.stringValue ?? ""
        let rest = content.replacing("<@\(botID)>", with: "").replacing("<@!\(botID)>", with: "").trimmed
        mentionsBot = json["mentions"]?.arrayValue?.contains { $0["id"]?.stringValue == botID } ?? false
        files = (json["attachments"]?.arrayValue ?? []).map { file in
            let type = file["content_type"]?.stringValue ?? "application/octet-stream"
            return File(
                url: file["url"]?.stringValue ?? "", name: file["filename"]?.stringValue ?? "file",
                mediaType: String(type.prefix { $0 != ";" }), size: file["size"]?.integerValue ?? 0)
        }
        guard !content.isEmpty || !files.isEmpty else { return nil }
        // A bare mention is a greeting.
        text = rest.isEmpty && files.isEmpty ? "Hello" : rest
    }
}

/// A slash command or a button press.
struct Interaction: Codable, Sendable {
    enum Kind: Codable, Sendable {
        case command(name: String, options: [String: String])
        case button(customID: String)
    }

    var id: String
    var application: String
    /// The credential for responding. It is valid for 15 minutes.
    var token: String
    var channel: String
    var sender: Sender
    var kind: Kind

    /// Reads an `INTERACTION_CREATE` event. Returns `nil` for other kinds of interaction.
    init?(_ json: JSONValue) {
        guard let id = json["id"]?.stringValue, let application = json["application_id"]?.stringValue,
            let token = json["token"]?.stringValue, let sender = Sender(json), let data = json["data"],
            let channel = (json["channel_id"] ?? json["channel"]?["id"])?.stringValue
        else { return nil }
        self.id = id
        self.application = application
        self.token = token
        self.channel = channel
        self.sender = sender
        switch json["type"]?.integerValue {
        case 2:
            let options = (data["options"]?.arrayValue ?? []).map { ($0["name"]?.text ?? "", $0["value"]?.text ?? "") }
            kind = .command(name: data["name"]?.stringValue ?? "", options: Dictionary(options) { first, _ in first })
        case 3: kind = .button(customID: data["custom_id"]?.stringValue ?? "")
        default: return nil
        }
    }
}

/// An event that the bot has accepted. It is stored until it has been handled.
enum DiscordEvent: Codable, Sendable {
    case message(IncomingMessage)
    case interaction(Interaction)

    var sender: Sender {
        switch self {
        case .message(let message): message.sender
        case .interaction(let interaction): interaction.sender
        }
    }

    var id: String {
        switch self {
        case .message(let message): message.id
        case .interaction(let interaction): interaction.id
        }
    }
}
