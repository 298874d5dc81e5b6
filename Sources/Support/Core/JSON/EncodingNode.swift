/// The rules by which an ``EncodingNode`` encodes values.
protocol EncodingFormat: SendableMetatype {
    /// The representation of a value that is not taken apart, such as a number or a string.
    associatedtype Scalar

    static var null: Scalar { get }

    /// Converts a value, or returns `nil` if its own `encode(to:)` must describe it.
    static func scalar<Value: Encodable>(for value: Value) throws -> Scalar?

    /// Orders the entries of a set or a dictionary, whose order differs from process to process.
    ///
    /// - Parameter entryLength: The number of array elements that one entry is encoded as.
    static func sort(_ node: EncodingNode<Self>, entryLength: Int)
}

/// One JSON value under construction. It is its own encoder and its own single-value and unkeyed container.
///
/// ``CanonicalJSON`` and the HTTP API both encode with it, and each converts the finished tree to its own output.
final class EncodingNode<Format: EncodingFormat>: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
    private(set) var scalar: Format.Scalar?
    var elements: [EncodingNode]?
    /// The members in the order in which they were encoded.
    var members: [(name: String, node: EncodingNode)]?

    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }
    var count: Int { elements?.count ?? 0 }

    fileprivate init(scalar: Format.Scalar? = nil) { self.scalar = scalar }

    init(encoding value: some Encodable) throws { try store(value) }

    private func store<Value: Encodable>(_ value: Value) throws {
        scalar = try Format.scalar(for: value)
        guard scalar == nil else { return }
        try value.encode(to: self)
        if let type = Value.self as? any UnorderedCollection.Type { Format.sort(self, entryLength: type.entryLength) }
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

    func encodeNil() {
        if elements == nil {
            scalar = Format.null
        } else {
            elements?.append(EncodingNode(scalar: Format.null))
        }
    }

    func encode(_ value: some Encodable) throws {
        guard elements != nil else { return try store(value) }
        let element = try EncodingNode(encoding: value)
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

private struct EncodingObject<Format: EncodingFormat, Key: CodingKey>: KeyedEncodingContainerProtocol {
    let node: EncodingNode<Format>

    var codingPath: [any CodingKey] { [] }

    /// Returns the member with a name, and adds it if it does not exist.
    private func member(named name: String) -> EncodingNode<Format> {
        if let existing = node.members?.last(where: { $0.name == name }) { return existing.node }
        let member = EncodingNode<Format>()
        node.members?.append((name, member))
        return member
    }

    func encodeNil(forKey key: Key) { node.members?.append((key.stringValue, EncodingNode(scalar: Format.null))) }

    func encode(_ value: some Encodable, forKey key: Key) throws {
        let member = try EncodingNode<Format>(encoding: value)
        node.members?.append((key.stringValue, member))
    }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) -> KeyedEncodingContainer<Nested> {
        member(named: key.stringValue).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
        member(named: key.stringValue).unkeyedContainer()
    }

    func superEncoder() -> any Encoder { member(named: "super") }
    func superEncoder(forKey key: Key) -> any Encoder { member(named: key.stringValue) }
}

/// A collection whose order differs from process to process.
private protocol UnorderedCollection {
    /// The number of array elements that one entry is encoded as.
    static var entryLength: Int { get }
}

extension Set: UnorderedCollection { fileprivate static var entryLength: Int { 1 } }
extension Dictionary: UnorderedCollection { fileprivate static var entryLength: Int { 2 } }
