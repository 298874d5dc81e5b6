#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

extension JSONValue {
    /// Encodes a value in the form that the HTTP API uses.
    ///
    /// Unlike `JSONEncoder`, this keeps the order in which a type declares its fields, and it passes a nested
    /// ``JSONValue`` through unchanged, so that users' data keeps its member order and the digits of its numbers. Times
    /// are RFC 3339 texts, and a number that is not finite becomes `null`.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the value's `encode(to:)` throws.
    package init(encoding value: some Encodable) throws(OrchestraError) {
        do {
            self = try EncodingNode(value).value
        } catch {
            throw OrchestraError(.invalidArgument, "\(type(of: value)) cannot be encoded as JSON.", cause: error)
        }
    }

    /// The less common types that are a single JSON value. Foundation's coders convert them.
    static let foundationScalars = Set(
        ([
            Float.self, Int8.self, Int16.self, Int32.self, Int64.self, Int128.self, UInt.self, UInt8.self, UInt16.self,
            UInt32.self, UInt64.self, UInt128.self, Data.self, Date.self, URL.self, Decimal.self,
        ] as [Any.Type]).map(ObjectIdentifier.init))
}

/// A type whose entries have no order, so they are sorted by name.
private protocol UnorderedMembers {}

extension Dictionary: UnorderedMembers {}

/// One JSON value under construction. It is its own encoder and its own single-value and unkeyed container.
private final class EncodingNode: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
    private var scalar = JSONValue.null
    private var elements: [EncodingNode]?
    var members: [(name: String, node: EncodingNode)]?

    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }
    var count: Int { elements?.count ?? 0 }

    var value: JSONValue {
        if let members { return .object(members.map { ($0.name, $0.node.value) }) }
        if let elements { return .array(elements.map(\.value)) }
        return scalar
    }

    init() {}

    init(_ value: some Encodable) throws { try store(value) }

    private func store<Value: Encodable>(_ value: Value) throws {
        if Value.self == String.self {
            scalar = .string(same(value, String.self))
        } else if Value.self == Int.self {
            scalar = .integer(same(value, Int.self))
        } else if Value.self == Bool.self {
            scalar = .bool(same(value, Bool.self))
        } else if Value.self == Double.self {
            scalar = .number(same(value, Double.self))
        } else if Value.self == Timestamp.self {
            scalar = .time(same(value, Timestamp.self))
        } else if Value.self == JSONValue.self {
            scalar = same(value, JSONValue.self)
        } else if JSONValue.foundationScalars.contains(ObjectIdentifier(Value.self)) {
            scalar = try JSONValue(parsing: MessageCoding.encode(value))
        } else {
            try value.encode(to: self)
            if members != nil, Value.self is any UnorderedMembers.Type { members?.sort { $0.name < $1.name } }
        }
    }

    func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
        if members == nil { members = [] }
        return KeyedEncodingContainer(EncodingObject(node: self))
    }

    func unkeyedContainer() -> any UnkeyedEncodingContainer {
        if elements == nil { elements = [] }
        return self
    }

    func singleValueContainer() -> any SingleValueEncodingContainer { self }

    func encodeNil() { elements?.append(EncodingNode()) }

    func encode(_ value: some Encodable) throws {
        guard elements != nil else { return try store(value) }
        let element = try EncodingNode(value)
        elements?.append(element)
    }

    func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
        superEncoder().container(keyedBy: type)
    }

    func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { superEncoder().unkeyedContainer() }

    func superEncoder() -> any Encoder {
        let element = EncodingNode()
        elements?.append(element)
        return element
    }
}

private struct EncodingObject<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let node: EncodingNode

    var codingPath: [any CodingKey] { [] }

    @discardableResult
    private func add(_ member: EncodingNode, named name: String) -> EncodingNode {
        node.members?.append((name, member))
        return member
    }

    func encodeNil(forKey key: Key) { add(EncodingNode(), named: key.stringValue) }
    func encode(_ value: some Encodable, forKey key: Key) throws {
        add(try EncodingNode(value), named: key.stringValue)
    }

    func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type, forKey key: Key) -> KeyedEncodingContainer<
        Nested
    > {
        superEncoder(forKey: key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
        superEncoder(forKey: key).unkeyedContainer()
    }

    func superEncoder() -> any Encoder { add(EncodingNode(), named: "super") }
    func superEncoder(forKey key: Key) -> any Encoder { add(EncodingNode(), named: key.stringValue) }
}
