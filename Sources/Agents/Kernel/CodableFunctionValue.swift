public import OrchestraCore

extension FunctionValue where Self: Codable {
    /// A schema for an object with unspecified members. Declare your own schema to describe the members to a model.
    public static var jsonSchema: JSONValue { ["type": "object"] }

    /// Decodes the value from JSON by using its `Decodable` conformance.
    public init(functionValue: JSONValue) throws {
        self = try MessageCoding.decode(Self.self, from: functionValue.jsonBytes[...])
    }

    /// Encodes the value as JSON by using its `Encodable` conformance.
    public func functionValue() throws -> JSONValue {
        try JSONValue(parsing: CanonicalJSON.encode(self))
    }
}
