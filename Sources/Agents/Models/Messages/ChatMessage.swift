import OrchestraCore

/// A message of a conversation.
///
/// ```swift
/// let question = ChatMessage(.user, parts: [.text("What is this?"), .image(photo)])
/// ```
public struct ChatMessage: Codable, Sendable, Hashable {
    /// The kind of author that a message has.
    public enum Role: String, Codable, Sendable, Hashable {
        /// Instructions for the model.
        case system
        /// Instructions for the model, under the role name that some OpenAI models use.
        case developer
        /// Input from the user.
        case user
        /// Output from the model.
        case assistant
        /// The result of a tool call.
        case tool
    }

    /// The role of the message's author.
    public var role: Role
    /// The message's text, attachments and reasoning, in order.
    public var parts: [ContentPart]
    /// The author's name, which distinguishes participants that have the same role.
    public var name: String?
    /// The tool calls that an assistant message requests.
    public var toolCalls: [ToolCall]
    /// For a tool message, the id of the call whose result it contains.
    public var toolCallID: String?
    /// For a tool message of an agent's conversation, the way in which the call has ended.
    public var toolOutcome: ToolOutcome?
    /// For an assistant message, the passages that its text cites. For a tool message, the passages that it offers.
    public var citations: [Citation] = []
    /// Data that the provider of an assistant message requires in later requests, such as signed reasoning.
    public var providerData: ProviderData?

    /// The text parts, separated by line breaks. It contains no reasoning, and can be empty.
    ///
    /// Setting this property replaces the text parts and keeps the other parts.
    public var content: String {
        get { MessageContent(parts).text }
        set {
            var content = MessageContent(parts)
            content.text = newValue
            parts = content.parts
        }
    }

    /// The model's reasoning, or an empty string if the provider did not reveal any.
    public var reasoning: String {
        parts.compactMap { if case .reasoning(let text) = $0 { text } else { nil } }.joined()
    }

    /// The message's images and files.
    public var attachments: [Attachment] { parts.compactMap(\.attachment) }

    /// Creates a message that contains only text.
    ///
    /// - Parameters:
    ///   - role: The role of the author.
    ///   - content: The text.
    ///   - name: The author's name. The default is none.
    ///   - toolCalls: The tool calls of an assistant message. The default is none.
    ///   - toolCallID: The id of the call that a tool message responds to. The default is none.
    public init(
        _ role: Role, _ content: String, name: String? = nil, toolCalls: [ToolCall] = [], toolCallID: String? = nil
    ) {
        self.init(role, parts: MessageContent(content).parts, name: name, toolCalls: toolCalls, toolCallID: toolCallID)
    }

    /// Creates a message from parts.
    ///
    /// - Parameters:
    ///   - role: The role of the author.
    ///   - parts: The text, images, files and reasoning.
    ///   - name: The author's name. The default is none.
    ///   - toolCalls: The tool calls of an assistant message. The default is none.
    ///   - toolCallID: The id of the call that a tool message responds to. The default is none.
    public init(
        _ role: Role, parts: [ContentPart], name: String? = nil, toolCalls: [ToolCall] = [], toolCallID: String? = nil
    ) {
        self.role = role
        self.parts = parts
        self.name = name
        self.toolCalls = toolCalls
        self.toolCallID = toolCallID
    }

    private enum CodingKeys: CodingKey {
        case role, content, name, toolCalls, toolCallID, toolOutcome, citations, providerData
    }

