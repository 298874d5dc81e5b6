import Foundation

/// A decoder that supplies sample values and records what a type requests. See ``JSONSchema``.
struct SampleDecoder: Decoder {
    let notes: SampleNotes
    /// The sample that is returned for every string.
    var text = ""
    var depth = 0
    /// The components that nested types are added to, or `nil` to describe them in place.
    var components: SchemaComponents?

    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    /// The strings to try in order, because some types accept only numbers, URLs or times.
    private static let texts = ["", "0", "https://example.com", "2000-01-01T00:00:00Z"]
    /// The depth limit for recursive types. At this depth, collections are empty and optional values are missing.
    private static let maximumDepth = 6
    fileprivate var isDeepest: Bool { depth >= SampleDecoder.maximumDepth }

    /// Indicates that a nested value rejected every sample, so retrying the enclosing value with another string is
    /// pointless.
    private struct NoSample: Error {}

    /// Returns the schema and a sample for types that have a special JSON representation or require a specific format.
    private static func known(_ type: any Decodable.Type) -> (schema: JSONValue, any Decodable)? {
        let time: JSONValue = ["type": "string", "format": "date-time"]
        return switch type {
        case is URL.Type: (["type": "string"], URL(filePath: "/"))
        case is UUID.Type: (["type": "string"], UUID())
        case is Data.Type: (["type": "string"], Data())
        case is Date.Type: (time, Date.distantPast)
        case is Timestamp.Type: (time, Timestamp(millisecondsSinceEpoch: 0))
        case is Decimal.Type: (["type": "number"], Decimal.zero)
        default: nil
        }
    }

    /// Returns a sample value of the type, or `nil` if the type rejects every sample.
    func sample<Value: Decodable>(_ type: Value.Type) -> Value? {
        guard let components else { return sampleInline(type) }
        return components.sample(type, with: self)
    }

    /// Returns a sample value, and describes the type itself in place even if there are components.
    func sampleInline<Value: Decodable>(_ type: Value.Type) -> Value? {
        if let cases = type as? any CaseIterable.Type, let (values, first) = SampleDecoder.values(of: cases) {
            notes.note(values: values)
            return first as? Value
        }
        // `JSONValue` accepts any value, so its schema stays empty.
        if type == JSONValue.self { return JSONValue.null as? Value }
        if let (schema, value) = SampleDecoder.known(type) {
            notes.note(scalar: schema)
            return value as? Value
        }
        // Use the enclosing value's sample string, because that value may validate it.
        if type == String.self { return try? Value(from: self) }
        for text in SampleDecoder.texts {
            var decoder = self
            decoder.text = text
            var result = Result { try Value(from: decoder) }
            // An enum with associated values decodes one case per pass.
            while notes.advanceToNextCase() {
                let other = Result { try Value(from: decoder) }
                if case .failure = result { result = other }
            }
            do {
                return try result.get()
            } catch is NoSample {
                break
            } catch {}
        }
        if let cases = type as? any RawRepresentable.Type, let (values, first) = SampleDecoder.values(of: cases) {
            notes.note(values: values)
            return first as? Value
        }
        notes.noteRejection()
        return nil
    }

    /// Returns the cases of an enum that is not `CaseIterable`, or an empty array for other types.
    ///
    /// This relies on the memory layout: cases are numbered from 0 in a single byte, and the first unused number
    /// represents `nil`.
    static func cases<Case>(of type: Case.Type) -> [Case] {
        guard MemoryLayout<Case>.size <= 1, MemoryLayout<Case?>.size == 1 else { return [] }
        let count = withUnsafeBytes(of: nil as Case?) { $0[0] }
        return (0..<count).map { byte in
            withUnsafeBytes(of: byte) { $0.loadUnaligned(as: Case?.self) }
        }.compactMap(\.self)
    }

    private static func values<Cases: RawRepresentable>(of type: Cases.Type) -> ([JSONValue], Any)? {
        values(of: cases(of: type))
    }

    private static func values<Cases: CaseIterable>(of type: Cases.Type) -> ([JSONValue], Any)? {
        values(of: Array(type.allCases))
    }

    private static func values(of cases: [Any]) -> ([JSONValue], Any)? {
        let values = cases.compactMap { value -> JSONValue? in
            switch (value as? any RawRepresentable)?.rawValue {
            case let text as String: .string(text)
            case let number as Int: .integer(number)
            default: nil
            }
        }
        guard let first = cases.first, !values.isEmpty else { return nil }
        return (values, first)
    }

    fileprivate func below(_ notes: SampleNotes) -> SampleDecoder {
        SampleDecoder(notes: notes, text: text, depth: depth + 1, components: components)
    }

    fileprivate func decode<Value: Decodable>(_ type: Value.Type, _ notes: SampleNotes) throws -> Value {
        guard !isDeepest, let value = below(notes).sample(type) else { throw NoSample() }
        return value
    }

