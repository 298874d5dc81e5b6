/// An error that describes why a text is not valid JSON or does not have the expected structure.
public struct JSONParseError: Error, Sendable, Hashable, CustomStringConvertible {
    /// A position in a JSON text.
    public struct Place: Sendable, Hashable {
        /// The line number, starting at 1.
        public var line: Int
        /// The column in Unicode scalars, starting at 1.
        public var column: Int
        /// The byte offset, starting at 0.
        public var byte: Int
    }

    /// A description of the problem, without its position.
    public var reason: String
    /// The position of the problem, or `nil` if it has no specific position.
    public var place: Place?

    package init(reason: String, place: Place? = nil) {
        self.reason = reason
        self.place = place
    }

    public var description: String {
        guard let place else { return reason }
        return "\(reason), at line \(place.line), column \(place.column) (byte \(place.byte))"
    }
}

/// A strict JSON parser whose errors give a reason and a position, so that they can be shown to users.
///
/// It rejects ambiguous input, such as duplicate member names and unpaired surrogates. It divides long runs of
/// ``CombiningMarks``.
package struct JSONParser {
    /// The maximum nesting depth of arrays and objects.
    package static let maximumDepth = 256

    private let bytes: [UInt8]
    private let replacesUnpairedSurrogates: Bool
    private let maximumDepth: Int
    private var position = 0
    private var depth = 0
    /// The offset of the most recent member name, for error messages.
    private var memberStart = 0

    /// Creates a parser.
    ///
    /// - Parameters:
    ///   - replacesUnpairedSurrogates: Whether half of a surrogate pair becomes U+FFFD instead of an error.
    ///   - maximumDepth: The maximum nesting depth of arrays and objects.
    package init(
        _ bytes: [UInt8], replacesUnpairedSurrogates: Bool = false, maximumDepth: Int = JSONParser.maximumDepth
    ) {
        self.maximumDepth = maximumDepth
        self.bytes = bytes
        self.replacesUnpairedSurrogates = replacesUnpairedSurrogates
        // RFC 8259 lets parsers ignore a byte order mark.
        if bytes.starts(with: [0xEF, 0xBB, 0xBF]) { position = 3 }
    }

    package mutating func value() throws(JSONParseError) -> JSONValue {
        skipSpace()
        switch peek ?? 0 {
        case UInt8(ascii: "{"):
            var members: [JSONValue.Member] = []
            try forEachMember { (name, parser) throws(JSONParseError) in members.append((name, try parser.value())) }
            return .object(members)
        case UInt8(ascii: "["):
            var elements: [JSONValue] = []
            try list(until: "]") { (parser) throws(JSONParseError) in elements.append(try parser.value()) }
            return .array(elements)
        case UInt8(ascii: "\""): return .string(try string())
        case UInt8(ascii: "t"): return try word("true", .bool(true))
        case UInt8(ascii: "f"): return try word("false", .bool(false))
        case UInt8(ascii: "n"): return try word("null", .null)
        case UInt8(ascii: "-"), UInt8(ascii: "0")...UInt8(ascii: "9"): return .number(try number())
        default: throw fail("expected a value, not \(found)")
        }
    }

    /// Parses an object.
    ///
    /// - Parameter body: A closure that receives each member name and must read the member's value from the parser.
    package mutating func forEachMember(
        _ body: (String, inout JSONParser) throws(JSONParseError) -> Void
    ) throws(JSONParseError) {
        skipSpace()
        guard peek == UInt8(ascii: "{") else {
            throw fail(position < bytes.count ? "expected an object, \"{\", not \(found)" : "the text is empty")
        }
        // Most objects have few members, for which a linear search is faster than a set.
        var few: [String] = []
        var many: Set<String> = []
        func isNew(_ name: String) -> Bool {
            guard few.count < 16 else { return many.insert(name).inserted }
            guard !few.contains(name) else { return false }
            few.append(name)
            if few.count == 16 { many = Set(few) }
            return true
        }
        try list(until: "}") { (parser) throws(JSONParseError) in
            parser.memberStart = parser.position
            guard parser.peek == UInt8(ascii: "\"") else {
                throw parser.fail("expected a name in quotes, not \(parser.found)")
            }
            let name = try parser.string()
            guard isNew(name) else { throw parser.problem("\"\(name)\" is given twice") }
            parser.skipSpace()
            guard parser.consume(":") else {
                throw parser.fail("expected \":\" after \"\(name)\", not \(parser.found)")
            }
            parser.skipSpace()
            try body(name, &parser)
        }
    }

    /// Throws an error unless only whitespace remains.
    package mutating func end() throws(JSONParseError) {
        skipSpace()
        guard position == bytes.count else { throw fail("expected nothing after the value, not \(found)") }
    }

    /// Returns an error that points to the most recent member name.
    package func problem(_ reason: String) -> JSONParseError {
        JSONParseError(reason: reason, place: place(of: memberStart))
    }

    /// Parses comma-separated elements from an opening bracket to the closing bracket `end`.
    private mutating func list(
        until end: Unicode.Scalar, _ element: (inout JSONParser) throws(JSONParseError) -> Void
    ) throws(JSONParseError) {
        guard depth < maximumDepth else {
            throw fail("nested deeper than \(maximumDepth) levels")
        }
        depth += 1
        position += 1
        skipSpace()
        if !consume(end) {
            repeat {
                skipSpace()
                try element(&self)
                skipSpace()
            } while consume(",")
            guard consume(end) else { throw fail("expected \",\" or \"\(end)\", not \(found)") }
        }
        depth -= 1
    }

    private mutating func word(_ word: String, _ value: JSONValue) throws(JSONParseError) -> JSONValue {
        guard bytes[position...].starts(with: word.utf8) else { throw fail("expected a value, not an unknown word") }
        position += word.utf8.count
        return value
    }

    // MARK: Numbers

    private mutating func number() throws(JSONParseError) -> String {
        let start = position
        _ = consume("-")
        if !consume("0") { try digits() }
        if consume(".") { try digits() }
        if consume("e") || consume("E") {
            _ = consume("+") || consume("-")
            try digits()
        }
        return String(decoding: bytes[start..<position], as: UTF8.self)
    }

    private mutating func digits() throws(JSONParseError) {
        let start = position
        while let byte = peek, byte >= UInt8(ascii: "0"), byte <= UInt8(ascii: "9") { position += 1 }
        guard position > start else { throw fail("expected a digit, not \(found)") }
    }

    // MARK: Strings

    private mutating func string() throws(JSONParseError) -> String {
        let start = position
        position += 1
        var unescaped: [UInt8] = []
        var run = position
        while let special = indexOfSpecialCharacter() {
            position = special
            switch bytes[position] {
            case UInt8(ascii: "\""):
                let rest = bytes[run..<position]
                position += 1
                let valid =
                    unescaped.isEmpty
                    ? rest.withUnsafeBufferPointer(String.init(utf8:)) : String(utf8: unescaped + rest)
                guard let text = valid else {
                    position = start + (firstInvalidUTF8Offset(in: bytes[start...]) ?? 0)
                    throw fail("the text is not UTF-8")
                }
                return CombiningMarks.limited(in: text)
            case UInt8(ascii: "\\"):
                if run < position { append(run..<position, to: &unescaped) }
                try escape(into: &unescaped)
                run = position
            default:
                throw fail("a control character in a string must be written as an escape such as \\u0000 or \\n")
            }
        }
        position = start
        throw fail("the string that begins here does not end")
    }

    private func append(_ range: Range<Int>, to text: inout [UInt8]) {
        // Between two escapes, a loop is much faster than a generic algorithm in the unoptimized development build.
        guard range.upperBound - range.lowerBound <= 16 else { return text += bytes[range] }
        var index = range.lowerBound
        while index < range.upperBound {
            text.append(bytes[index])
            index += 1
        }
    }

    /// Returns the index of the next quotation mark, backslash or control character, or `nil` if there is none.
    private func indexOfSpecialCharacter() -> Int? {
        // A string can have 100 MB, and generic algorithms are much slower in the unoptimized development build.
        let quotationMark = UInt8(ascii: "\"")
        let backslash = UInt8(ascii: "\\")
        return bytes.withUnsafeBufferPointer { buffer in
            guard let base = buffer.baseAddress else { return nil }
            let end = buffer.count
            var index = position
            while index < end {
                let byte = base[index]
                if byte == quotationMark || byte == backslash || byte < 0x20 { return index }
                index += 1
            }
            return nil
        }
    }

    private mutating func escape(into text: inout [UInt8]) throws(JSONParseError) {
        let start = position
        position += 1
        guard let kind = peek else { throw fail("the text ends within an escape") }
        position += 1
        switch kind {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): text.append(kind)
        case UInt8(ascii: "b"): text.append(0x08)
        case UInt8(ascii: "f"): text.append(0x0C)
        case UInt8(ascii: "n"): text.append(0x0A)
        case UInt8(ascii: "r"): text.append(0x0D)
        case UInt8(ascii: "t"): text.append(0x09)
        case UInt8(ascii: "u"):
            guard let scalar = try unicodeScalar() ?? (replacesUnpairedSurrogates ? "\u{FFFD}" : nil) else {
                position = start
                throw fail("a \\u escape of half a surrogate pair")
            }
            UTF8.encode(scalar) { text.append($0) }
        default:
            position = start
            throw fail("an escape that JSON does not have")
        }
    }

    /// Parses a `\u` escape or a surrogate pair. Returns `nil` for an unpaired surrogate.
    private mutating func unicodeScalar() throws(JSONParseError) -> Unicode.Scalar? {
        let first = try hexadecimalUnit()
        if let scalar = Unicode.Scalar(first) { return scalar }
        guard (0xD800..<0xDC00).contains(first), bytes[position...].starts(with: [0x5C, 0x75]) else { return nil }
        position += 2
        let second = try hexadecimalUnit()
        guard (0xDC00..<0xE000).contains(second) else {
            // The second escape is a character of its own.
            position -= 6
            return nil
        }
        return Unicode.Scalar(0x10000 + ((first - 0xD800) << 10) + (second - 0xDC00))
    }

    private mutating func hexadecimalUnit() throws(JSONParseError) -> UInt32 {
        var unit: UInt32 = 0
        let end = position + 4
        while position < end {
            let byte = peek ?? 0
            let lowercase = byte | 0x20
            if byte >= UInt8(ascii: "0"), byte <= UInt8(ascii: "9") {
                unit = unit * 16 + UInt32(byte - UInt8(ascii: "0"))
            } else if lowercase >= UInt8(ascii: "a"), lowercase <= UInt8(ascii: "f") {
                unit = unit * 16 + UInt32(lowercase - UInt8(ascii: "a")) + 10
            } else {
                throw fail("a \\u escape needs four hexadecimal digits")
            }
            position += 1
        }
        return unit
    }

    // MARK: Tokens and positions

    private var peek: UInt8? { position < bytes.count ? bytes[position] : nil }

    private mutating func skipSpace() {
        while let byte = peek, byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 {
            position += 1
        }
    }

    private mutating func consume(_ character: Unicode.Scalar) -> Bool {
        guard peek == UInt8(ascii: character) else { return false }
        position += 1
        return true
    }

    private var found: String {
        switch peek {
        case nil: "the end of the text"
        case UInt8(ascii: "{"): "an object"
        case UInt8(ascii: "["): "an array"
        case UInt8(ascii: "\""): "a string"
        case UInt8(ascii: "t"), UInt8(ascii: "f"): "a boolean"
        case UInt8(ascii: "n"): "null"
        case let byte? where (0x30...0x39).contains(byte) || byte == UInt8(ascii: "-"): "a number"
        case let byte? where (0x21..<0x7F).contains(byte): "\"\(Character(Unicode.Scalar(byte)))\""
        case let byte?: "byte 0x\(String(byte, radix: 16))"
        }
    }

    private func fail(_ reason: String) -> JSONParseError { JSONParseError(reason: reason, place: place(of: position)) }

    private func place(of byte: Int) -> JSONParseError.Place {
        let before = bytes[..<min(byte, bytes.count)]
        let lineStart = before.lastIndex(of: 0x0A).map { $0 + 1 } ?? 0
        // Columns count Unicode scalars, so skip UTF-8 continuation bytes.
        let column = before[lineStart...].count { $0 & 0xC0 != 0x80 } + 1
        return JSONParseError.Place(line: before.count { $0 == 0x0A } + 1, column: column, byte: byte)
    }
}
