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
            self = try EncodingNode<APIFormat>(encoding: value).value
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

private enum APIFormat: EncodingFormat {
    static let null = JSONValue.null

    static func scalar<Value: Encodable>(for value: Value) throws -> JSONValue? {
        if Value.self == String.self { return .string(same(value, String.self)) }
        if Value.self == Int.self { return .integer(same(value, Int.self)) }
        if Value.self == Bool.self { return .bool(same(value, Bool.self)) }
        if Value.self == Double.self { return .number(same(value, Double.self)) }
        if Value.self == Timestamp.self { return .time(same(value, Timestamp.self)) }
        if Value.self == JSONValue.self { return same(value, JSONValue.self) }
        guard JSONValue.foundationScalars.contains(ObjectIdentifier(Value.self)) else { return .none }
        if let integer = value as? any BinaryInteger { return .number(integer.description) }
        return try JSONValue(parsing: MessageCoding.encode(value))
    }

    static func sort(_ node: EncodingNode<APIFormat>, entryLength: Int) { node.members?.sort { $0.name < $1.name } }
}

extension EncodingNode where Format == APIFormat {
    fileprivate var value: JSONValue {
        if let members { return .object(members.map { ($0.name, $0.node.value) }) }
        if let elements { return .array(elements.map(\.value)) }
        return scalar ?? .null
    }
}
