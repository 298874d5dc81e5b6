/// A decoder that reads from an upper JSON text and falls back to a lower one for missing required properties.
///
/// The type requests its properties one at a time, so no merging heuristics are needed. A missing optional property
/// stays `nil`, and a dictionary has only the entries of the upper text. During decoding, ``PropertyNotes`` records
/// which properties the type knows.
struct LayeredDecoder: Decoder {
    let upper: any Decoder
    /// The fallback decoder. It is `nil` if the lower text has no value at this path, and inside arrays.
    let lower: (any Decoder)?
    let notes: PropertyNotes
    /// The path of the value in ``KnownProperties``.
    let place: [PropertyStep]

    var codingPath: [any CodingKey] { upper.codingPath }
    var userInfo: [CodingUserInfoKey: Any] { upper.userInfo }

    func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
        let container = try upper.container(keyedBy: type)
        notes.recordObject(type, of: try upper.container(keyedBy: AnyKey.self), at: place)
        return KeyedDecodingContainer(
            LayeredObject(upper: container, lower: try? lower?.container(keyedBy: type), notes: notes, place: place))
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
        let container = try upper.unkeyedContainer()
        notes.recordArray(at: place)
        return LayeredArray(upper: container, notes: notes, place: place + [.any])
    }

    func singleValueContainer() throws -> any SingleValueDecodingContainer { LayeredValue(decoder: self) }

    /// Decodes the value. Scalars, including dates and data, need no fallback and are decoded directly.
    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        guard upper.holdsMembers else { return try upper.decodeScalar(type) }
        notes.recordContainer(at: place)
        return try Value(from: self)
    }
}

/// A keyed container. One generic `decode` method satisfies all of the protocol's typed requirements.
private struct LayeredObject<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let upper: KeyedDecodingContainer<Key>
    let lower: KeyedDecodingContainer<Key>?
    let notes: PropertyNotes
    let place: [PropertyStep]

    var codingPath: [any CodingKey] { upper.codingPath }
    var allKeys: [Key] { upper.allKeys }
    func contains(_ key: Key) -> Bool { upper.contains(key) }
    func decodeNil(forKey key: Key) throws -> Bool { try upper.decodeNil(forKey: key) }

    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
        if upper.contains(key) { return try decoder(for: key).decode(type) }
        if let lower, lower.contains(key) { return try lower.decode(type, forKey: key) }
        // This throws `keyNotFound`.
        return try upper.decode(type, forKey: key)
    }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) throws -> KeyedDecodingContainer<Nested> {
        if !upper.contains(key), let lower { return try lower.nestedContainer(keyedBy: type, forKey: key) }
        return try decoder(for: key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
        if !upper.contains(key), let lower { return try lower.nestedUnkeyedContainer(forKey: key) }
        return try decoder(for: key).unkeyedContainer()
    }

    func superDecoder() throws -> any Decoder {
        let name = "super"
        return LayeredDecoder(
            upper: try upper.superDecoder(), lower: try? lower?.superDecoder(), notes: notes,
            place: place + [notes.step(to: name, Key.self)])
    }

    func superDecoder(forKey key: Key) throws -> any Decoder { try decoder(for: key) }

    private func decoder(for key: Key) throws -> LayeredDecoder {
        let below =
            if let lower, lower.contains(key) { try lower.superDecoder(forKey: key) } else { nil as (any Decoder)? }
        return LayeredDecoder(
            upper: try upper.superDecoder(forKey: key), lower: below, notes: notes,
            place: place + [notes.step(to: key.stringValue, Key.self)])
    }
}

private struct LayeredArray: UnkeyedDecodingContainer {
    var upper: any UnkeyedDecodingContainer
    let notes: PropertyNotes
    /// The path of the elements.
    let place: [PropertyStep]

    var codingPath: [any CodingKey] { upper.codingPath }
    var count: Int? { upper.count }
    var isAtEnd: Bool { upper.isAtEnd }
    var currentIndex: Int { upper.currentIndex }
    mutating func decodeNil() throws -> Bool { try upper.decodeNil() }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try next().decode(type) }

    mutating func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type
    ) throws -> KeyedDecodingContainer<Nested> {
        try next().container(keyedBy: type)
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer { try next().unkeyedContainer() }
    mutating func superDecoder() throws -> any Decoder { try next() }

    private mutating func next() throws -> LayeredDecoder {
        LayeredDecoder(upper: try upper.superDecoder(), lower: nil, notes: notes, place: place)
    }
}

/// A single-value container, which wrapper types use to decode an object or array.
private struct LayeredValue: SingleValueDecodingContainer {
    let decoder: LayeredDecoder

    var codingPath: [any CodingKey] { decoder.codingPath }
    func decodeNil() -> Bool { (try? decoder.upper.singleValueContainer().decodeNil()) ?? false }

    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        // These types decode themselves through a single-value container, which would recurse forever.
        let isScalar = LayeredValue.scalars.contains(ObjectIdentifier(type))
        return try isScalar ? decoder.upper.decodeScalar(type) : decoder.decode(type)
    }

    private static let scalars = Set(
        [
            Bool.self, String.self, Double.self, Float.self, Int.self, Int8.self, Int16.self, Int32.self, Int64.self,
            UInt.self, UInt8.self, UInt16.self, UInt32.self, UInt64.self,
        ].map { (type: Any.Type) in ObjectIdentifier(type) })
}

/// A coding key that accepts any name.
struct AnyKey: CodingKey {
    let stringValue: String
    var intValue: Int? { nil }
    init(stringValue: String) { self.stringValue = stringValue }
    init?(intValue: Int) { nil }
}

extension Decoder {
    /// Decodes a scalar and ensures that any error includes the coding path.
    fileprivate func decodeScalar<Value: Decodable>(_ type: Value.Type) throws -> Value {
        do {
            return try singleValueContainer().decode(type)
        } catch let error as DecodingError {
            throw error
        } catch {
            // Foundation omits the path from some errors, such as the error for an out-of-range number.
            let context = DecodingError.Context(codingPath: codingPath, debugDescription: "\(error)")
            throw DecodingError.typeMismatch(type, context)
        }
    }

    /// Whether the value is an object or an array.
    var holdsMembers: Bool {
        (try? container(keyedBy: AnyKey.self)) != nil || (try? unkeyedContainer()) != nil
    }
}
