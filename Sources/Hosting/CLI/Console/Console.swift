import Foundation
import OrchestraCore

/// Writes to standard output and standard error. Output is unbuffered, so a reader on a pipe sees each line
/// immediately.
enum Console {
    static func print(_ text: String) { write(text + "\n", to: STDOUT_FILENO) }

    static func printError(_ text: String) { write(Secrets.shared.redacting(text) + "\n", to: STDERR_FILENO) }

    /// Replaces the current line of standard error, which must be a terminal.
    static func replaceLine(with text: String) {
        writeAll("\r\u{1B}[K" + text.withoutControlCharacters, to: STDERR_FILENO)
    }

    /// Clears the terminal.
    static func clear() { writeAll("\u{1B}[H\u{1B}[2J", to: STDOUT_FILENO) }

    /// Writes `text` and ignores errors, because there is nowhere to report them.
    ///
    /// IDs, notes and model output are untrusted, so control characters are replaced if the output is a terminal.
    static func write(_ text: String, to file: Int32) {
        writeAll(isatty(file) == 1 ? text.withoutControlCharacters : text, to: file)
    }

    private static func writeAll(_ text: String, to file: Int32) {
        var text = text
        text.withUTF8 { bytes in
            var rest = UnsafeRawBufferPointer(bytes)
            while let start = rest.baseAddress, !rest.isEmpty {
                let count = Foundation.write(file, start, rest.count)
                if count < 0, errno == EINTR { continue }
                guard count > 0 else { return }
                rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(count))
            }
        }
    }
}

extension Duration {
    /// The duration in seconds, such as `0.42 s` or `12.3 s`.
    var secondsText: String {
        let seconds = Double(components.seconds) + Double(components.attoseconds) / 1e18
        return String(format: seconds < 10 ? "%.2f s" : "%.1f s", seconds)
    }
}

extension String {
    /// The string with every control character except tab and newline replaced by U+FFFD. This includes the invisible
    /// characters that reorder text, which could mislead an approver.
    var withoutControlCharacters: String {
        func isControl(_ scalar: Unicode.Scalar) -> Bool {
            switch scalar {
            case "\n", "\t": false
            default: scalar.properties.generalCategory == .control || scalar.properties.isBidiControl
            }
        }
        guard unicodeScalars.contains(where: isControl) else { return self }
        var text = String.UnicodeScalarView()
        text.append(contentsOf: unicodeScalars.lazy.map { isControl($0) ? "\u{FFFD}" : $0 })
        return String(text)
    }

    /// The string, quoted for a POSIX shell if necessary.
    var shellQuoted: String {
        let plain = allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-_./:=,@%+".contains($0)) }
        if plain, !isEmpty { return self }
        // A shell sees an apostrophe even if it forms one `Character` with the next scalar.
        return "'" + unicodeScalars.map { $0 == "'" ? "'\\''" : String($0) }.joined() + "'"
    }
}
