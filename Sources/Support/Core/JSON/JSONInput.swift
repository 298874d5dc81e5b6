#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// A JSON text with an index of its values. Types decode from it through the containers of ``JSONValueDecoder``.
final class JSONInput {
    /// A value or a member name. The token after a name is the member's value.
    struct Token {
        /// The offset of the first byte, which identifies the kind of value.
        var start: Int32
        /// The offset after the last byte.
        var end: Int32
        /// The index of the first token after this value and its children.
        var next: Int32
        /// Extra information that depends on the kind of value.
        ///
        /// For an object, it is the token of the most recently requested name, because members are usually requested in
        /// order. For a string, it is 1 if there are escapes. For a number, it is 1 if there is a fraction or exponent.
        var note: Int32 = 0
    }

    /// Indicates that the input is invalid or unsupported by the fast path, so Foundation must decode it.
    struct FallbackRequired: Error {}

    private var text: UnsafeBufferPointer<UInt8>
    private var ownsText = false
    private var position = 0
    @exclusivity(unchecked) private(set) var tokens: [Token] = []
    @exclusivity(unchecked) private(set) var needsFallback = false

    /// Creates an input that borrows `text`. The buffer must stay valid until ``keepText()`` is called or the input is
    /// released.
    init(_ text: UnsafeBufferPointer<UInt8>) {
        self.text = text
        tokens.reserveCapacity(8 + text.count / 16)
    }

    deinit { if ownsText { text.deallocate() } }

