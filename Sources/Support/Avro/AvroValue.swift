public import OrchestraCore

/// A generic Avro value, for data whose schema is known only at runtime.
public indirect enum AvroValue: Sendable, Hashable {
    /// The `null` value.
    case null
    /// A Boolean value.
    case boolean(Bool)
    /// A 32-bit signed integer.
    case int(Int32)
    /// A 64-bit signed integer.
    case long(Int64)
    /// A single-precision floating-point number.
    case float(Float)
    /// A double-precision floating-point number.
    case double(Double)
    /// A variable-length sequence of bytes.
    case bytes(Bytes)
    /// A Unicode string.
    case string(String)
    /// A sequence of bytes whose length is set by the schema.
    case fixed(Bytes)
    /// An enum symbol, identified by its name.
    case enumeration(String)
    /// An array of values.
    case array([AvroValue])
    /// A map with string keys.
    case map([String: AvroValue])
    /// A record, with its fields in schema order.
    case record([Field])
    /// A union, with the index of the selected branch and that branch's value.
    case union(branch: Int, AvroValue)

    /// One field of a record value.
    public struct Field: Sendable, Hashable {
        /// The name of the field.
        public var name: String
        /// The value of the field.
        public var value: AvroValue

        /// Creates a field with a name and a value.
        public init(name: String, value: AvroValue) {
            self.name = name
            self.value = value
        }
    }

    /// The name of the value's Avro type, for use in error messages.
    package var kind: String {
        switch self {
        case .null: "null"
        case .boolean: "boolean"
        case .int: "int"
        case .long: "long"
        case .float: "float"
        case .double: "double"
        case .bytes: "bytes"
        case .string: "string"
        case .fixed: "fixed"
        case .enumeration: "enum"
        case .array: "array"
        case .map: "map"
        case .record: "record"
        case .union: "union"
        }
    }
}
