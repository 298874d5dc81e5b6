import HTTPTypes
import OrchestraAgents
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// One of OpenAI's APIs for generating a message. A value encodes the response to one request.
protocol CompletionAPI: Sendable {
    associatedtype Body: APIRequest
    associatedtype Document: APIValue

    /// The types of the events of a stream.
    static var eventTypes: [any APIEvent.Type] { get }

    /// Checks and converts a request body.
    static func request(from body: Body) throws(Problem) -> CompletionRequest

    init(id: String, request: CompletionRequest, created: Timestamp)

    /// Returns the body of a response that is not streamed.
    func document(text: String, reasoning: String, _ usage: TokenUsage) -> Document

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
    /// The maximum number of attachments in all messages. Each is stored before the completion starts.
    private static let maximumAttachments = 1_000

    var model: String
    /// The history, followed by the user message to answer.
    var messages: [ChatMessage] = []
    var isStreamed = false
    var wantsUsage = false
    var includesReasoning = false
    /// The id of an earlier response whose messages precede these.
    var previousResponse: String?
    /// Whether the conversation is kept after its answer.
    var isStored = true

    /// The approximate size of the messages in bytes. It includes the memory overhead of each part after the first,
    /// so that a single message may use the whole input limit.
    var size: Int {
        messages.reduce(-100) { size, message in
            let overhead = 100 * max(message.parts.count, 1)
            return size + message.content.utf8.count + overhead + message.attachments.totalSize
        }
    }

    /// The ``size`` with the escapes that the messages get when they are encoded for a silo.
    var encodedSize: Int { messages.reduce(size) { $0 + $1.content.jsonEscapeOverhead } }

    var conversation: Conversation {
        let attachments = messages.last?.attachments ?? []
        return Conversation(
            with: model, input: messages.last?.content, attachments: attachments.isEmpty ? nil : attachments,
            history: messages.count > 1 ? messages.dropLast() : nil)
    }

    /// Converts the fields that both APIs have.
    ///
    /// - Parameters:
    ///   - model: The agent's name.
    ///   - items: The messages. Tool calls and tool results among them are dropped.
    ///   - format: The requested response format.
    init(model: String, items: [API.InputMessage], format: API.TypedOption?) throws(Problem) {
        self.model = model
        if let type = format?.type, type != "text" {
            throw .invalid(
                "The response format is \(type.prefix(50)), but only text is supported.",
                "Remove it. To get JSON, give the agent an output schema.")
        }
        guard !items.isEmpty else { throw .invalid("The request has no messages.", "Send at least one user message.") }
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

    /// Rejects a request that insists on a call of one of the client's tools.
    static func check(toolChoice: StringOr<API.TypedOption>?, named field: String) throws(Problem) {
        guard let toolChoice, toolChoice != .string("auto"), toolChoice != .string("none") else { return }
        throw .invalid(
            "\"\(field)\" requires a call of one of the request's tools, but an agent calls only its own tools.",
            "Remove \"\(field)\", or add the tool to the agent.")
    }

    func checkLength() throws(Problem) {
        guard messages.count <= WorkflowAdmission.maximumMessages else {
            throw .invalid(
                "There are more than \(WorkflowAdmission.maximumMessages) messages.", "Leave out the oldest ones.")
        }
        guard messages.reduce(0, { $0 + $1.attachments.count }) <= CompletionRequest.maximumAttachments else {
            throw .invalid(
                "The messages have more than \(CompletionRequest.maximumAttachments) attachments.",
                "Leave out the oldest ones.")
        }
    }

    /// Moves inline images and files to the blob store, and checks the blobs that the last message refers to.
    mutating func storeAttachments(in blobs: TenantBlobs, for caller: Caller) async throws(OrchestraError) {
        for index in messages.indices {
            for (position, part) in messages[index].parts.enumerated() {
                guard let attachment = part.attachment else { continue }
                do {
                    messages[index].parts[position] = ContentPart(
                        try await blobs.store(attachment, owner: caller.ownerID))
                } catch {
                    // Clients send the whole chat every time, so an expired blob must not fail all later messages.
                    guard error.code == .notFound, index < messages.count - 1 else { throw error }
                }
            }
        }
    }

    private static func message(_ item: API.InputMessage) throws(Problem) -> ChatMessage? {
        guard item.role != nil || item.type == nil else { return nil }
        switch item.role {
        case "assistant": return ChatMessage(.assistant, parts: try parts(item.content))
        // Callers must not override the agent's instructions, so system messages become user messages.
        case "user", "system", "developer": return ChatMessage(.user, parts: try parts(item.content))
        case "tool", "function": return nil
        case let role:
            throw .invalid(
                "A message has the unknown role \"\(role?.prefix(50) ?? "")\".", "Use system, user or assistant.")
        }
    }

    private static func parts(_ content: StringOr<[StringOr<API.InputPart>]>?) throws(Problem) -> [ContentPart] {
        switch content {
        case .string(let text): return MessageContent(text).parts
        case nil: return []
        case .other(let elements):
            var parts: [ContentPart] = []
            for element in elements {
                switch element {
                case .string(let text): parts += MessageContent(text).parts
                case .other(let part):
                    if let text = part.text ?? part.refusal {
                        parts += MessageContent(text).parts
                    } else {
                        parts.append(ContentPart(try attachment(part)))
                    }
                }
            }
            guard parts.count(where: { $0.attachment != nil }) <= WorkflowAdmission.maximumAttachments else {
                throw .invalid(
                    "A message has more than \(WorkflowAdmission.maximumAttachments) attachments.", "Send fewer.")
            }
            return parts
        }
    }

    private static func attachment(_ part: API.InputPart) throws(Problem) -> Attachment {
        let file =
            part.file
            ?? API.InputPart.File(
                filename: part.filename, fileID: part.fileID, fileData: part.fileData, fileURL: part.fileURL)
        let type = part.type ?? ""
        let name = file.filename
        if let id = file.fileID { return Attachment(.blob(id), mediaType: "", name: name) }
        let image: String? =
            switch part.imageURL {
            case .string(let url): url
            case .other(let image): image.url
            case nil: nil
            }
        guard let url = image ?? file.fileData ?? file.fileURL else {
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
