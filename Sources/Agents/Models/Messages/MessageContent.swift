import Foundation
import OrchestraCore

/// The content of a message: a list of text, image, file and reasoning parts.
///
/// Return this type from a tool to show images or files to the model:
///
/// ```swift
/// func run(_ context: ToolContext) async throws -> MessageContent {
///     MessageContent([.text("Sales by month:"), .image(Attachment(data: png, mediaType: "image/png"))])
/// }
/// ```
///
/// In JSON, content is a string if it has only one text part, and otherwise a list of parts.
public struct MessageContent: Codable, Sendable, Hashable, ExpressibleByStringInterpolation {
    /// The parts, in order.
    public var parts: [ContentPart]

    /// The text parts, separated by line breaks. Setting this property replaces them and keeps the other parts.
    public var text: String {
        get { parts.compactMap(\.text).joined(separator: "\n") }
        set {
            let first = parts.firstIndex { $0.text != nil } ?? parts.endIndex
            parts.removeAll { $0.text != nil }
            if !newValue.isEmpty { parts.insert(.text(newValue), at: first) }
        }
    }

    /// The images and files. Setting this property replaces them, and puts the new ones after the other parts.
    public var attachments: [Attachment] {
        get { parts.compactMap(\.attachment) }
        set { parts = parts.filter { $0.attachment == nil } + newValue.map(ContentPart.init) }
    }

    /// Creates content from parts.
    public init(_ parts: [ContentPart]) { self.parts = parts }
    /// Creates content that has only text.
    public init(_ text: String) { parts = text.isEmpty ? [] : [.text(text)] }
    public init(stringLiteral text: String) { self.init(text) }

    public init(from decoder: any Decoder) throws {
        // Decoding a `JSONValue` makes the derived schema allow both forms.
        let value = try JSONValue(from: decoder)
        if let text = value.stringValue {
            self.init(text)
        } else {
            self.init(try MessageCoding.decode([ContentPart].self, from: value.jsonBytes[...]))
        }
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        let isText = parts.count <= 1 && parts.allSatisfy { $0.text != nil }
        if isText { try container.encode(text) } else { try container.encode(parts) }
    }
}

extension MessageContent: JSONUnion {
    package static var alternatives: [any Decodable.Type] { [String.self, [ContentPart].self] }
}

/// One part of a message's content.
///
/// In JSON, a part is an object with one member that names its case, such as `{"text": "Hello"}`.
public enum ContentPart: Codable, Sendable, Hashable {
    /// Text for people and models.
    case text(String)
    /// An image. A model that accepts images sees it.
    case image(Attachment)
    /// A file. A model reads text files and, if it supports them, PDF documents. For other files it sees a
    /// description, and tools can read the contents.
    case file(Attachment)
    /// A model's reasoning, which is not part of its answer.
    case reasoning(String)

    /// Creates an image part or a file part, depending on the attachment's media type.
    public init(_ attachment: Attachment) {
        self = attachment.mediaType.hasPrefix("image/") ? .image(attachment) : .file(attachment)
    }

    package var text: String? { if case .text(let text) = self { text } else { nil } }

    package var attachment: Attachment? {
        switch self {
        case .image(let attachment), .file(let attachment): attachment
        case .text, .reasoning: nil
        }
    }

    private struct Members: Codable {
        var text: String?
        var image: Attachment?
        var file: Attachment?
        var reasoning: String?
    }

    public init(from decoder: any Decoder) throws {
        let members = try Members(from: decoder)
        let found: [ContentPart?] = [
            members.text.map(Self.text), members.image.map(Self.image), members.file.map(Self.file),
            members.reasoning.map(Self.reasoning),
        ]
        guard case let part?? = found.first(where: { $0 != nil }) else {
            throw DecodingError.dataCorrupted(
                .init(codingPath: decoder.codingPath, debugDescription: "A part needs text, image, file or reasoning."))
        }
        self = part
    }