    /// Decodes a message. Only `role` and `content` are required. `content` is a string or a list of parts.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        self.init(
            try container.decode(Role.self, forKey: .role),
            parts: try container.decode(MessageContent.self, forKey: .content).parts,
            name: try container.decodeIfPresent(String.self, forKey: .name),
            toolCalls: try container.decodeIfPresent([ToolCall].self, forKey: .toolCalls) ?? [],
            toolCallID: try container.decodeIfPresent(String.self, forKey: .toolCallID))
        toolOutcome = try container.decodeIfPresent(ToolOutcome.self, forKey: .toolOutcome)
        citations = try container.decodeIfPresent([Citation].self, forKey: .citations) ?? []
        providerData = try container.decodeIfPresent(ProviderData.self, forKey: .providerData)
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(role, forKey: .role)
        try container.encode(MessageContent(parts), forKey: .content)
        try container.encodeIfPresent(name, forKey: .name)
        try container.encode(toolCalls, forKey: .toolCalls)
        try container.encodeIfPresent(toolCallID, forKey: .toolCallID)
        try container.encodeIfPresent(toolOutcome, forKey: .toolOutcome)
        if !citations.isEmpty { try container.encode(citations, forKey: .citations) }
        try container.encodeIfPresent(providerData, forKey: .providerData)
    }

    /// Returns a system message, which contains instructions for the model.
    public static func system(_ content: String) -> ChatMessage { ChatMessage(.system, content) }
    /// Returns an assistant message without tool calls.
    public static func assistant(_ content: String) -> ChatMessage { ChatMessage(.assistant, content) }

    /// Returns a user message.
    ///
    /// - Parameters:
    ///   - content: The text.
    ///   - attachments: The images and files that follow the text. The default is none.
    public static func user(_ content: String, attachments: [Attachment] = []) -> ChatMessage {
        ChatMessage(.user, parts: MessageContent(content).parts + attachments.map(ContentPart.init))
    }

    /// The reasoning and the text as stream chunks.
    package var chunks: [ResponseChunk] {
        (reasoning.isEmpty ? [] : [.reasoning(reasoning)]) + (content.isEmpty ? [] : [.text(content)])
    }

    /// Whether the message has no tool calls, no attachments and no text other than white space.
    package var isBlank: Bool { toolCalls.isEmpty && attachments.isEmpty && content.allSatisfy(\.isWhitespace) }
}

/// A model's request to call a tool.
public struct ToolCall: Codable, Sendable, Hashable {
    /// The id by which the tool's result refers to this call. Some models repeat ids.
    public var id: String
    /// The tool's name as the model wrote it, such as `plugin-function`.
    public var name: String
    /// The arguments as the model wrote them. They should be a JSON object, but can be malformed.
    public var arguments: String
    /// Data that the provider requires with this call in later requests, such as Gemini's thought signature.
    public var providerData: ProviderData?

    /// Creates a tool call from its id, the tool's name and the arguments as JSON text.
    public init(id: String, name: String, arguments: String) {
        self.id = id
        self.name = name
        self.arguments = arguments
    }
}

extension ChatMessage {
    /// The number of JSON values in the texts that are parsed later, which are tool arguments and provider data.
    ///
    /// Parsed values can take 30 times the memory of their text, so limits that count only bytes are not enough.
    package var embeddedValueCount: Int {
        let texts = toolCalls.flatMap { [$0.arguments, $0.providerData?.json] } + [providerData?.json]
        return texts.reduce(0) { $0 + JSONMeasurement(text: $1 ?? "").valueCount }
    }
}

/// The way in which a tool call has ended.
public enum ToolOutcome: String, Codable, Sendable, Hashable, CaseIterable {
    /// The tool has returned a result, or a person has confirmed that the call took effect.
    case succeeded
    /// The call has had no effect, because it was invalid, exceeded a limit or ended with an error.
    ///
    /// For a call of an agent or a workflow, it means only that there is no answer. Its steps have their own outcomes,
    /// and may have had effects.
    case failed
    /// The call did not run, because an approver or a middleware refused it, or because its approval timed out.
    case rejected
    /// A later message or a cancellation stopped the wait for the call. It may or may not have taken effect.
    case interrupted
    /// The call may or may not have taken effect, and neither the tool nor a person has found out which.
    case unknown
}

/// Opaque data that a provider attached to its response and expects back in later requests.
///
/// Orchestra journals the data and sends it only to the provider that produced it.
public struct ProviderData: Codable, Sendable, Hashable {
    /// Identifies the server and the API that produced the data.
    public var provider: String
    /// The data as JSON text.
    public var json: String

    /// Creates provider data from the provider's identifier and JSON text.
    public init(provider: String, json: String) {
        self.provider = provider
        self.json = json
    }

    var value: JSONValue? { try? JSONValue(parsing: json) }
}