    /// Copies the borrowed text. This is necessary when a decoded value retains its decoder.
    func keepText() {
        let copy = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: text.count)
        _ = copy.initialize(from: text)
        text = UnsafeBufferPointer(copy)
        ownsText = true
    }

    func fallBack() -> FallbackRequired {
        needsFallback = true
        return FallbackRequired()
    }

    // MARK: Scanning

    /// Builds the token index and returns whether the text is valid JSON that the fast path supports.
    func scan() -> Bool {
        guard text.count < Int32.max, scanValue(depth: 0) else { return false }
        skipSpace()
        return position == text.count
    }

    private func scanValue(depth: Int) -> Bool {
        skipSpace()
        guard position < text.count, depth < 256 else { return false }
        let token = begin()
        switch text[position] {
        case UInt8(ascii: "\""): return scanString(token)
        case UInt8(ascii: "{"): return scanMembers(token, depth: depth, areNamed: true)
        case UInt8(ascii: "["): return scanMembers(token, depth: depth, areNamed: false)
        case UInt8(ascii: "t"): return scan("true", token)
        case UInt8(ascii: "f"): return scan("false", token)
        case UInt8(ascii: "n"): return scan("null", token)
        default: return scanNumber(token)
        }
    }

    private func scanMembers(_ token: Int, depth: Int, areNamed: Bool) -> Bool {
        let end = areNamed ? UInt8(ascii: "}") : UInt8(ascii: "]")
        var last = token
        var isSorted = true
        position += 1
        skipSpace()
        if consume(end) { return finish(token) }
        repeat {
            if areNamed {
                skipSpace()
                guard position < text.count, text[position] == UInt8(ascii: "\"") else { return false }
                let name = begin()
                // Names with escapes are rare, so they are left to Foundation.
                guard scanString(name), tokens[name].note == 0 else { return false }
                isSorted = isSorted && (last == token || bytes(of: last).lexicographicallyPrecedes(bytes(of: name)))
                last = name
                skipSpace()
                guard consume(UInt8(ascii: ":")) else { return false }
            }
            guard scanValue(depth: depth + 1) else { return false }
            skipSpace()
        } while consume(UInt8(ascii: ","))
        return consume(end) && finish(token) && (isSorted || namesAreUnique(token))
    }

    /// Checks an unsorted object for duplicate names, for which Foundation uses the first value. Sorted names, as
    /// Orchestra writes them, need no check.
    private func namesAreUnique(_ object: Int) -> Bool {
        let names = names(of: object)
        return names.count <= 16
            && names.indices.allSatisfy { index in
                !names[..<index].contains { bytes(of: $0).elementsEqual(bytes(of: names[index])) }
            }
    }

    private func bytes(of token: Int) -> UnsafeBufferPointer<UInt8> {
        UnsafeBufferPointer(rebasing: text[Int(tokens[token].start)..<Int(tokens[token].end)])
    }

    private func scanString(_ token: Int) -> Bool {
        position += 1
        while true {
            position = firstSpecialByte(in: text, from: position)
            guard position < text.count else { return false }
            switch text[position] {
            case UInt8(ascii: "\""):
                position += 1
                return finish(token)
            case UInt8(ascii: "\\"):
                tokens[token].note = 1
                position += 2
            default: return false
            }
        }
    }

    private func scanNumber(_ token: Int) -> Bool {
        _ = consume(UInt8(ascii: "-"))
        guard consume(UInt8(ascii: "0")) || consumeDigits() else { return false }
        if consume(UInt8(ascii: ".")) {
            guard consumeDigits() else { return false }
            tokens[token].note = 1
        }
        if consume(UInt8(ascii: "e")) || consume(UInt8(ascii: "E")) {
            _ = consume(UInt8(ascii: "+")) || consume(UInt8(ascii: "-"))
            guard consumeDigits() else { return false }
            tokens[token].note = 1
        }
        return finish(token)
    }

    private func scan(_ word: StaticString, _ token: Int) -> Bool {
        for offset in 0..<word.utf8CodeUnitCount where !consume(word.utf8Start[offset]) { return false }
        return finish(token)
    }

    private func begin() -> Int {
        tokens.append(Token(start: Int32(truncatingIfNeeded: position), end: 0, next: 0))
        return tokens.count - 1
    }

    private func finish(_ token: Int) -> Bool {
        tokens[token].end = Int32(truncatingIfNeeded: position)
        tokens[token].next = Int32(truncatingIfNeeded: tokens.count)
        return true
    }

    private func consume(_ byte: UInt8) -> Bool {
        guard position < text.count, text[position] == byte else { return false }
        position += 1
        return true
    }

    private func consumeDigits() -> Bool {
        let start = position
        while position < text.count, text[position].isDigit { position += 1 }
        return position > start
    }

    private func skipSpace() {
        while position < text.count, text[position] <= 0x20 {
            switch text[position] {
            case 0x20, 0x0A, 0x0D, 0x09: position += 1
            default: return
            }
        }
    }

    // MARK: Values

    /// Returns the first byte of a value.
    func kind(of token: Int) -> UInt8 { text[Int(tokens[token].start)] }

    func isNull(_ token: Int) -> Bool { kind(of: token) == UInt8(ascii: "n") }

    func decode<Value: Decodable>(_ type: Value.Type, at token: Int) throws -> Value {
        // Comparing types is much faster than casting. See `JSONOutput.append(_:)`.
        if Value.self == String.self { return same(try string(at: token), type) }
        if Value.self == Int.self { return same(try integer(Int.self, at: token), type) }
        if Value.self == Bool.self { return same(try bool(at: token), type) }
        if Value.self == Double.self { return same(try floating(Double.self, at: token), type) }
        if Value.self == Float.self { return same(try floating(Float.self, at: token), type) }
        if Value.self == Int64.self { return same(try integer(Int64.self, at: token), type) }
        if Value.self == UInt8.self { return same(try integer(UInt8.self, at: token), type) }
        if Value.self == UInt64.self { return same(try integer(UInt64.self, at: token), type) }
        if Value.self == Int32.self { return same(try integer(Int32.self, at: token), type) }
        if Value.self == UInt32.self { return same(try integer(UInt32.self, at: token), type) }
        if Value.self == UInt.self { return same(try integer(UInt.self, at: token), type) }
        if Value.self == Int16.self { return same(try integer(Int16.self, at: token), type) }
        if Value.self == UInt16.self { return same(try integer(UInt16.self, at: token), type) }
        if Value.self == Int8.self { return same(try integer(Int8.self, at: token), type) }
        // Foundation's coders use special representations for these types.
        if Value.self == Data.self {
            guard let data = Data(base64Encoded: try string(at: token)) else { throw fallBack() }
            return same(data, type)
        }
        if Value.self == URL.self {
            guard let url = URL(string: try string(at: token)) else { throw fallBack() }
            return same(url, type)
        }
        if Value.self == Date.self {
            guard let text = try? string(at: token), let date = Date(rfc3339: text) else { throw fallBack() }
            return same(date, type)
        }
        if Value.self == Decimal.self { throw fallBack() }
        return try Value(from: JSONValueDecoder(input: self, token: token))
    }

    private func string(at token: Int) throws -> String {
        guard kind(of: token) == UInt8(ascii: "\"") else { throw mismatch(String.self, at: token) }
        let content = UnsafeBufferPointer(rebasing: bytes(of: token).dropFirst().dropLast())
        if tokens[token].note == 0, let string = String(utf8: content) { return string }
        guard case .string(let string) = try? JSONValue(parsing: bytes(of: token)) else { throw fallBack() }
        return string
    }

    private func integer<Number: FixedWidthInteger>(_: Number.Type, at token: Int) throws -> Number {
        let digits = try number(Number.self, at: token)
        guard tokens[token].note == 0, digits.count < 19 else { return try unusualInteger(digits) }
        let isNegative = digits[0] == UInt8(ascii: "-")
        var value: Int64 = 0
        for digit in digits.dropFirst(isNegative ? 1 : 0) { value = value * 10 + Int64(digit & 15) }
        guard let number = Number(exactly: isNegative ? -value : value) else { throw fallBack() }
        return number
    }

    private func unusualInteger<Number: FixedWidthInteger>(_ digits: UnsafeBufferPointer<UInt8>) throws -> Number {
        let text = String(decoding: digits, as: UTF8.self)
        if let number = Number(text) { return number }
        // Foundation accepts `2.0` as an integer and has its own errors for overflow. Only a fraction is rejected here.
        guard let number = Double(text), number.isFinite, number != number.rounded() else { throw fallBack() }
        throw DecodingError.dataCorrupted(DecodingError.Context(codingPath: [], debugDescription: ""))
    }

    private func floating<Number: BinaryFloatingPoint & LosslessStringConvertible>(
        _: Number.Type, at token: Int
    ) throws -> Number {
        let text = String(decoding: try number(Number.self, at: token), as: UTF8.self)
        guard let number = Number(text), number.isFinite else { throw fallBack() }
        return number
    }

    private func number(_ type: Any.Type, at token: Int) throws -> UnsafeBufferPointer<UInt8> {
        guard kind(of: token) == UInt8(ascii: "-") || kind(of: token).isDigit else { throw mismatch(type, at: token) }
        return bytes(of: token)
    }

    private func bool(at token: Int) throws -> Bool {
        switch kind(of: token) {
        case UInt8(ascii: "t"): return true
        case UInt8(ascii: "f"): return false
        default: throw mismatch(Bool.self, at: token)
        }
    }

    /// Returns the error case that Foundation would throw, because a type may catch it and try another representation.
    func mismatch(_ type: Any.Type, at token: Int) -> DecodingError {
        let context = DecodingError.Context(codingPath: [], debugDescription: "")
        return isNull(token) ? .valueNotFound(type, context) : .typeMismatch(type, context)
    }

    // MARK: Members

    /// Returns the tokens of an object's member names.
    func names(of object: Int) -> [Int] {
        var names: [Int] = []
        var name = object + 1
        while name < tokens[object].next {
            names.append(name)
            name = Int(tokens[name + 1].next)
        }
        return names
    }

    /// Returns the token of a member's value, or `nil` if the member is missing.
    func member(_ name: String, of object: Int) -> Int? {
        var name = name
        return name.withUTF8 { name in
            let first = object + 1
            let end = Int(tokens[object].next)
            let last = max(first, Int(tokens[object].note))
            let found = find(name, from: last, to: end) ?? find(name, from: first, to: last)
            guard let found else {
                // Non-ASCII names can be equal as Swift strings even if their bytes differ.
                if name.contains(where: { $0 >= 0x80 }) { needsFallback = true }
                return nil
            }
            tokens[object].note = Int32(truncatingIfNeeded: found)
            return found + 1
        }
    }

    private func find(_ name: UnsafeBufferPointer<UInt8>, from first: Int, to end: Int) -> Int? {
        var token = first
        while token < end {
            let start = Int(tokens[token].start) + 1
            let length = Int(tokens[token].end - tokens[token].start) - 2
            if length == name.count, name.elementsEqual(text[start..<start + length]) { return token }
            token = Int(tokens[token + 1].next)
        }
        return nil
    }
}

extension UInt8 {
    fileprivate var isDigit: Bool { self &- 0x30 < 10 }
}
