import OrchestraCore

/// Splits a text or Markdown file into passages along its headings, paragraphs and code blocks.
struct Chunker {
    /// The maximum size of a passage, in bytes. It is about the 256 tokens that small embedding models read.
    static let maximumSize = 1_000
    /// The maximum number of passages. Each has its own title, so tiny sections need many times their size in memory.
    static let maximumCount = 100_000
    private static let maximumTitleSize = 300
    private static let maximumFrontMatterLines = 100

    /// The passages, in order.
    private(set) var chunks: [VectorDocument.Chunk] = []
    /// The `key: value` lines of a Markdown file's front matter.
    private(set) var frontMatter: [String: String] = [:]

    private typealias Line = (number: Int, text: Substring)

    private let fileName: String
    private var headings: [(level: Int, text: String)] = []
    /// The lines of the current paragraph or code block.
    private var block: [Line] = []
    private var blockSize = 0
    /// Whether the current block has become too large for one passage, so that its lines are added as they arrive.
    private var isBlockSplit = false
    /// Whether the last passage may take more text, because no heading has followed it.
    private var isOpen = false

    /// Splits a file. Only a file whose name ends in `.md`, `.markdown` or `.mdx` has headings.
    ///
    /// - Throws: ``OrchestraError`` with `tooLarge` if the file has more than ``maximumCount`` passages.
    init(_ text: String, name: String) throws(OrchestraError) {
        fileName = String(name.split(separator: "/").last ?? "")
        let cleaned = (text.utf8.contains(0) ? text.replacing("\0", with: " ") : text).trimmingPrefix("\u{FEFF}")
        let isMarkdown = [".md", ".markdown", ".mdx"].contains(where: name.lowercased().hasSuffix)
        let frontMatterLines = isMarkdown ? readFrontMatter(of: cleaned) : 0
        var fence: Substring?
        for line in Chunker.lines(of: cleaned).dropFirst(frontMatterLines) {
            guard chunks.count <= Chunker.maximumCount else { break }
            let content = line.text.drop { $0 == " " }
            if let opening = fence {
                addToBlock(line)
                if content.hasPrefix(opening), content.allSatisfy({ $0 == opening.first || $0 == " " }) { fence = nil }
            } else if isMarkdown, let opening = Chunker.fence(in: content) {
                addToBlock(line)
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
                addToBlock(line)
            }
        }
        endBlock()
        guard chunks.count <= Chunker.maximumCount else {
            throw OrchestraError(
                .tooLarge, "The document \"\(name)\" has more than \(Chunker.maximumCount) passages.",
                nextStep: "Split it into several documents.")
        }
        // A file that has only headings must still be found.
        if chunks.isEmpty, !headings.isEmpty { add(title[...], line: 1, separator: "") }
    }

    /// Returns the lines of a text one at a time. An array of short lines would need many times the size of the text.
    private static func lines(of text: Substring) -> some Sequence<Line> {
        let bytes = text.utf8
        var number = 0
        return sequence(state: Optional(bytes.startIndex)) { next -> Line? in
            guard let start = next else { return nil }
            let newline = bytes[start...].firstIndex(of: UInt8(ascii: "\n"))
            next = newline.map(bytes.index(after:))
            var line = bytes[start..<(newline ?? bytes.endIndex)]
            if newline != nil, line.last == UInt8(ascii: "\r") { line = line.dropLast() }
            number += 1
            return (number, Substring(line))
        }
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

    /// Reads the front matter, and returns the number of lines that it takes.
    private mutating func readFrontMatter(of text: Substring) -> Int {
        let lines = Array(Chunker.lines(of: text).prefix(Chunker.maximumFrontMatterLines + 1))
        guard lines.first?.text == "---", let end = lines.dropFirst().firstIndex(where: { $0.text == "---" }) else {
            return 0
        }
        for line in lines[1..<end] where line.text.utf8.count <= KnowledgeDocument.maximumMetadataSize {
            guard let match = line.text.prefixMatch(of: /([A-Za-z0-9_-]+):\s/),
                let value = Chunker.scalar(line.text[match.range.upperBound...])
            else { continue }
            frontMatter[String(match.1)] = value
        }
        // Text between two horizontal rules is not front matter.
        return frontMatter.isEmpty ? 0 : end + 1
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

    /// Adds a line to the current block. A block is split only if it does not fit into a passage of its own.
    private mutating func addToBlock(_ line: Line) {
        block.append(line)
        blockSize += line.text.utf8.count + 1
        guard blockSize > Chunker.maximumSize else { return }
        for line in exchange(&block, with: []) {
            var rest = line.text
            var separator = isBlockSplit ? "\n" : "\n\n"
            isBlockSplit = true
            repeat {
                let piece = Chunker.prefix(of: rest)
                add(piece, line: line.number, separator: separator)
                separator = ""
                rest = Substring(rest.utf8[piece.endIndex...])
            } while !rest.isEmpty
        }
    }

    private mutating func endBlock() {
        if let first = block.first {
            add(block.map(\.text).joined(separator: "\n")[...], line: first.number, separator: "\n\n")
        }
        block = []
        blockSize = 0
        isBlockSplit = false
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
