import OrchestraCore

/// Builds a response head from the header lines that libcurl delivers.
struct ResponseHeadParser {
    /// The maximum size of a head, in bytes.
    static let maximumSize = 256 << 10
    /// The maximum number of headers. An empty one takes many times more memory than bytes.
    static let maximumCount = 1_000

    enum Directive {
        case more
        case head(HTTPResponseHead)
        case tooLarge
    }

    private var head = HTTPResponseHead(status: 0, headers: [])
    private var size = 0
    private var isComplete = false

    /// Parses the next line of the head.
    ///
    /// - Parameter line: One line, including its line terminator.
    mutating func parse(_ line: UnsafeRawBufferPointer) -> Directive {
        // Ignore trailers, which arrive after the body.
        guard !isComplete else { return .more }
        size += line.count
        guard size <= ResponseHeadParser.maximumSize else { return .tooLarge }
        let text = CombiningMarks.limited(in: String(decoding: line, as: UTF8.self))
        if text.hasPrefix("HTTP/") {
            head = HTTPResponseHead(
                status: text.split(separator: " ").dropFirst().first.flatMap { Int($0) } ?? 0, headers: [])
            return .more
        }
        let content = text.prefix { !$0.isNewline }
        guard content.isEmpty else {
            guard head.headers.count < ResponseHeadParser.maximumCount else { return .tooLarge }
            if let colon = content.firstIndex(of: ":") {
                head.headers.append(
                    (name: String(content[..<colon]), value: content[content.index(after: colon)...].trimmed))
            }
            return .more
        }
        // A 1xx response is followed by another head.
        guard head.status >= 200 else { return .more }
        isComplete = true
        return .head(head)
    }
}

extension Substring {
    /// The text without leading and trailing spaces and tabs.
    fileprivate var trimmed: String {
        var text = drop { $0 == " " || $0 == "\t" }
        while text.last == " " || text.last == "\t" { text.removeLast() }
        return String(text)
    }
}
