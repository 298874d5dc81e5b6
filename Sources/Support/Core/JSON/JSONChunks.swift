/// The text of a JSON value in chunks, which are encoded one at a time.
///
/// Escaping can make a string six times larger. A large value is therefore sent in chunks, so that its whole text is
/// never in memory.
package struct JSONChunks: Sequence, IteratorProtocol, Sendable {
    /// The approximate size of a chunk before escaping, in bytes.
    private static let chunkSize = 64 << 10

    private enum Part {
        case value(JSONValue)
        /// Text that is copied as it is, from a byte offset onward.
        case verbatim(String, offset: Int = 0)
        /// The contents of a string, from a byte offset onward.
        case escaped(String, offset: Int = 0)
    }

    /// The parts that have not been encoded, with the next one last.
    private var remaining: [Part]

    package init(_ value: JSONValue) {
        remaining = [.value(value)]
    }

    package mutating func next() -> [UInt8]? {
        var chunk: [UInt8] = []
        while chunk.count < JSONChunks.chunkSize, let part = remaining.popLast() {
            switch part {
            case .value(let value): remaining += JSONChunks.parts(of: value).reversed()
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

    private static func parts(of value: JSONValue) -> [Part] {
        switch value {
        case .null, .bool: return [.verbatim(value.jsonText)]
        case .number(let text): return [.verbatim(text)]
        case .string(let text): return [.verbatim("\""), .escaped(text), .verbatim("\"")]
        case .array(let elements):
            let contents = elements.map { [Part.value($0)] }.joined(separator: [.verbatim(",")])
            return [.verbatim("[")] + contents + [.verbatim("]")]
        case .object(let members):
            let pairs = members.map { [Part.value(.string($0.name)), .verbatim(":"), .value($0.value)] }
            return [.verbatim("{")] + pairs.joined(separator: [.verbatim(",")]) + [.verbatim("}")]
        }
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
