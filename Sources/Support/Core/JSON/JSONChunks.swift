/// The text of a JSON value in chunks, which are encoded one at a time.
///
/// Escaping can make a string six times larger. A large value is therefore sent in chunks, so that its whole text is
/// never in memory. Everything except long strings is encoded at once, because many small values take much more memory
/// than their text. The sequence therefore holds at most about as many bytes as it returns.
package struct JSONChunks: Sequence, IteratorProtocol, Sendable {
    /// The approximate size of a chunk before escaping, in bytes.
    private static let chunkSize = 64 << 10
    /// The size in bytes above which a string or a number is copied only when its chunk is needed.
    private static let shortTextSize = 1 << 10

    private enum Part {
        case encoded([UInt8])
        /// Text that is copied as it is, from a byte offset onward.
        case verbatim(String, offset: Int = 0)
        /// The contents of a string, from a byte offset onward.
        case escaped(String, offset: Int = 0)
    }

    /// Divides a value into parts.
    private struct Builder {
        private(set) var parts: [Part] = []
        /// The encoded text that follows the parts.
        private var text: [UInt8] = []

        mutating func add(_ value: JSONValue) {
            switch value {
            case .number(let number) where number.utf8.count > shortTextSize:
                flush()
                parts.append(.verbatim(number))
            case .string(let string) where string.utf8.count > shortTextSize:
                text.append(UInt8(ascii: "\""))
                flush()
                parts.append(.escaped(string))
                text.append(UInt8(ascii: "\""))
            case .null, .bool, .number, .string:
                value.write(to: &text)
            case .array(let elements):
                text.append(UInt8(ascii: "["))
                for (index, element) in elements.enumerated() {
                    if index > 0 { text.append(UInt8(ascii: ",")) }
                    add(element)
                }
                text.append(UInt8(ascii: "]"))
            case .object(let members):
                text.append(UInt8(ascii: "{"))
                for (index, member) in members.enumerated() {
                    if index > 0 { text.append(UInt8(ascii: ",")) }
                    add(.string(member.name))
                    text.append(UInt8(ascii: ":"))
                    add(member.value)
                }
                text.append(UInt8(ascii: "}"))
            }
            if text.count >= chunkSize { flush() }
        }

        /// Turns the encoded text into a part.
        mutating func flush() { parts.append(.encoded(exchange(&text, with: []))) }
    }

    /// The parts that have not been returned, with the next one last.
    private var remaining: [Part]

    package init(_ value: JSONValue) {
        var builder = Builder()
        builder.add(value)
        builder.flush()
        remaining = builder.parts.reversed()
    }

    package mutating func next() -> [UInt8]? {
        var chunk: [UInt8] = []
        while chunk.count < JSONChunks.chunkSize, let part = remaining.popLast() {
            switch part {
            case .encoded(let text): chunk += text
            case .verbatim(let text, let offset):
                let end = JSONChunks.readChunk(of: text, from: offset) { chunk += $0 }
                if let end { remaining.append(.verbatim(text, offset: end)) }
            case .escaped(let text, let offset):
                let end = JSONChunks.readChunk(of: text, from: offset) { chunk.appendEscaped($0) }
                if let end { remaining.append(.escaped(text, offset: end)) }
            }
        }
        return chunk.isEmpty ? nil : chunk
    }

    /// Passes the next bytes of a text to `read`, and returns the offset of the rest if there is one.
    private static func readChunk(of text: String, from offset: Int, read: (UnsafeBufferPointer<UInt8>) -> Void) -> Int?
    {
        var text = text
        return text.withUTF8 { bytes in
            let end = Swift.min(offset + chunkSize, bytes.count)
            read(UnsafeBufferPointer(rebasing: bytes[offset..<end]))
            return end < bytes.count ? end : nil
        }
    }
}

extension JSONValue {
    /// The total size of the value's strings, names and numbers without escaping, in bytes.
    package var contentSize: Int {
        switch self {
        case .null, .bool: 0
        case .number(let text), .string(let text): text.utf8.count
        case .array(let elements): elements.reduce(0) { $0 + $1.contentSize }
        case .object(let members): members.reduce(0) { $0 + $1.name.utf8.count + $1.value.contentSize }
        }
    }
}
