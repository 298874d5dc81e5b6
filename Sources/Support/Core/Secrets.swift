import Synchronization

/// The secrets that this process knows, so that they can be removed from errors and log lines.
///
/// A provider, a server or an application's own code can echo a credential anywhere in a message. Redaction therefore
/// happens where text leaves the process, and looks for the values themselves.
package final class Secrets: Sendable {
    /// The secrets of this process.
    package static let shared = Secrets()
    /// The text that replaces a secret.
    package static let placeholder = "(secret)"

    /// Replacing shorter values would damage ordinary words.
    private static let minimumLength = 6

    private let values = Mutex<[[UInt8]]>([])

    package init() {}

    /// Remembers a secret, also in its percent-encoded and JSON-escaped forms.
    package func register(_ secret: String) {
        guard secret.utf8.count >= Secrets.minimumLength else { return }
        let escaped = Array(JSONValue.string(secret).jsonBytes.dropFirst().dropLast())
        values.withLock { values in
            for form in [Array(secret.utf8), Array(secret.percentEncoded().utf8), escaped] where !values.contains(form)
            {
                values.append(form)
            }
        }
    }

    /// Remembers the user information and the query values of every URL in a text.
    package func registerCredentials(inURLs text: String) {
        for word in text.split(whereSeparator: \.isWhitespace) {
            guard let scheme = word.firstRange(of: "://") else { continue }
            let rest = word[scheme.upperBound...]
            if let at = rest.prefix(while: { $0 != "?" }).lastIndex(of: "@") {
                register(String(rest[..<at]))
                if let colon = rest[..<at].firstIndex(of: ":") { register(String(rest[rest.index(after: colon)..<at])) }
            }
            for parameter in rest.drop(while: { $0 != "?" }).dropFirst().split(separator: "&") {
                let parts = parameter.split(separator: "=", maxSplits: 1)
                // Values such as an API version are not secret, and providers name them in useful errors.
                guard let value = parts.last, Secrets.isSecretName(String(parts[0])) || value.utf8.count >= 20 else {
                    continue
                }
                register(String(value))
            }
        }
    }

    /// Returns the text with every known secret replaced by ``placeholder``. Redact a text before you truncate it.
    ///
    /// Only whole secrets match. Errors often repeat a caller's input, so partial matches would let the caller guess a
    /// secret one byte at a time.
    package func redacting(_ text: String) -> String {
        let secrets = values.withLock { $0 }
        guard !secrets.isEmpty else { return text }
        var rest = Array(text.utf8)[...]
        var result = [UInt8]()
        let firstBytes = Set(secrets.map { $0[0] })
        while let byte = rest.first {
            let length = firstBytes.contains(byte) ? secrets.filter { rest.starts(with: $0) }.map(\.count).max() : nil
            if length == nil { result.append(byte) } else { result += Secrets.placeholder.utf8 }
            rest = rest.dropFirst(length ?? 1)
        }
        return String(decoding: result, as: UTF8.self)
    }

    /// Returns whether the name of a setting, variable, flag or URL parameter suggests that its value is a secret.
    package static func isSecretName(_ name: String) -> Bool {
        let name = name.lowercased()
        let words = name.split { !$0.isLetter && !$0.isNumber }
        let parts = ["password", "passwd", "passphrase", "secret", "token", "credential", "apikey", "jaas"]
        return parts.contains { name.contains($0) } || ["key", "pem", "auth", "sig", "signature"].contains(words.last)
            || name.contains("oauthbearer") && ["config", "extensions"].contains(words.last)
    }

    /// Returns a setting's value for display, without the user information, query and fragment of its URLs.
    package static func hidingCredentials(in text: String) -> String {
        var shown = text[...]
        var suffix = ""
        // A password may contain any character, so everything up to the last @ is hidden.
        let start = shown.firstRange(of: "://")?.upperBound ?? shown.startIndex
        let scheme = shown[..<start]
        shown = shown[start...]
        var prefix = ""
        if let at = shown.lastIndex(of: "@") {
            // If the @ is inside a query, the text after it belongs to the query, too.
            if !scheme.isEmpty, shown[..<at].contains("?") { return scheme + placeholder }
            prefix = placeholder
            shown = shown[at...]
        }
        if !scheme.isEmpty, let query = shown.firstIndex(where: { $0 == "?" || $0 == "#" }) {
            suffix = placeholder
            shown = shown[...query]
        }
        return scheme + prefix + shown + suffix
    }
}