    func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
        // The standard library's dictionaries use a private key type.
        let isDictionary = "\(type)" == "_DictionaryCodingKey"
        if !isDictionary { notes.noteObject(SampleDecoder.cases(of: type).map(\.stringValue)) }
        return KeyedDecodingContainer(SampleObject(decoder: self, isDictionary: isDictionary))
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
        SampleArray(decoder: self, notes: notes.element())
    }
    func singleValueContainer() throws -> any SingleValueDecodingContainer { SampleValue(decoder: self) }
}

private struct SampleObject<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let decoder: SampleDecoder
    let isDictionary: Bool

    var codingPath: [any CodingKey] { [] }
    var allKeys: [Key] {
        if isDictionary { return decoder.isDeepest ? [] : [Key(stringValue: "name")].compactMap(\.self) }
        // An enum with associated values reads `allKeys` to find its case.
        let cases = SampleDecoder.cases(of: Key.self)
        return cases.isEmpty ? [] : [cases[decoder.notes.currentCase(of: cases.count)]]
    }
    func contains(_ key: Key) -> Bool { true }

    private func notes(_ key: Key, isRequired: Bool = true) -> SampleNotes {
        isDictionary ? decoder.notes.entry() : decoder.notes.member(key.stringValue, isRequired: isRequired)
    }

    /// Marks the member as optional, because types call this method before they decode an optional value.
    func decodeNil(forKey key: Key) throws -> Bool {
        _ = notes(key, isRequired: false)
        return false
    }

    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
        do {
            return try decoder.decode(type, notes(key))
        } catch {
            // Decoding stops here, so the remaining members are never requested.
            decoder.notes.noteRejection()
            throw error
        }
    }

    func decodeIfPresent<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value? {
        // Decoding only records the member's schema. An optional member needs no valid sample.
        _ = try? decoder.decode(type, notes(key, isRequired: false))
        return nil
    }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) throws -> KeyedDecodingContainer<Nested> {
        try decoder.below(notes(key)).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
        try decoder.below(notes(key)).unkeyedContainer()
    }

    func superDecoder() throws -> any Decoder { decoder }
    func superDecoder(forKey key: Key) throws -> any Decoder { decoder.below(notes(key)) }
}

/// An unkeyed container with one sample element that represents all elements.
private struct SampleArray: UnkeyedDecodingContainer {
    let decoder: SampleDecoder
    let notes: SampleNotes
    var currentIndex = 0

    var codingPath: [any CodingKey] { [] }
    var count: Int? { nil }
    var isAtEnd: Bool { currentIndex > 0 || decoder.isDeepest }
    mutating func decodeNil() throws -> Bool { false }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        currentIndex += 1
        return try decoder.decode(type, notes)
    }

    mutating func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type
    ) throws -> KeyedDecodingContainer<Nested> {
        currentIndex += 1
        return try decoder.below(notes).container(keyedBy: type)
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
        currentIndex += 1
        return try decoder.below(notes).unkeyedContainer()
    }

    mutating func superDecoder() throws -> any Decoder {
        currentIndex += 1
        return decoder.below(notes)
    }
}

private struct SampleValue: SingleValueDecodingContainer {
    let decoder: SampleDecoder

    var codingPath: [any CodingKey] { [] }

    func decodeNil() -> Bool {
        decoder.notes.noteNull()
        return false
    }

    func decode(_ type: Bool.Type) throws -> Bool { scalar("boolean", false) }
    func decode(_ type: String.Type) throws -> String { scalar("string", decoder.text) }
    func decode(_ type: Double.Type) throws -> Double { scalar("number", 0) }
    func decode(_ type: Float.Type) throws -> Float { scalar("number", 0) }
    func decode(_ type: Int.Type) throws -> Int { scalar("integer", 0) }
    func decode(_ type: Int8.Type) throws -> Int8 { scalar("integer", 0) }
    func decode(_ type: Int16.Type) throws -> Int16 { scalar("integer", 0) }
    func decode(_ type: Int32.Type) throws -> Int32 { scalar("integer", 0) }
    func decode(_ type: Int64.Type) throws -> Int64 { scalar("integer", 0) }
    func decode(_ type: UInt.Type) throws -> UInt { scalar("integer", 0) }
    func decode(_ type: UInt8.Type) throws -> UInt8 { scalar("integer", 0) }
    func decode(_ type: UInt16.Type) throws -> UInt16 { scalar("integer", 0) }
    func decode(_ type: UInt32.Type) throws -> UInt32 { scalar("integer", 0) }
    func decode(_ type: UInt64.Type) throws -> UInt64 { scalar("integer", 0) }
    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try decoder.decode(type, decoder.notes) }

    private func scalar<Value>(_ type: String, _ value: Value) -> Value {
        decoder.notes.note(scalar: ["type": .string(type)])
        return value
    }
}
