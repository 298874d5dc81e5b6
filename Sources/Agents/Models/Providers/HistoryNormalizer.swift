import OrchestraCore

/// Rewrites a conversation so that a provider accepts it, whichever models and failures produced it.
///
/// The result has at most one system message, which comes first. No message is blank, and no two user messages or two
/// assistant messages are adjacent. Each tool call has a valid name, a unique id and JSON arguments, and its result
/// follows it. The output for earlier messages stays the same as the conversation grows, so prompt caches stay valid.
struct HistoryNormalizer {
    /// The image formats that all providers accept.
    private static let imageTypes = ["image/png", "image/jpeg", "image/gif", "image/webp"]

    private let profile: ProviderProfile
    private let provider: String
    private var result: [ChatMessage] = []
    private var usedIDs: Set<String> = []
    /// The number in the latest generated id. Starting from it keeps the search for unused ids linear.
    private var lastIDNumber = 0
    /// The calls of the latest assistant message, with their original ids and the results that have been found.
    private var openCalls: [(originalID: String, id: String, result: [ContentPart]?)] = []

    /// Returns the messages to send.
    ///
    /// - Parameter provider: The identifier of the provider. Data from other providers is removed.
    static func normalize(_ messages: [ChatMessage], for profile: ProviderProfile, provider: String) -> [ChatMessage] {
        var normalizer = HistoryNormalizer(profile: profile, provider: provider)
        let isInstruction = { (message: ChatMessage) in message.role == .system || message.role == .developer }
        let instructions = messages.filter { isInstruction($0) && !$0.isBlank }.map(\.content).joined(separator: "\n\n")
        let isSeparate = profile.acceptsSystemMessage && !messages.allSatisfy(isInstruction)
        if !instructions.isEmpty { normalizer.result = [ChatMessage(isSeparate ? .system : .user, instructions)] }
        for message in messages where !isInstruction(message) { normalizer.add(message) }
        normalizer.closeCalls()
        return normalizer.result
    }

    private init(profile: ProviderProfile, provider: String) {
        self.profile = profile
        self.provider = provider
    }

    private mutating func add(_ original: ChatMessage) {
        var message = original
        message.parts = message.parts.compactMap { supported($0, in: message.role) }
        message.name = message.name.map(HistoryNormalizer.validName)
        if message.role == .tool {
            if let index = openCalls.firstIndex(where: { $0.originalID == message.toolCallID && $0.result == nil }) {
                return openCalls[index].result = message.parts
            }
            message = ChatMessage(.user, parts: [.text("Result of an earlier tool call:")] + message.parts)
        }
        if message.role != .assistant { message.toolCalls = [] }
        guard !message.isBlank else { return }
        closeCalls()
        message.providerData = own(message.providerData)
        for (index, call) in message.toolCalls.enumerated() {
            // Servers parse earlier arguments, and would reject the whole conversation for malformed ones.
            let isObject = (try? JSONValue(parsing: call.arguments))?.objectValue != nil
            var valid = ToolCall(
                id: uniqueID(call.id), name: HistoryNormalizer.validName(call.name),
                arguments: isObject ? call.arguments : "{}")
            valid.providerData = own(call.providerData)
            message.toolCalls[index] = valid
            openCalls.append((call.id, valid.id, nil))
        }
        append(message)
    }

    private mutating func append(_ message: ChatMessage) {
        guard result.last?.role == message.role else {
            let isFirst = result.allSatisfy { $0.role == .system }
            if message.role == .assistant, isFirst, profile.requiresAlternatingRoles || profile.api == .messages {
                result.append(.user("(The conversation begins.)"))
            } else if message.role == .user, result.last?.role == .tool, profile.requiresAlternatingRoles {
                result.append(.assistant("(The tools have returned.)"))
            }
            return result.append(message)
        }
        // The parts grow in place, because copying them for each of many messages would take quadratic time.
        let lastName = result[result.count - 1].name
        var parts = result.removeLast().parts
        var merged = message
        if lastName != message.name {
            if let lastName { parts.insert(.text("\(lastName):"), at: 0) }
            if let name = message.name { parts.append(.text("\(name):")) }
            merged.name = nil
        }
        parts += message.parts
        merged.parts = parts
        result.append(merged)
    }

    /// Appends one result for each open call, in the order of the calls.
    private mutating func closeCalls() {
        var attachments: [ContentPart] = []
        for call in exchange(&openCalls, with: []) {
            var parts = call.result ?? [.text("Error: The call has no result.")]
            if profile.api == .chatCompletions, parts.contains(where: { $0.attachment != nil }) {
                // This API allows attachments only in user messages.
                attachments += parts.filter { $0.attachment != nil }
                parts = parts.filter { $0.attachment == nil } + [.text("(The attachments follow.)")]
            }
            result.append(ChatMessage(.tool, parts: parts, toolCallID: call.id))
        }
        guard !attachments.isEmpty else { return }
        append(ChatMessage(.user, parts: [.text("The tools returned these attachments:")] + attachments))
    }

    private func own(_ data: ProviderData?) -> ProviderData? {
        profile.acceptsProviderData && data?.provider == provider ? data : nil
    }

    /// Returns the part, a note in place of an attachment that the model cannot read, or `nil` to omit the part.
    private func supported(_ part: ContentPart, in role: ChatMessage.Role) -> ContentPart? {
        guard let attachment = part.attachment else { return part.text == "" ? nil : part }
        let isImage = attachment.mediaType.hasPrefix("image/")
        let isSupported =
            switch attachment.source {
            case .data where isImage:
                profile.acceptsImages && HistoryNormalizer.imageTypes.contains(attachment.mediaType)
            case .data: profile.acceptsDocuments && attachment.mediaType == "application/pdf"
            case .url: isImage && profile.acceptsImages && profile.acceptsImageURLs
            case .blob: false
            }
        guard isSupported, role != .assistant else { return .text("[\(attachment.label). You cannot view it.]") }
        return ContentPart(attachment)
    }

    private mutating func uniqueID(_ id: String) -> String {
        let isValid =
            switch profile.toolCallIDs {
            case .unrestricted: !id.isEmpty
            case .short: id.utf8.count <= 40 && id == HistoryNormalizer.validName(id)
            case .nineCharacters: id.utf8.count == 9 && id.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber) }
            }
        var candidate = isValid ? id : ""
        while candidate.isEmpty || !usedIDs.insert(candidate).inserted {
            lastIDNumber = max(lastIDNumber, usedIDs.count) + 1
            candidate = "c\(10_000_000 + lastIDNumber)"
        }
        return candidate
    }

    /// Returns a name of 1 to 64 of the characters `A-Z a-z 0-9 _ -`.
    private static func validName(_ name: String) -> String {
        let valid = name.prefix(64).map { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") ? $0 : "_" }
        return valid.isEmpty ? "_" : String(valid)
    }
}
