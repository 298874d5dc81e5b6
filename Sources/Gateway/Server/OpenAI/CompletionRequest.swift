import HTTPTypes
import OrchestraAgents
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// One of OpenAI's APIs for generating a message. A value encodes the response to one request.
protocol CompletionAPI: Sendable {
    /// Parses a request body.
    static func request(from body: JSONValue) throws(Problem) -> CompletionRequest

    init(id: String, request: CompletionRequest, created: Timestamp)

    /// Returns the body of a response that is not streamed.
    func document(text: String, reasoning: String, _ usage: TokenUsage) -> JSONValue

    /// Returns the Server-Sent Events for the next update of a stream.
    mutating func events(for update: CompletionUpdate) -> [CompletionEvent]
}

enum CompletionUpdate: Sendable {
    case start
    case chunk(ResponseChunk)
    case end(TokenUsage)
    case failure(Problem)
}

struct CompletionEvent: Sendable {
    var name: String?
    var data: String
}

/// A request to an agent in the format of one of OpenAI's APIs.
///
/// The agent configures its own model and tools. Sampling parameters and the client's tools are therefore ignored,
/// unless the request depends on them.
struct CompletionRequest: Sendable {
    var model: String
    /// The history, followed by the user message to answer.
    var messages: [ChatMessage] = []
    var isStreamed: Bool
    var wantsUsage: Bool
    var includesReasoning: Bool
    /// The id of an earlier response whose messages precede these.
    var previousResponse: String?

    /// The approximate size of the messages in bytes. It includes the memory overhead of each message after the first,
    /// so that a single message may use the whole input limit.
    var size: Int {
        messages.reduce(-100) { size, message in
            message.attachments.reduce(size + message.content.utf8.count + 100) { size, attachment in
                if case .data(let bytes) = attachment.source { size + bytes.count } else { size + 100 }
            }
        }
    }

    var conversation: Conversation {
        let attachments = messages.last?.attachments ?? []
        return Conversation(
            with: model, input: messages.last?.content, attachments: attachments.isEmpty ? nil : attachments,
            history: messages.count > 1 ? messages.dropLast() : nil)
    }

    /// Parses the members that both APIs have.
    ///
    /// - Parameters:
    ///   - items: The messages. Tool calls and tool results among them are dropped.
    ///   - format: The requested response format.
    init(_ body: JSONValue, items: [JSONValue], format: JSONValue?) throws(Problem) {
        guard let model = body["model"]?.stringValue else {
            throw .invalid(
                "\"model\" is missing or is not a string.", "Set it to an agent's name. GET /v1/models lists them.")
        }
        self.model = model
        if let stream = body["stream"], stream != .null, stream.boolValue == nil {
            throw .invalid("\"stream\" is \(stream.kind).", "Use true or false, without quotes.")
        }
        isStreamed = body["stream"]?.boolValue ?? false
        wantsUsage = body["stream_options"]?["include_usage"]?.boolValue ?? false
        includesReasoning = body["include_reasoning"]?.boolValue ?? false
        for name in ["tool_choice", "function_call"] where ![.null, "auto", "none"].contains(body[name] ?? .null) {
            throw .invalid(
                "\"\(name)\" requires a call of one of the request's tools, but an agent calls only its own tools.",
                "Remove \"\(name)\", or add the tool to the agent.")
        }
        if let type = format?["type"]?.stringValue, type != "text" {
            throw .invalid(
                "The response format is \(type.prefix(50)), but only text is supported.",
                "Remove it. To get JSON, give the agent an output schema.")
        }
        guard !items.isEmpty else { throw .invalid("The request has no messages.", "Send at least one user message.") }
        guard items.count <= WorkflowAdmission.maximumMessages else { throw CompletionRequest.tooManyMessages }
        var last: ChatMessage?
        for item in items {
            last = try CompletionRequest.message(item)
            if let last { messages.append(last) }
        }
        guard last?.role == .user, last?.parts.isEmpty == false else {
            throw .invalid(
                "The last message is not a user message, or it is empty.",
                "End with a message that has the role \"user\".")
        }
    }

