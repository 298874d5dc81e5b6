import Foundation
import Logging
import OrchestraCore

/// A log handler that writes human-readable or JSON lines to standard error, with one `write` call per line.
///
/// ```
/// 2026-01-31T12:34:56.789Z info  [silo] partition restored partition=3 records=120
/// {"level":"info","logger":"silo","message":"partition restored","partition":"3","time":"2026-01-31T12:34:56.789Z"}
/// ```
struct NodeLogHandler: LogHandler {
    enum Format: String, Sendable { case human, json }

    var metadata: Logger.Metadata = [:]
    var metadataProvider: Logger.MetadataProvider?
    var logLevel: Logger.Level
    private let label: String
    private let format: Format
    private let file: Int32

    /// Creates a log handler.
    ///
    /// - Parameters:
    ///   - label: The logger's name.
    ///   - level: The minimum severity that is logged.
    ///   - format: The format of each line.
    ///   - file: An open file descriptor. Lines that cannot be written are lost.
    init(label: String, level: Logger.Level, format: Format, file: Int32 = STDERR_FILENO) {
        self.label = label
        self.logLevel = level
        self.format = format
        self.file = file
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var all = metadata
        if let provided = metadataProvider?.get() { all.merge(provided) { $1 } }
        if let own = event.metadata { all.merge(own) { $1 } }
        if let error = event.error { all["error"] = "\(error)" }
        let line: String
        switch format {
        case .human: line = humanLine(level: event.level, message: "\(event.message)", metadata: all)
        case .json: line = jsonLine(level: event.level, message: "\(event.message)", metadata: all)
        }
        Console.write(Secrets.shared.redacting(line) + "\n", to: file)
    }

    private func humanLine(level: Logger.Level, message: String, metadata: Logger.Metadata) -> String {
        var line =
            "\(Timestamp.now.rfc3339) \(level.rawValue.padding(toLength: 8, withPad: " ", startingAt: 0)) [\(label)] "
        line += Self.oneLine(message)
        for (name, value) in metadata.sorted(by: { $0.key < $1.key }) {
            let text = Self.oneLine("\(value)")
            // Replace quotes, so that untrusted text cannot close the value and forge another field of an audit line.
            let quoted = text.replacing("\"", with: "'")
            line +=
                text.isEmpty || text.contains(" ") || text.hasPrefix("\"")
                ? " \(name)=\"\(quoted)\"" : " \(name)=\(text)"
        }
        return line
    }

    private func jsonLine(level: Logger.Level, message: String, metadata: Logger.Metadata) -> String {
        var object: [String: String] = metadata.mapValues { "\($0)" }
        object["time"] = Timestamp.now.rfc3339
        object["level"] = level.rawValue
        object["logger"] = label
        object["message"] = message
        return Self.visible(JSONValue.object(object.mapValues(JSONValue.string)).jsonText) {
            "\\u" + String(repeating: "0", count: 4 - $0.count) + $0
        }
    }

    /// Removes line breaks and escapes control characters. Untrusted text could otherwise forge a log line or send
    /// escape sequences to the terminal.
    private static func oneLine(_ text: String) -> String {
        guard text.unicodeScalars.contains(where: isControl) else { return text }
        return visible(text.split(whereSeparator: \.isNewline).joined(separator: " | ")) { "\\u{\($0)}" }
    }

    /// Replaces each control character with the result of `escape`, which receives the code point in hexadecimal.
    private static func visible(_ text: String, escape: (String) -> String) -> String {
        guard text.unicodeScalars.contains(where: isControl) else { return text }
        return text.unicodeScalars.map { isControl($0) ? escape(String($0.value, radix: 16)) : String($0) }.joined()
    }

    private static func isControl(_ scalar: Unicode.Scalar) -> Bool { scalar.properties.generalCategory == .control }
}
