public import OrchestraCore

/// A type that a kernel function can accept as an argument or return as a result.
///
/// Template arguments are strings, so numbers and Booleans can also be read from their string forms. A `Codable` type
/// needs only an empty conformance:
///
/// ```swift
/// extension Order: FunctionValue {}
/// ```
public protocol FunctionValue: Sendable {
    /// The JSON schema that describes the type to a model.
    static var jsonSchema: JSONValue { get }
    /// Creates a value from a JSON argument.
    ///
    /// - Throws: Any error. The kernel includes its description in a `badArgument` error.
    init(functionValue: JSONValue) throws
    /// Returns the value as JSON.
    func functionValue() throws -> JSONValue
}

/// An error that indicates that an argument does not match its parameter's type.
struct ValueMismatch: Error, CustomStringConvertible {
    var description: String

    init(_ value: JSONValue, expected: String) {
        description = "expected \(expected), got \(value.kind)"
        let text = value.jsonText
        if text.utf8.count <= 80 { description += ": \(text)" }
    }
}

extension String: FunctionValue {
    /// The JSON schema of a string.
    public static var jsonSchema: JSONValue { ["type": "string"] }
    /// Converts any JSON value except `null` to text.
    public init(functionValue: JSONValue) throws {
        guard functionValue != .null else { throw ValueMismatch(functionValue, expected: "a string") }
        self = functionValue.text
    }
    /// Returns the value as a JSON string.
    public func functionValue() -> JSONValue { .string(self) }
}

extension Int: FunctionValue {
    /// The JSON schema of an integer.
    public static var jsonSchema: JSONValue { ["type": "integer"] }
    /// Reads a JSON integer, or a string that contains one.
    public init(functionValue: JSONValue) throws {
        let value = functionValue.integerValue ?? functionValue.stringValue.flatMap { Int($0.trimmingWhiteSpace()) }
        guard let value else {
            throw ValueMismatch(functionValue, expected: "a whole number")
        }
        self = value
    }
    /// Returns the value as a JSON number.
    public func functionValue() -> JSONValue { .integer(self) }
}

extension Double: FunctionValue {
    /// The JSON schema of a number.
    public static var jsonSchema: JSONValue { ["type": "number"] }
    /// Reads a JSON number, or a string that contains one.
    public init(functionValue: JSONValue) throws {
        let value = functionValue.doubleValue ?? functionValue.stringValue.flatMap { Double($0.trimmingWhiteSpace()) }
        guard let value else { throw ValueMismatch(functionValue, expected: "a number") }
        self = value
    }
    /// Returns the value as a JSON number.
    public func functionValue() -> JSONValue { .number(self) }
}

extension Bool: FunctionValue {
    /// The JSON schema of a Boolean.
    public static var jsonSchema: JSONValue { ["type": "boolean"] }
    /// Reads a JSON Boolean, or the case-insensitive string `true` or `false`.
    public init(functionValue: JSONValue) throws {
        let value =
            functionValue.boolValue
            ?? functionValue.stringValue.flatMap { Bool($0.trimmingWhiteSpace().lowercased()) }
        guard let value else { throw ValueMismatch(functionValue, expected: "true or false") }
        self = value
    }
    /// Returns the value as a JSON Boolean.
    public func functionValue() -> JSONValue { .bool(self) }
}

extension JSONValue: FunctionValue {
    /// The empty JSON schema, which allows any value.
    public static var jsonSchema: JSONValue { [:] }
    /// Uses the argument unchanged.
    public init(functionValue: JSONValue) { self = functionValue }
    /// Returns the value unchanged.
    public func functionValue() -> JSONValue { self }
}

extension Optional: FunctionValue where Wrapped: FunctionValue {
    /// The JSON schema of the wrapped type.
    public static var jsonSchema: JSONValue { Wrapped.jsonSchema }
    /// Reads `null` as `nil`, and any other value as the wrapped type.
    public init(functionValue: JSONValue) throws {
        self = functionValue == .null ? nil : try Wrapped(functionValue: functionValue)
    }
    /// Returns the wrapped value as JSON, or `null` if there is none.
    public func functionValue() throws -> JSONValue { try self?.functionValue() ?? .null }
}

extension Array: FunctionValue where Element: FunctionValue {
    /// The JSON schema of an array of the element type.
    public static var jsonSchema: JSONValue { ["type": "array", "items": Element.jsonSchema] }
    /// Reads a JSON array and converts each element.
    public init(functionValue: JSONValue) throws {
        guard let elements = functionValue.arrayValue else {
            throw ValueMismatch(functionValue, expected: "an array")
        }
        self = try elements.map { try Element(functionValue: $0) }
    }
    /// Returns the elements as a JSON array.
    public func functionValue() throws -> JSONValue { .array(try map { try $0.functionValue() }) }
}
