import Synchronization

/// The text that Foundation's decoder is reading, from which a ``JSONValue`` takes its contents in one step.
///
/// `Decoder` cannot say which type a value has, so a ``JSONValue`` would have to try one type after the other. Each
/// failed attempt builds an error with the whole coding path, which makes deeply nested input cost seconds.
final class SourceDocument: Sendable {
    /// The key under which a decoder's `userInfo` has the document. The initializer accepts every name.
    static let key = CodingUserInfoKey(rawValue: "orchestra.source")!

    /// The levels that internal messages may add around a user's value of the maximum depth.
    private static let envelopeDepth = 32
    /// The depth up to which a value of a rejected text is decoded piece by piece.
    private static let maximumFallbackDepth = 32

    /// A value of the document. It indexes its children when the first of them is needed.
    private final class Node {
        let value: JSONValue
        private lazy var elements = (value.arrayValue ?? []).map(Node.init)
        private lazy var members = (value.objectValue ?? [:]).mapValues(Node.init)

        init(_ value: JSONValue) { self.value = value }

        func child(at key: any CodingKey) -> Node? {
            guard case .array = value else { return members[key.stringValue] }
            guard let index = key.intValue, elements.indices.contains(index) else { return nil }
            return elements[index]
        }
    }

    private enum State {
        case unparsed(Bytes)
        case parsed(Node)
        /// Foundation accepts some texts that ``JSONParser`` rejects.
        case rejected
    }

    private let state: Mutex<State>

    init(_ text: Bytes) { state = Mutex(.unparsed(text)) }

    /// Returns the value at a coding path, in the form that decoding it piece by piece would give.
    ///
    /// - Returns: `nil` if the caller must decode the value piece by piece.
    /// - Throws: `DecodingError` if that would be too slow.
    func value(at path: [any CodingKey]) throws -> JSONValue? {
        let value: JSONValue? = state.withLock { state in
            if case .unparsed(let text) = state {
                // The decoder reports invalid JSON itself.
                state = (try? SourceDocument.parse(text)).map { .parsed(Node($0)) } ?? .rejected
            }
            guard case .parsed(let root) = state else { return nil }
            return path.reduce(root) { node, key in node?.child(at: key) }?.value.normalized
        }
        guard value != nil || path.count <= SourceDocument.maximumFallbackDepth else {
            throw DecodingError.dataCorrupted(
                DecodingError.Context(codingPath: path, debugDescription: "The value is nested too deeply."))
        }
        return value
    }

    private static func parse(_ text: Bytes) throws -> JSONValue {
        var parser = JSONParser(Array(text), maximumDepth: JSONParser.maximumDepth + envelopeDepth)
        let value = try parser.value()
        try parser.end()
        return value
    }
}

extension JSONValue {
    /// The value with sorted members and with each number in its shortest form.
    fileprivate var normalized: JSONValue {
        switch self {
        case .null, .bool, .string: return self
        case .array(let elements): return .array(elements.map(\.normalized))
        case .object: return .object((objectValue ?? [:]).mapValues(\.normalized))
        case .number(let text):
            if let integer = Int(text) { return .integer(integer) }
            guard let number = Double(text), number.isFinite else { return self }
            return abs(number) < 0x1p53 && number == number.rounded() ? .integer(Int(number)) : .number(number)
        }
    }
}
