import Crypto
import Foundation
import OrchestraCore

/// The maximum length of a message, in UTF-16 code units. This count is never lower than Discord's count of characters.
let maximumMessageLength = 2_000

/// Returns a digest that is short enough for a nonce or a button's `custom_id`.
func digest(_ parts: String...) -> String {
    SHA256.hash(data: Array(parts.joined(separator: "\u{0}").utf8)).prefix(12).map { String(format: "%02x", $0) }
        .joined()
}

extension JSONValue {
    /// Returns the body of a message. Its text cannot notify anyone, because it can come from a model or another user.
    static func message(_ content: String, _ others: [String: JSONValue] = [:]) -> JSONValue {
        .object(others.merging(["content": .string(content), "allowed_mentions": ["parse": []]]) { $1 })
    }
}

extension DiscordAPI {
    /// Posts a message and returns it. For a few minutes, Discord returns the same message for the same nonce.
    func post(_ content: String, to channel: String, nonce: String, _ others: [String: JSONValue] = [:]) async throws
        -> JSONValue
    {
        let members = others.merging(["nonce": .string(nonce), "enforce_nonce": true]) { $1 }
        return try await send("POST /channels/{}/messages", channel, body: .message(content, members))
    }

    /// Returns the messages of a channel that follow a message, oldest first.
    func messages(in channel: String, after first: UInt64) async throws -> [JSONValue] {
        var messages: [JSONValue] = []
        var after: UInt64 = first
        while true {
            let page =
                try await send("GET /channels/{}/messages?after={}&limit=100", channel, "\(after)").arrayValue ?? []
            messages += page.sorted { $0.snowflake < $1.snowflake }
            guard page.count == 100, let last = messages.last else { return messages }
            after = last.snowflake
        }
    }
}

extension JSONValue {
    /// The object's id as a number. Discord's ids increase with time.
    fileprivate var snowflake: UInt64 { self["id"]?.stringValue.flatMap { UInt64($0) } ?? 0 }
}

extension StringProtocol {
    var trimmed: String { trimmingCharacters(in: .whitespacesAndNewlines) }
}

extension String {
    /// Splits a text into the contents of messages, at a line break or a space where possible.
    var messageParts: [String] {
        var parts: [String] = []
        var rest: Substring.UnicodeScalarView = self[...].unicodeScalars
        while !rest.isEmpty {
            var length = 0
            var part = rest.prefix { scalar in
                length += scalar.utf16.count
                return length <= maximumMessageLength
            }
            if part.endIndex < rest.endIndex {
                let tail = part.suffix(maximumMessageLength / 4)
                if let end = tail.lastIndex(of: "\n") ?? tail.lastIndex(of: " ") { part = part[...end] }
            }
            parts.append(String(part).trimmed)
            rest = rest[part.endIndex...]
        }
        return parts.filter { !$0.isEmpty }
    }

    /// The start of the text that fits into one message.
    var firstMessagePart: String { messageParts.first ?? "…" }
}
