/// A JSON value.
///
/// Numbers keep their original text, and objects keep the order of their members. Member order does not affect
/// equality.
///
/// ```swift
/// let order: JSONValue = ["article": "tea", "count": 2]
/// let count = order["count"]?.integerValue
/// ```
public enum JSONValue: Sendable {
    /// A name and value in an object.
    public typealias Member = (name: String, value: JSONValue)

    /// The value `null`.
    case null
    /// A Boolean value.
    case bool(Bool)
    /// A number, stored as its JSON text.
    case number(String)
    /// A string.
    case string(String)
    /// An array.
    case array([JSONValue])
    /// An object with ordered members.
    case object([Member])

    /// Returns a JSON number for an integer.
    public static func integer(_ value: Int) -> JSONValue { .number(String(value)) }

    /// Returns a JSON number, or `null` for infinity and NaN, which JSON cannot represent.
    public static func number(_ value: Double) -> JSONValue {
        // Omit ".0", because some servers reject `max_tokens: 300.0`.
        if let whole = Int(exactly: value) { return .integer(whole) }
        return value.isFinite ? .number("\(value)") : .null
    }

    /// Returns an object whose members are sorted by name.
    public static func object(_ members: [String: JSONValue]) -> JSONValue {
        .object(members.sorted { $0.key < $1.key }.map { ($0.key, $0.value) })
    }

    package static func string(_ text: String?) -> JSONValue { text.map(JSONValue.string) ?? .null }

    /// An instant as RFC 3339 in UTC with milliseconds, clamped to the years 0000 to 9999.
    package static func time(_ timestamp: Timestamp?) -> JSONValue {
        let range = Timestamp.rfc3339Range
        return timestamp.map { .string(min(max($0, range.lowerBound), range.upperBound).rfc3339) } ?? .null
    }

    /// The value of the named member, or `nil` if the member is missing or this value is not an object.
    public subscript(name: String) -> JSONValue? {
        guard case .object(let members) = self else { return nil }
        return members.first { $0.name == name }?.value
    }

    /// Replaces, appends or removes a member of an object. A replaced member keeps its position.
    package mutating func set(_ name: String, _ value: JSONValue?) {
        guard case .object(var members) = self else { return }
        let index = members.firstIndex { $0.name == name } ?? members.endIndex
        members.replaceSubrange(index..<min(index + 1, members.endIndex), with: value.map { [(name, $0)] } ?? [])
        self = .object(members)
    }

    /// The string, or `nil` if this value is not a string.
    public var stringValue: String? { if case .string(let text) = self { text } else { nil } }

    /// The integer, or `nil` if this value is not a whole number that fits in `Int`. `3.0` counts as a whole number.
    public var integerValue: Int? {
        guard case .number(let text) = self else { return nil }
        return Int(text) ?? doubleValue.flatMap { Int(exactly: $0) }
    }

    /// The number, or `nil` if this value is not a number that fits in a finite `Double`.
    public var doubleValue: Double? {
        guard case .number(let text) = self, let value = Double(text), value.isFinite else { return nil }
        return value
    }

    /// The Boolean, or `nil` if this value is not a Boolean.
    public var boolValue: Bool? { if case .bool(let value) = self { value } else { nil } }

    /// The elements, or `nil` if this value is not an array.
    public var arrayValue: [JSONValue]? { if case .array(let elements) = self { elements } else { nil } }

    /// The members by name, or `nil` if this value is not an object.
    public var objectValue: [String: JSONValue]? {
        guard case .object(let members) = self else { return nil }
        return Dictionary(members.lazy.map { ($0.name, $0.value) }) { _, last in last }
    }

    /// The kind of value as a phrase for error messages, such as "an array".
    package var kind: String {
        switch self {
        case .null: "null"
        case .bool: "a boolean"
        case .number: "a number"
        case .string: "a string"
        case .array: "an array"
        case .object: "an object"
        }
    }
}

extension JSONValue: Hashable {
    public static func == (left: JSONValue, right: JSONValue) -> Bool {
        switch (left, right) {
        case (.null, .null): true
        case (.bool(let left), .bool(let right)): left == right
        case (.number(let left), .number(let right)), (.string(let left), .string(let right)): left == right
        case (.array(let left), .array(let right)): left == right
        case (.object, .object): left.objectValue == right.objectValue
        default: false
        }
    }

    public func hash(into hasher: inout Hasher) {
        switch self {
        case .null: hasher.combine(0)
        case .bool(let value): hasher.combine(value)
        case .number(let text), .string(let text): hasher.combine(text)
        case .array(let elements): hasher.combine(elements)
        case .object: hasher.combine(objectValue)
        }
    }
}

extension JSONValue: ExpressibleByStringLiteral, ExpressibleByIntegerLiteral, ExpressibleByFloatLiteral,
    ExpressibleByBooleanLiteral, ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral, ExpressibleByNilLiteral
{
    public init(stringLiteral value: String) { self = .string(value) }
    public init(integerLiteral value: Int) { self = .integer(value) }
    public init(floatLiteral value: Double) { self = .number(value) }
    public init(booleanLiteral value: Bool) { self = .bool(value) }
    public init(arrayLiteral elements: JSONValue...) { self = .array(elements) }
    public init(nilLiteral: ()) { self = .null }
    public init(dictionaryLiteral elements: (String, JSONValue)...) { self = .object(elements.map { ($0.0, $0.1) }) }
}

extension JSONValue: Codable {
    public init(from decoder: any Decoder) throws {
        if let value = try (decoder.userInfo[SourceDocument.key] as? SourceDocument)?.value(at: decoder.codingPath) {
            self = value
            return
        }
        let container = try decoder.singleValueContainer()
        if let text = try? container.decode(String.self) {
            self = .string(text)
        } else if container.decodeNil() {
            self = .null
        } else if let value = try? container.decode(Int.self) {
            self = .integer(value)
        } else if let value = try? container.decode(Double.self) {
            self = .number(value)
        } else if let value = try? container.decode(Bool.self) {
            self = .bool(value)
        } else if let members = try? container.decode([String: JSONValue].self) {
            self = .object(members)
        } else {
            self = .array(try container.decode([JSONValue].self))
        }
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .null: try container.encodeNil()
        case .bool(let value): try container.encode(value)
        case .number:
            if let value = integerValue { try container.encode(value) } else { try container.encode(doubleValue) }
        case .string(let text): try container.encode(text)
        case .array(let elements): try container.encode(elements)
        case .object: try container.encode(objectValue)
        }
    }
}
