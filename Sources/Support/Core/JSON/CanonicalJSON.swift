#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Encodes equal values as equal bytes in every process, in a form that people and models can read.
///
/// Object members, set elements and dictionary entries are sorted, and times are RFC 3339 texts. Replay, forks and
/// approvals rely on this when they compare inputs as text.
package enum CanonicalJSON {
    /// Returns the canonical encoding of a value.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a value that JSON cannot represent, such as NaN.
    package static func encode(_ value: some Encodable) throws(OrchestraError) -> Bytes {
        do {
            return try Node(value).bytes
        } catch {
            throw error as? OrchestraError
                ?? OrchestraError(.invalidArgument, "\(type(of: value)) cannot be encoded as JSON.", cause: error)
        }
    }

    /// One JSON value under construction. It is its own encoder and its own single-value and unkeyed container.
    fileprivate final class Node: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
        var scalar: Bytes?
        var elements: [Node]?
        var members: [String: Node] = [:]

        var codingPath: [any CodingKey] { [] }
        var userInfo: [CodingUserInfoKey: Any] { [:] }
        var count: Int { elements?.count ?? 0 }

        init() {}

        init<Value: Encodable>(_ value: Value) throws {
            if let time = Node.time(value) {
                scalar = try MessageCoding.encode(time)
            } else if Node.scalarTypes.contains(ObjectIdentifier(Value.self)) {
                scalar = try MessageCoding.encode(value)
            } else {
                try value.encode(to: self)
                if let length = (Value.self as? any UnorderedCollection.Type)?.entryLength { sort(entryLength: length) }
            }
        }

        private static let scalarTypes = Set(
            ([
                String.self, Bool.self, Double.self, Float.self, Int.self, Int8.self, Int16.self, Int32.self,
                Int64.self,
                Int128.self, UInt.self, UInt8.self, UInt16.self, UInt32.self, UInt64.self, UInt128.self, Data.self,
                URL.self, Decimal.self,
            ] as [Any.Type]).map(ObjectIdentifier.init))

        private static func time<Value>(_ value: Value) -> String? {
            if Value.self == Date.self { return same(value, Date.self).rfc3339 }
            guard Value.self == Timestamp.self else { return nil }
            let instant = same(value, Timestamp.self)
            return Timestamp.rfc3339Range.contains(instant) ? instant.rfc3339 : nil
        }

        private func sort(entryLength: Int) {
            guard let all = elements else { return }
            let entries = stride(from: 0, to: all.count, by: entryLength).map { start in
                (order: all[start].bytes, nodes: all[start..<min(start + entryLength, all.count)])
            }
            elements = entries.sorted { $0.order.lexicographicallyPrecedes($1.order) }.flatMap(\.nodes)
        }

        var bytes: Bytes {
            var text: [UInt8] = []
            write(to: &text)
            return text[...]
        }

        private func write(to text: inout [UInt8]) {
            if let scalar { return text += scalar }
            if let elements {
                text.append(UInt8(ascii: "["))
                for (index, element) in elements.enumerated() {
                    if index > 0 { text.append(UInt8(ascii: ",")) }
                    element.write(to: &text)
                }
                return text.append(UInt8(ascii: "]"))
            }
            text.append(UInt8(ascii: "{"))
            let sorted = members.sorted { $0.key.utf8.lexicographicallyPrecedes($1.key.utf8) }
            for (index, (name, member)) in sorted.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                text += JSONValue.string(name).jsonBytes
                text.append(UInt8(ascii: ":"))
                member.write(to: &text)
            }
            text.append(UInt8(ascii: "}"))
        }

        func container<Key: CodingKey>(keyedBy _: Key.Type) -> KeyedEncodingContainer<Key> {
            KeyedEncodingContainer(Members(node: self))
        }

        func unkeyedContainer() -> any UnkeyedEncodingContainer {
            if elements == nil { elements = [] }
            return self
        }

        func singleValueContainer() -> any SingleValueEncodingContainer { self }

        func encode(_ value: some Encodable) throws { add(try Node(value)) }
        func encodeNil() { add(.null) }

        func nestedContainer<Key: CodingKey>(keyedBy key: Key.Type) -> KeyedEncodingContainer<Key> {
            superEncoder().container(keyedBy: key)
        }

        func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { superEncoder().unkeyedContainer() }

        func superEncoder() -> any Encoder {
            let node = Node()
            elements?.append(node)
            return node
        }

        /// Appends a value if this node is an array. Otherwise, replaces this node's content with the value.
        private func add(_ node: Node) {
            guard elements == nil else { return elements?.append(node) ?? () }
            scalar = node.scalar
            elements = node.elements
            members = node.members
        }

        static var null: Node {
            let node = Node()
            node.scalar = Bytes("null".utf8)
            return node
        }

        func member(_ name: String) -> Node {
            let node = members[name] ?? Node()
            members[name] = node
            return node
        }
    }

    private struct Members<Key: CodingKey>: KeyedEncodingContainerProtocol {
        let node: Node
        var codingPath: [any CodingKey] { [] }

        func encode(_ value: some Encodable, forKey key: Key) throws { node.members[key.stringValue] = try Node(value) }
        func encodeNil(forKey key: Key) { node.members[key.stringValue] = .null }
        func superEncoder() -> any Encoder { node.member("super") }
        func superEncoder(forKey key: Key) -> any Encoder { node.member(key.stringValue) }

        func nestedContainer<Nested: CodingKey>(
            keyedBy type: Nested.Type, forKey key: Key
        ) -> KeyedEncodingContainer<Nested> {
            node.member(key.stringValue).container(keyedBy: type)
        }

        func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
            node.member(key.stringValue).unkeyedContainer()
        }
    }
}

