/// An error that names the field of a JSON document that does not match its type.
package struct FieldError: Error, Sendable, CustomStringConvertible {
    /// The path of the field, such as `documents[0].name`. It is empty for the whole document.
    package var path: String
    /// The problem, as the end of a sentence about the field.
    package var reason: String
    /// Advice on how to correct the field, if there is any besides the reason.
    package var nextStep: String?
    /// The type of value that the field must have, such as `an object`, if it has another.
    var expectedType: String?

    package var description: String { path.isEmpty ? "The body \(reason)." : "The field \"\(path)\" \(reason)." }
}

extension FieldError {
    /// Adds a string to the expected types, if the error is about the type of the decoder's own value.
    func allowingAString(for decoder: any Decoder) -> FieldError {
        guard let decoder = decoder as? ValueDecoder, decoder.path == path, let expectedType else { return self }
        return decoder.mismatch(expecting: "a string or \(expectedType)")
    }
}

extension JSONValue {
    /// Decodes a value in the form that the HTTP API uses. This reverses ``init(encoding:)``.
    ///
    /// The constraints and relations of every ``APIRequest`` in the value are checked.
    ///
    /// - Throws: ``FieldError`` for the first field that is missing, unknown or invalid.
    package func decoded<Value: Decodable>(as type: Value.Type) throws(FieldError) -> Value {
        try ValueDecoder(value: self, path: "").decode(type)
    }
}

/// The decoder of one JSON value. It is its own single-value container.
private struct ValueDecoder: Decoder, SingleValueDecodingContainer {
    let value: JSONValue
    let path: String
    var rejectsUnknownFields = false

    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    func member(_ name: String, _ value: JSONValue) -> ValueDecoder {
        ValueDecoder(value: value, path: (path.isEmpty ? "" : path + ".") + name.prefix(100))
    }

    func error(_ reason: String, nextStep: String? = nil) -> FieldError {
        FieldError(path: path, reason: reason, nextStep: nextStep)
    }

    func mismatch(expecting type: String) -> FieldError {
        FieldError(path: path, reason: "must be \(type), not \(value.kind)", expectedType: type)
    }

    private func require<Found, Value>(_ found: Found?, _ expected: String) throws(FieldError) -> Value {
        guard let found else { throw mismatch(expecting: expected) }
        return same(found, Value.self)
    }

    func decodeNil() -> Bool { value == .null }

    func decode<Value: Decodable>(_ type: Value.Type) throws(FieldError) -> Value {
        if type == JSONValue.self { return same(value, Value.self) }
        if type == String.self { return try require(value.stringValue, "a string") }
        if type == Bool.self { return try require(value.boolValue, "a boolean") }
        if type == Double.self { return try require(value.doubleValue, "a finite number") }
        if type == Int.self {
            if case .number = value, value.integerValue == nil {
                throw error("must be a whole number that fits in 64 bits")
            }
            return try require(value.integerValue, "a whole number")
        }
        if type == Timestamp.self {
            guard let time = value.stringValue.flatMap(Timestamp.init(rfc3339:)) else {
                throw error("is not a timestamp such as 2027-01-04T08:00:00Z")
            }
            return same(time, Value.self)
        }
        guard let request = type as? any APIRequest.Type else { return try initialize(type) }
        try check(request.constraints)
        var decoder = self
        decoder.rejectsUnknownFields = !request.ignoresUnknownFields
        // A misspelled field is a better explanation than the relation that it breaks, so the fields come first.
        let decoded = try decoder.initialize(type)
        if let violation = request.relations.lazy.compactMap({ $0.violation(by: value) }).first {
            throw member(violation.path, .null).error(violation.reason, nextStep: violation.nextStep)
        }
        return decoded
    }

    private func initialize<Value: Decodable>(_ type: Value.Type) throws(FieldError) -> Value {
        do {
            guard JSONValue.foundationScalars.contains(ObjectIdentifier(type)) else { return try Value(from: self) }
            return try JSONCoder.decode(type, from: value.jsonBytes[...])
        } catch {
            throw error as? FieldError ?? explain(error, of: type)
        }
    }

