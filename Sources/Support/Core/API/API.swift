/// The namespace of the HTTP API's requests, responses and events.
///
/// Each type is declared in the module that creates its values. Most are in the gateway's `APITypes` folder. Silos
/// create the descriptions of workflows, and sessions create those of subscriptions. Property names are the names of
/// the JSON fields, and the OpenAPI document is derived from these types.
package enum API {}

/// A value that the HTTP API sends or receives as JSON.
package protocol APIValue: Codable, Sendable {}

extension APIValue {
    /// The value as JSON.
    package var json: JSONValue {
        do {
            return try JSONValue(encoding: self)
        } catch {
            // Only a custom `encode(to:)` can fail, and those of API values must just forward to their members.
            assertionFailure("\(error)")
            return .null
        }
    }

    /// Decodes a value from UTF-8 JSON.
    ///
    /// - Throws: ``JSONParseError`` or ``FieldError``.
    package init(json text: [UInt8]) throws { self = try JSONValue(parsing: text).decoded(as: Self.self) }
}

extension Array: APIValue where Element: APIValue {}

/// The body of a request. Its rules are checked when it is decoded, and they appear in its schema.
package protocol APIRequest: APIValue {
    /// The rules for the values of the fields. The default is none.
    static var constraints: [FieldConstraint] { get }

    /// The rules that involve several fields. The default is none.
    static var relations: [FieldRelation] { get }

    /// Whether fields that the type does not have are ignored. By default they are an error.
    static var ignoresUnknownFields: Bool { get }

    /// Whether half of a surrogate pair becomes U+FFFD. By default it is an error. JavaScript clients produce one when
    /// they cut a text, and a chat would stay broken, because it is sent again with every message.
    static var replacesUnpairedSurrogates: Bool { get }

    /// Decodes a body. By default, a missing body counts as an empty object.
    init(body: JSONValue?) throws(FieldError)
}

extension APIRequest {
    package static var constraints: [FieldConstraint] { [] }
    package static var relations: [FieldRelation] { [] }
    package static var ignoresUnknownFields: Bool { false }
    package static var replacesUnpairedSurrogates: Bool { false }

    package init(body: JSONValue?) throws(FieldError) { self = try (body ?? [:]).decoded(as: Self.self) }
}

/// The data of an event in a stream.
package protocol APIEvent: APIValue {
    /// The name under which the event is sent.
    static var eventName: String { get }
}

extension API {
    /// An amount of money in currency units. It is a JSON number that is written exactly and without an exponent.
    package struct Amount: APIValue {
        private let number: JSONValue

        /// - Parameter decimal: The amount's digits, such as `0.000012`.
        package init(decimal: String) { number = .number(decimal) }

        package init(from decoder: any Decoder) throws { number = .number(try Double(from: decoder)) }

        package func encode(to encoder: any Encoder) throws {
            var container = encoder.singleValueContainer()
            try container.encode(number)
        }
    }

    /// An event whose data has been encoded.
    package struct EncodedEvent: Sendable {
        package let name: String
        package let data: JSONValue

        package init<Event: APIEvent>(_ event: Event) {
            name = Event.eventName
            data = event.json
        }
    }
}

/// A type whose JSON has one of several forms.
package protocol JSONUnion: Decodable {
    /// A type for each form.
    static var alternatives: [any Decodable.Type] { get }
}

/// A value that is either a string or has another form.
package enum StringOr<Other: Codable & Sendable>: APIValue, JSONUnion {
    case string(String)
    // Without the indirection, each string in an array would take the memory of the other form.
    indirect case other(Other)

    package static var alternatives: [any Decodable.Type] { [String.self, Other.self] }

    package init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        // A value that is not a string must have the other form.
        if let text = try? container.decode(String.self) {
            self = .string(text)
            return
        }
        do {
            self = .other(try container.decode(Other.self))
        } catch let error as FieldError {
            throw error.allowingAString(for: decoder)
        }
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .string(let text): try container.encode(text)
        case .other(let value): try container.encode(value)
        }
    }
}

extension StringOr: Equatable where Other: Equatable {}

/// An optional field that is encoded as `null` if it has no value. Other optional fields are left out.
@propertyWrapper
package struct Nullable<Value: Codable & Sendable>: Codable, Sendable {
    package var wrappedValue: Value? {
        didSet { isOmitted = false }
    }
    fileprivate var isOmitted = false

    package init(wrappedValue: Value?) { self.wrappedValue = wrappedValue }

    /// A field that is left out until it is assigned, for a shortened form of a response.
    package static var omitted: Nullable {
        var field = Nullable(wrappedValue: nil)
        field.isOmitted = true
        return field
    }

    package init(from decoder: any Decoder) throws { wrappedValue = try Value?(from: decoder) }
    package func encode(to encoder: any Encoder) throws { try wrappedValue.encode(to: encoder) }
}

extension KeyedDecodingContainer {
    /// Decodes a nullable field, which may also be missing.
    package func decode<Value>(_: Nullable<Value>.Type, forKey key: Key) throws -> Nullable<Value> {
        Nullable(wrappedValue: try decodeIfPresent(Value.self, forKey: key))
    }
}

extension KeyedEncodingContainer {
    /// Encodes a nullable field, unless it is omitted.
    package mutating func encode<Value>(_ field: Nullable<Value>, forKey key: Key) throws {
        guard !field.isOmitted else { return }
        try encode(field.wrappedValue, forKey: key)
    }
}

/// A field that is left out unless it is `true`.
@propertyWrapper
package struct OmittedIfFalse: Codable, Sendable, Hashable {
    package var wrappedValue: Bool

    package init(wrappedValue: Bool) { self.wrappedValue = wrappedValue }
    package init(from decoder: any Decoder) throws { wrappedValue = try Bool(from: decoder) }
    package func encode(to encoder: any Encoder) throws { try wrappedValue.encode(to: encoder) }
}

extension KeyedDecodingContainer {
    package func decode(_: OmittedIfFalse.Type, forKey key: Key) throws -> OmittedIfFalse {
        OmittedIfFalse(wrappedValue: try decodeIfPresent(Bool.self, forKey: key) ?? false)
    }
}

extension KeyedEncodingContainer {
    package mutating func encode(_ field: OmittedIfFalse, forKey key: Key) throws {
        if field.wrappedValue { try encode(true, forKey: key) }
    }
}