/// A collection whose order differs from process to process.
private protocol UnorderedCollection {
    /// The number of array elements that one entry is encoded as.
    static var entryLength: Int { get }
}

extension Set: UnorderedCollection { fileprivate static var entryLength: Int { 1 } }
extension Dictionary: UnorderedCollection { fileprivate static var entryLength: Int { 2 } }

extension Date {
    /// The Unix time of Foundation's reference date, 2001-01-01, in seconds.
    private static let referenceTime: Int64 = 978_307_200

    /// The date with as many decimals as ``init(rfc3339:)`` needs to restore it, or `nil` outside the years 0000 to
    /// 9999.
    var rfc3339: String? {
        let seconds = timeIntervalSinceReferenceDate.rounded(.down)
        guard abs(seconds) < 1e12 else { return nil }
        let whole = Timestamp(millisecondsSinceEpoch: (Int64(seconds) + Date.referenceTime) * 1_000)
        guard Timestamp.rfc3339Range.contains(whole) else { return nil }
        let rounded = Timestamp(self).rfc3339
        if Date(rfc3339: rounded) == self { return rounded }
        let nanoseconds = min(Int(((timeIntervalSinceReferenceDate - seconds) * 1e9).rounded()), 999_999_999)
        func text(_ nanoseconds: Int, digits: Int) -> String {
            whole.rfc3339.dropLast(4) + String(1_000_000_000 + nanoseconds).dropFirst().prefix(digits) + "Z"
        }
        let microseconds = text(nanoseconds + 500, digits: 6)
        return Date(rfc3339: microseconds) == self ? microseconds : text(nanoseconds, digits: 9)
    }

    /// Parses an RFC 3339 text with up to nine decimals.
    init?(rfc3339 text: String) {
        guard let instant = Timestamp(rfc3339: text) else { return nil }
        let fraction = Double("0" + text.drop { $0 != "." }.prefix { $0 == "." || $0.isNumber }) ?? 0
        let seconds = (Double(instant.millisecondsSinceEpoch) / 1_000).rounded(.down) - Double(Date.referenceTime)
        self.init(timeIntervalSinceReferenceDate: seconds + fraction)
    }
}
