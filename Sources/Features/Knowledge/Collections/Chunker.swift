import OrchestraCore

/// Splits a text or Markdown file into passages along its headings, paragraphs and code blocks.
struct Chunker {
    /// The maximum size of a passage, in bytes. It is about the 256 tokens that small embedding models read.
    static let maximumSize = 1_000
    private static let maximumTitleSize = 300

    /// The passages, in order.
    private(set) var chunks: [VectorDocument.Chunk] = []
    /// The `key: value` lines of a Markdown file's front matter.
    private(set) var frontMatter: [String: String] = [:]

    private typealias Line = (number: Int, text: Substring)

    private let fileName: String
    private var headings: [(level: Int, text: String)] = []
    /// The lines of the current paragraph or code block.
    private var block: [Line] = []
    /// Whether the last passage may take more text, because no heading has followed it.
    private var isOpen = false

    /// Splits a file. Only a file whose name ends in `.md`, `.markdown` or `.mdx` has headings.
    init(_ text: String, name: String) {
        fileName = String(name.split(separator: "/").last ?? "")
        let cleaned = text.utf8.contains(0) ? text.replacing("\0", with: " ") : text
        var lines = cleaned.trimmingPrefix("\u{FEFF}")
            .split(omittingEmptySubsequences: false) { $0 == "\n" || $0 == "\r\n" }
            .enumerated().map { Line($0 + 1, $1) }[...]
        let isMarkdown = [".md", ".markdown", ".mdx"].contains(where: name.lowercased().hasSuffix)
        if isMarkdown { readFrontMatter(&lines) }
        var fence: Substring?
        for line in lines {
            let content = line.text.drop { $0 == " " }
            if let opening = fence {
                block.append(line)
                if content.hasPrefix(opening), content.allSatisfy({ $0 == opening.first || $0 == " " }) { fence = nil }
            } else if isMarkdown, let opening = Chunker.fence(in: content) {
                block.append(line)
                fence = opening
            } else if isMarkdown, let heading = heading(in: line.text) {
                endBlock()
                headings =
                    headings.filter { $0.level < heading.level } + [
                        (heading.level, heading.text.truncated(toBytes: Chunker.maximumTitleSize))
                    ]
                isOpen = false
            } else if content.allSatisfy(\.isWhitespace) {
                endBlock()
            } else {
                block.append(line)
            }
        }
        endBlock()
        // A file that has only headings must still be found.
        if chunks.isEmpty, !headings.isEmpty { add(title[...], line: 1, separator: "") }
    }

    private var title: String {
        (headings.isEmpty ? fileName : headings.map(\.text).joined(separator: " > "))
            .truncated(toBytes: Chunker.maximumTitleSize)
    }

    private static func fence(in content: Substring) -> Substring? {
        guard let mark = content.first, mark == "`" || mark == "~" else { return nil }
        let run = content.prefix { $0 == mark }
        return run.count >= 3 && !content.dropFirst(run.count).contains("`") ? run : nil
    }

    /// Reads a heading that starts with `#`, or one that is underlined. The latter is removed from the current block.
    private mutating func heading(in line: Substring) -> (level: Int, text: String)? {
        let level = line.prefix { $0 == "#" }.count
        if (1...6).contains(level), line.dropFirst(level).first == " " {
            return (level, String(line.dropFirst(level)).trimmingWhiteSpace())
        }
        guard block.count == 1, let mark = line.first, mark == "=" || mark == "-", line.count >= 3,
            line.allSatisfy({ $0 == mark }), block[0].text.utf8.count <= Chunker.maximumTitleSize
        else { return nil }
        return (mark == "=" ? 1 : 2, String(block.removeLast().text).trimmingWhiteSpace())
    }

    private mutating func readFrontMatter(_ lines: inout ArraySlice<Line>) {
        guard lines.first?.text == "---",
            let end = lines.dropFirst().prefix(100).firstIndex(where: { $0.text == "---" })
        else { return }
        for line in lines[1..<end] where line.text.utf8.count <= KnowledgeDocument.maximumMetadataSize {
            guard let match = line.text.prefixMatch(of: /([A-Za-z0-9_-]+):\s/),
                let value = Chunker.scalar(line.text[match.range.upperBound...])
            else { continue }
            frontMatter[String(match.1)] = value
        }
        // Text between two horizontal rules is not front matter.
        if !frontMatter.isEmpty { lines = lines[(end + 1)...] }
    }

    /// Returns a YAML value without its quotes and its comment, or `nil` if it is empty.
    private static func scalar(_ text: Substring) -> String? {
        var value = text.drop { $0 == " " }
        if let quote = value.first, "\"'".contains(quote), let end = value.dropFirst().firstIndex(of: quote) {
            value = value[..<end].dropFirst()
        } else if let comment = value.firstRange(of: " #") {
            value = value[..<comment.lowerBound]
        }
        let trimmed = String(value).trimmingWhiteSpace()
        return trimmed.isEmpty ? nil : trimmed
    }

    /// Adds the current block. It is split only if it does not fit into a passage of its own.
    private mutating func endBlock() {
        let lines = exchange(&block, with: [])
        guard let first = lines.first else { return }
        guard lines.reduce(0, { $0 + $1.text.utf8.count + 1 }) > Chunker.maximumSize else {
            return add(lines.map(\.text).joined(separator: "\n")[...], line: first.number, separator: "\n\n")
        }
        for line in lines {
            var rest = line.text
            repeat {
                let piece = Chunker.prefix(of: rest)
                let separator =
                    piece.startIndex > line.text.startIndex ? "" : line.number == first.number ? "\n\n" : "\n"
                add(piece, line: line.number, separator: separator)
                rest = Substring(rest.utf8[piece.endIndex...])
            } while !rest.isEmpty
        }
    }

    /// Returns as much of a line as fits into a passage, up to the end of a sentence or a word if possible.
    private static func prefix(of line: Substring) -> Substring {
        let bytes = line.utf8
        guard var end = bytes.index(bytes.startIndex, offsetBy: maximumSize, limitedBy: bytes.endIndex),
            end < bytes.endIndex
        else { return line }
        while UTF8.isContinuation(bytes[end]) { end = bytes.index(before: end) }
        let spaces = bytes[..<end].indices.dropFirst(maximumSize / 2).filter { bytes[$0] == UInt8(ascii: " ") }
        let space = spaces.last { ".!?".utf8.contains(bytes[bytes.index(before: $0)]) } ?? spaces.last
        return Substring(bytes[..<(space.map(bytes.index(after:)) ?? end)])
    }

    private mutating func add(_ text: Substring, line: Int, separator: String) {
        if isOpen, let last = chunks.last,
            last.text.utf8.count + separator.count + text.utf8.count <= Chunker.maximumSize
        {
            chunks[chunks.count - 1].text += separator + text
        } else if !text.allSatisfy(\.isWhitespace) {
            chunks.append(VectorDocument.Chunk(title: title, text: String(text), line: line))
            isOpen = true
        }
    }
}