    public func encode(to encoder: any Encoder) throws {
        switch self {
        case .text(let text): try Members(text: text).encode(to: encoder)
        case .image(let image): try Members(image: image).encode(to: encoder)
        case .file(let file): try Members(file: file).encode(to: encoder)
        case .reasoning(let text): try Members(reasoning: text).encode(to: encoder)
        }
    }
}

/// An image or a file in a message.
///
/// Orchestra moves the data of an attachment to the blob store before it journals a message.
public struct Attachment: Codable, Sendable, Hashable {
    /// The location of an attachment's contents.
    public enum Source: Sendable, Hashable {
        /// The contents are in memory.
        case data([UInt8])
        /// The contents are in the blob store under this id.
        case blob(String)
        /// The contents are at a public URL. Orchestra never fetches it, but passes it to providers that do.
        case url(String)
    }

    /// The location of the contents.
    public var source: Source
    /// The media type, such as `image/png` or `application/pdf`.
    public var mediaType: String
    /// The file name, if there is one.
    public var name: String?

    /// The id of the blob, or `nil` if the contents are not in the blob store.
    public var blobID: String? { if case .blob(let id) = source { id } else { nil } }

    var isURL: Bool { if case .url = source { true } else { false } }

    /// Creates an attachment from its source, its media type and an optional file name.
    public init(_ source: Source, mediaType: String, name: String? = nil) {
        self.source = source
        self.mediaType = mediaType
        self.name = name
    }

    /// Creates an attachment from its contents, its media type and an optional file name.
    public init(data: some Sequence<UInt8>, mediaType: String, name: String? = nil) {
        self.init(.data(Array(data)), mediaType: mediaType, name: name)
    }

    /// Creates an attachment from base64 text, or returns `nil` if the text is not valid base64.
    package init?(base64: some StringProtocol, mediaType: String, name: String? = nil) {
        guard let data = Data(base64Encoded: String(base64)) else { return nil }
        self.init(data: data, mediaType: mediaType, name: name)
    }

    private struct Members: Codable {
        var id: String?
        var url: String?
        var data: String?
        var mediaType: String?
        var name: String?
        /// The upload endpoint reports the size. It is accepted, so that clients can send that response unchanged.
        var size: Int?
    }

    /// Decodes an object with a blob `id`, a `url` or base64 `data`, and an optional `mediaType` and `name`.
    public init(from decoder: any Decoder) throws {
        let members = try Members(from: decoder)
        let data = members.data.flatMap { Data(base64Encoded: $0) }.map { Source.data(Array($0)) }
        guard let source = members.id.map(Source.blob) ?? members.url.map(Source.url) ?? data else {
            throw DecodingError.dataCorrupted(
                .init(
                    codingPath: decoder.codingPath, debugDescription: "An attachment needs an id, a url or base64 data."
                ))
        }
        self.init(source, mediaType: members.mediaType ?? "application/octet-stream", name: members.name)
    }

    public func encode(to encoder: any Encoder) throws {
        var members = Members(id: blobID, data: base64, mediaType: mediaType, name: name)
        if case .url(let url) = source { members.url = url }
        try members.encode(to: encoder)
    }

    /// The contents as base64, or `nil` if they are not in memory.
    var base64: String? { if case .data(let data) = source { Data(data).base64EncodedString() } else { nil } }

    /// The attachment's URL, or a `data:` URL with its contents. It is `nil` for a blob that was not loaded.
    var url: String? {
        if case .url(let url) = source { return url }
        return base64.map { "data:\(mediaType);base64,\($0)" }
    }

    /// A description that tells a model about the attachment, including the id that it can pass to a tool.
    package var label: String {
        var facts = [name?.truncated(toBytes: 200), mediaType.truncated(toBytes: 100), blobID.map { "id \($0)" }]
        if case .url(let url) = source { facts.append(url.truncated(toBytes: 2_000)) }
        return "Attachment: " + facts.compactMap(\.self).joined(separator: ", ")
    }
}
