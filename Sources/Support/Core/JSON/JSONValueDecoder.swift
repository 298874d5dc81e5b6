/// The fast-path `Decoder`, which also acts as its own single-value container.
///
/// In each container, one generic `decode` method satisfies all of the protocol's typed requirements.
struct JSONValueDecoder: Decoder, SingleValueDecodingContainer {
    let input: JSONInput
    let token: Int

    var codingPath: [any CodingKey] { input.noPath }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
        guard input.kind(of: token) == UInt8(ascii: "{") else { throw input.mismatch([String: Any].self, at: token) }
        return KeyedDecodingContainer(JSONObjectDecoder(input: input, token: token))
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
        guard input.kind(of: token) == UInt8(ascii: "[") else { throw input.mismatch([Any].self, at: token) }
        return JSONArrayDecoder(input: input, array: token, next: token + 1)
    }

    func singleValueContainer() -> any SingleValueDecodingContainer { self }
    func decodeNil() -> Bool { input.isNull(token) }
    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try input.decode(type, at: token) }
}

private struct JSONObjectDecoder<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let input: JSONInput
    let token: Int

    var codingPath: [any CodingKey] { input.noPath }
    var allKeys: [Key] {
        input.names(of: token).compactMap { (try? input.decode(String.self, at: $0)).flatMap(Key.init) }
    }

    func contains(_ key: Key) -> Bool { input.member(key.stringValue, of: token) != nil }
    func decodeNil(forKey key: Key) throws -> Bool { input.isNull(try value(of: key)) }

    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
        try input.decode(type, at: value(of: key))
    }

    /// Replaces the default implementation, which looks up the member three times.
    func decodeIfPresent<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value? {
        guard let value = input.member(key.stringValue, of: token), !input.isNull(value) else { return nil }
        return try input.decode(type, at: value)
    }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) throws -> KeyedDecodingContainer<Nested> {
        try JSONValueDecoder(input: input, token: value(of: key)).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
        try JSONValueDecoder(input: input, token: value(of: key)).unkeyedContainer()
    }

    /// Falls back to Foundation, which returns a decoder even if the member is missing.
    func superDecoder() throws -> any Decoder { throw input.fallBack() }
    func superDecoder(forKey key: Key) throws -> any Decoder { throw input.fallBack() }

    private func value(of key: Key) throws -> Int {
        guard let value = input.member(key.stringValue, of: token) else {
            throw DecodingError.keyNotFound(key, DecodingError.Context(codingPath: [], debugDescription: ""))
        }
        return value
    }
}

private struct JSONArrayDecoder: UnkeyedDecodingContainer {
    let input: JSONInput
    let array: Int
    /// The token of the next element.
    var next: Int
    var currentIndex = 0

    var codingPath: [any CodingKey] { input.noPath }
    var count: Int? {
        var count = 0
        var element = array + 1
        while element < input.tokens[array].next {
            count += 1
            element = Int(input.tokens[element].next)
        }
        return count
    }
    var isAtEnd: Bool { next >= input.tokens[array].next }

    mutating func decodeNil() throws -> Bool {
        guard !isAtEnd else { throw input.fallBack() }
        guard input.isNull(next) else { return false }
        advance()
        return true
    }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        guard !isAtEnd else { throw input.fallBack() }
        let value = try input.decode(type, at: next)
        // Advance only on success, because the caller may retry the element with another type.
        advance()
        return value
    }

    mutating func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type
    ) throws -> KeyedDecodingContainer<Nested> {
        guard !isAtEnd else { throw input.fallBack() }
        defer { advance() }
        return try JSONValueDecoder(input: input, token: next).container(keyedBy: type)
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
        guard !isAtEnd else { throw input.fallBack() }
        defer { advance() }
        return try JSONValueDecoder(input: input, token: next).unkeyedContainer()
    }

    mutating func superDecoder() throws -> any Decoder { throw input.fallBack() }

    private mutating func advance() {
        next = Int(input.tokens[next].next)
        currentIndex += 1
    }
}

extension JSONInput {
    /// An empty path. The fast path does not track coding paths, so reading one triggers a fallback to Foundation.
    fileprivate var noPath: [any CodingKey] {
        _ = fallBack()
        return []
    }
}