    private static let tooManyMessages = Problem.invalid(
        "There are more than \(WorkflowAdmission.maximumMessages) messages.", "Leave out the oldest ones.")

    func checkLength() throws(Problem) {
        guard messages.count <= WorkflowAdmission.maximumMessages else { throw CompletionRequest.tooManyMessages }
    }

    /// Moves inline images and files to the blob store, and checks the blobs that the last message refers to.
    mutating func storeAttachments(in blobs: TenantBlobs, for caller: Caller) async throws(OrchestraError) {
        for index in messages.indices {
            for (position, part) in messages[index].parts.enumerated() {
                guard let attachment = part.attachment else { continue }
                do {
                    messages[index].parts[position] = ContentPart(
                        try await blobs.store(attachment, salt: caller.ownerID ?? ""))
                } catch {
                    // Clients send the whole chat every time, so an expired blob must not fail all later messages.
                    guard error.code == .notFound, index < messages.count - 1 else { throw error }
                }
            }
        }
    }

    private static func message(_ item: JSONValue) throws(Problem) -> ChatMessage? {
        guard item["role"] != nil || item["type"] == nil else { return nil }
        switch item["role"]?.stringValue {
        case "assistant": return ChatMessage(.assistant, parts: try parts(item["content"]))
        // Callers must not override the agent's instructions, so system messages become user messages.
        case "user", "system", "developer": return ChatMessage(.user, parts: try parts(item["content"]))
        case "tool", "function": return nil
        case let role:
            throw .invalid(
                "A message has the unknown role \"\(role?.prefix(50) ?? "")\".", "Use system, user or assistant.")
        }
    }

    private static func parts(_ content: JSONValue?) throws(Problem) -> [ContentPart] {
        switch content {
        case .string(let text): return MessageContent(text).parts
        case .null, nil: return []
        case .array(let elements):
            var parts: [ContentPart] = []
            for element in elements {
                if let text = element.stringValue ?? (element["text"] ?? element["refusal"])?.stringValue {
                    parts += MessageContent(text).parts
                } else {
                    parts.append(ContentPart(try attachment(element)))
                }
            }
            guard parts.count(where: { $0.attachment != nil }) <= WorkflowAdmission.maximumAttachments else {
                throw .invalid(
                    "A message has more than \(WorkflowAdmission.maximumAttachments) attachments.", "Send fewer.")
            }
            return parts
        case .some(let other):
            throw .invalid("A message's content is \(other.kind).", "Send a string or a list of parts.")
        }
    }

    private static func attachment(_ part: JSONValue) throws(Problem) -> Attachment {
        let file = part["file"] ?? part
        let type = part["type"]?.stringValue ?? part.kind
        let name = file["filename"]?.stringValue
        if let id = file["file_id"]?.stringValue { return Attachment(.blob(id), mediaType: "", name: name) }
        let image = part["image_url"].flatMap { $0["url"] ?? $0 }?.stringValue
        guard let url = image ?? (file["file_data"] ?? file["file_url"])?.stringValue else {
            throw .invalid(
                "A message has a part of the unsupported type \"\(type.prefix(50))\".", "Send text, images or files.")
        }
        let defaultType = image == nil ? "application/octet-stream" : "image/*"
        if url.hasPrefix("https://") || url.hasPrefix("http://") {
            return Attachment(.url(url), mediaType: defaultType, name: name)
        }
        let comma = url.hasPrefix("data:") ? url.utf8.firstIndex(of: UInt8(ascii: ",")) : nil
        let mediaType = comma.map { url[..<$0].dropFirst(5).prefix { $0 != ";" }.lowercased() } ?? defaultType
        guard
            let attachment = Attachment(
                base64: comma.map { url[url.utf8.index(after: $0)...] } ?? url[...], mediaType: mediaType, name: name)
        else {
            throw .invalid("An image or file is not valid base64.", "Send a URL such as data:image/png;base64,iVBOR…")
        }
        return attachment
    }
}

extension Problem {
    /// Returns the problem for an invalid request body.
    static func invalid(_ detail: String, _ nextStep: String) -> Problem {
        Problem(.badRequest, code: "invalidArgument", detail: detail, nextStep: nextStep)
    }
}