    private func check(_ constraints: [FieldConstraint]) throws(FieldError) {
        for constraint in constraints {
            guard let field = value[constraint.field] else { continue }
            for rule in constraint.rules {
                if let violation = rule.violation(by: field) { throw member(constraint.field, field).error(violation) }
            }
        }
    }

    /// Converts an error that a type's own `init(from:)` has thrown.
    private func explain<Value: Decodable>(_ cause: any Error, of type: Value.Type) -> FieldError {
        if let cases = JSONSchema.schema(of: type)["enum"]?.arrayValue {
            let names = cases.map(\.text).joined(separator: ", ")
            return error("cannot be \(value.jsonText.prefix(100))", nextStep: "Use one of: \(names).")
        }
        switch cause {
        case DecodingError.dataCorrupted(let context): return error("is invalid", nextStep: context.debugDescription)
        case let cause as OrchestraError: return error("is invalid", nextStep: cause.message)
        default: return error("cannot be \(value.kind)")
        }
    }

    func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
        guard let members = value.objectValue else { throw mismatch(expecting: "an object") }
        if rejectsUnknownFields, let unknown = members.keys.filter({ Key(stringValue: $0) == nil }).min() {
            let names = SampleDecoder.cases(of: type).map(\.stringValue).joined(separator: ", ")
            throw member(unknown, .null).error(
                "is unknown", nextStep: names.isEmpty ? "Send no fields." : "Send an object with \(names).")
        }
        return KeyedDecodingContainer(ObjectDecoder(decoder: self, members: members))
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
        guard let elements = value.arrayValue else { throw mismatch(expecting: "an array") }
        return ArrayDecoder(decoder: self, elements: elements)
    }

    func singleValueContainer() -> any SingleValueDecodingContainer { self }
}

private struct ObjectDecoder<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let decoder: ValueDecoder
    let members: [String: JSONValue]

    var codingPath: [any CodingKey] { [] }
    var allKeys: [Key] { members.keys.sorted().compactMap(Key.init(stringValue:)) }

    private func member(_ key: Key) throws(FieldError) -> ValueDecoder {
        guard let value = members[key.stringValue] else {
            throw decoder.member(key.stringValue, .null).error("is missing")
        }
        return decoder.member(key.stringValue, value)
    }

    func contains(_ key: Key) -> Bool { members[key.stringValue] != nil }
    func decodeNil(forKey key: Key) throws -> Bool { try member(key).decodeNil() }
    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value { try member(key).decode(type) }

    func decodeIfPresent<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value? {
        // In users' data, `null` is a value like any other.
        guard contains(key), try type == JSONValue.self || !decodeNil(forKey: key) else { return nil }
        return try decode(type, forKey: key)
    }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) throws -> KeyedDecodingContainer<Nested> {
        try member(key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
        try member(key).unkeyedContainer()
    }

    func superDecoder() -> any Decoder { decoder.member("super", members["super"] ?? .null) }
    func superDecoder(forKey key: Key) throws -> any Decoder { try member(key) }
}

private struct ArrayDecoder: UnkeyedDecodingContainer {
    let decoder: ValueDecoder
    let elements: [JSONValue]
    var currentIndex = 0

    var codingPath: [any CodingKey] { [] }
    var count: Int? { elements.count }
    var isAtEnd: Bool { currentIndex >= elements.count }

    private mutating func next() throws(FieldError) -> ValueDecoder {
        guard !isAtEnd else { throw decoder.error("has too few elements") }
        defer { currentIndex += 1 }
        return ValueDecoder(value: elements[currentIndex], path: "\(decoder.path)[\(currentIndex)]")
    }

    mutating func decodeNil() -> Bool {
        guard !isAtEnd, elements[currentIndex] == .null else { return false }
        currentIndex += 1
        return true
    }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try next().decode(type) }

    mutating func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type) throws -> KeyedDecodingContainer<Nested>
    {
        try next().container(keyedBy: type)
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer { try next().unkeyedContainer() }
    mutating func superDecoder() throws -> any Decoder { try next() }
}
