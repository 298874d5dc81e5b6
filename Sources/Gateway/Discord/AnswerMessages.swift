import OrchestraCore

/// The Discord messages that show one answer. It posts, edits and deletes them so that they match a text.
struct AnswerMessages: Sendable {
    /// The flag that keeps Discord from fetching the links in a model's output. It also identifies the answers among
    /// the bot's messages.
    private static let suppressEmbeds = 1 << 2

    private let api: DiscordAPI
    private let question: IncomingMessage
    private var parts: [(id: String, content: String)] = []

    var lastID: String? { parts.last?.id }

    init(to question: IncomingMessage, api: DiscordAPI) {
        self.question = question
        self.api = api
    }

    /// Finds the messages that an earlier leader has posted for this answer. A nonce would find them only for a few
    /// minutes.
    ///
    /// A channel's answers are written one at a time, so these are all answer messages after the previous answer.
    mutating func recover(after previousAnswer: String?, botID: String) async throws {
        let first = [question.id, previousAnswer].compactMap { $0.flatMap { UInt64($0) } }.max() ?? 0
        parts = try await api.messages(in: question.answerChannel, after: first)
            .filter {
                $0["author"]?["id"]?.stringValue == botID
                    && ($0["flags"]?.integerValue ?? 0) & AnswerMessages.suppressEmbeds != 0
            }
            .map { ($0["id"]?.stringValue ?? "", $0["content"]?.stringValue ?? "") }
    }

    /// Shows a text.
    ///
    /// - Parameter isFinal: Whether surplus messages are deleted. A draft keeps them, because Discord would ignore a
    ///   new message with the same nonce.
    mutating func show(_ text: String, isFinal: Bool) async throws {
        let channel = question.answerChannel
        let contents = text.messageParts
        let flags = ["flags": JSONValue.integer(AnswerMessages.suppressEmbeds)]
        for (index, content) in contents.enumerated() {
            if index == parts.count {
                let posted = try await api.post(content, to: channel, nonce: digest(question.id, "\(index)"), flags)
                parts.append((posted["id"]?.stringValue ?? "", posted["content"]?.stringValue ?? ""))
            }
            guard !parts[index].content.utf8.elementsEqual(content.utf8) else { continue }
            do {
                try await api.send(
                    "PATCH /channels/{}/messages/{}", channel, parts[index].id, body: .message(content, flags))
            } catch let refusal as DiscordAPI.Refusal where refusal.status == 404 {
                // Someone has deleted the message.
                let posted = try await api.post(content, to: channel, nonce: digest(parts[index].id), flags)
                parts[index].id = posted["id"]?.stringValue ?? ""
            }
            parts[index].content = content
        }
        while isFinal, parts.count > contents.count, let surplus = parts.popLast() {
            do {
                try await api.send("DELETE /channels/{}/messages/{}", channel, surplus.id)
            } catch let refusal as DiscordAPI.Refusal where refusal.status == 404 {}
        }
    }
}
