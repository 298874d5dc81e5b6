extension JSONValue {
    /// Parses one JSON document (RFC 8259) from UTF-8 bytes.
    ///
    /// - Throws: ``JSONParseError`` if the text is not valid JSON or an object has duplicate member names.
    public init(parsing text: some Collection<UInt8>) throws(JSONParseError) {
        try self.init(parsing: text, replacesUnpairedSurrogates: false)
    }

    /// Parses one JSON document from UTF-8 bytes, and optionally replaces half of a surrogate pair with U+FFFD.
    package init(parsing text: some Collection<UInt8>, replacesUnpairedSurrogates: Bool) throws(JSONParseError) {
        var parser = JSONParser(Array(text), replacesUnpairedSurrogates: replacesUnpairedSurrogates)
        self = try parser.value()
        try parser.end()
    }

    /// Parses one JSON document (RFC 8259) from a string.
    ///
    /// - Throws: ``JSONParseError`` if the text is not valid JSON or an object has duplicate member names.
    public init(parsing text: String) throws(JSONParseError) { try self.init(parsing: text.utf8) }

    /// The value as compact JSON, with object members in their stored order.
    public var jsonText: String { String(decoding: jsonBytes, as: UTF8.self) }

    /// The UTF-8 bytes of ``jsonText``.
    public var jsonBytes: [UInt8] {
        var text: [UInt8] = []
        text.reserveCapacity(512)
        write(to: &text)
        return text
    }

    /// The value as text for display or for a prompt.
    ///
    /// A string appears without quotes, `null` is empty, and any other value appears as JSON.
    public var text: String {
        switch self {
        case .null: ""
        case .string(let text): text
        default: jsonText
        }
    }

    /// A copy in which the members of every object are sorted by name, so that equal values have equal text.
    package var sorted: JSONValue {
        switch self {
        case .array(let elements): .array(elements.map(\.sorted))
        case .object(let members): .object(members.map { ($0.name, $0.value.sorted) }.sorted { $0.0 < $1.0 })
        default: self
        }
    }

    func write(to text: inout [UInt8]) {
        switch self {
        case .null: text += "null".utf8
        case .bool(let value): text += value ? "true".utf8 : "false".utf8
        case .number(let value): text += value.utf8
        case .string(let value): text.appendJSONString(value)
        case .array(let values):
            text.append(UInt8(ascii: "["))
            for (index, value) in values.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                value.write(to: &text)
            }
            text.append(UInt8(ascii: "]"))
        case .object(let members):
            text.append(UInt8(ascii: "{"))
            for (index, member) in members.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                text.appendJSONString(member.name)
                text.append(UInt8(ascii: ":"))
                member.value.write(to: &text)
            }
            text.append(UInt8(ascii: "}"))
        }
    }
}

extension String {
    /// The number of bytes that escaping adds to the text in a JSON string.
    package var jsonEscapeOverhead: Int {
        var text = self
        return text.withUTF8 { bytes in
            var overhead = 0
            var index = firstSpecialByte(in: bytes, from: 0)
            while index < bytes.count {
                switch bytes[index] {
                case 0x22, 0x5C, 0x0A, 0x0D, 0x09: overhead += 1
                default: overhead += 5
                }
                index = firstSpecialByte(in: bytes, from: index + 1)
            }
            return overhead
        }
    }
}

extension [UInt8] {
    fileprivate mutating func appendJSONString(_ string: String) {
        var string = string
        append(UInt8(ascii: "\""))
        string.withUTF8 { appendEscaped($0) }
        append(UInt8(ascii: "\""))
    }

    /// Appends the contents of a JSON string, escaping quotes, backslashes and control characters. Runs of other bytes
    /// are copied in bulk.
    mutating func appendEscaped(_ bytes: UnsafeBufferPointer<UInt8>) {
        var start = 0
        while true {
            let end = firstSpecialByte(in: bytes, from: start)
            append(contentsOf: UnsafeBufferPointer(rebasing: bytes[start..<end]))
            guard end < bytes.count else { break }
            appendEscape(of: bytes[end])
            start = end + 1
        }
    }

    private mutating func appendEscape(of byte: UInt8) {
        switch byte {
        case 0x22: self += "\\\"".utf8
        case 0x5C: self += "\\\\".utf8
        case 0x0A: self += "\\n".utf8
        case 0x0D: self += "\\r".utf8
        case 0x09: self += "\\t".utf8
        default: self += "\\u00".utf8 + [Hexadecimal.digit(byte >> 4), Hexadecimal.digit(byte & 15)]
        }
    }
}

/// Returns the offset of the next quote, backslash or control character, or the end of the text if there is none.
private func firstSpecialByte(in text: UnsafeBufferPointer<UInt8>, from start: Int) -> Int {
    guard let bytes = text.baseAddress else { return start }
    var place = start
    // Test eight bytes at a time. Each subtraction sets the high bit of a byte that is zero or below 0x20.
    let ones: UInt64 = 0x0101_0101_0101_0101
    let highest: UInt64 = 0x8080_8080_8080_8080
    while place + 8 <= text.count {
        let word = UnsafeRawPointer(bytes + place).loadUnaligned(as: UInt64.self)
        let quotes = word ^ (ones &* 0x22)
        let backslashes = word ^ (ones &* 0x5C)
        let found =
            (word &- ones &* 0x20) & ~word | (quotes &- ones) & ~quotes | (backslashes &- ones) & ~backslashes
        guard found & highest == 0 else { break }
        place += 8
    }
    while place < text.count, bytes[place] >= 0x20, bytes[place] != 0x22, bytes[place] != 0x5C { place += 1 }
    return place
}
