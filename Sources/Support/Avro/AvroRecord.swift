/// A type that has an Avro binary encoding. The code generator emits conforming types from schemas.
public protocol AvroSerializable: Sendable, Hashable {
    /// Reads a value that was written with the same schema.
    ///
    /// - Throws: ``AvroError`` if the bytes do not match the schema.
    init(from reader: inout AvroReader) throws(AvroError)

    /// Writes the value in Avro's binary encoding.
    func write(to writer: inout AvroWriter)

    /// Creates an instance from a value that was written with a different schema.
    ///
    /// - Parameter value: The decoded value, already resolved to this type's schema. Resolution matches fields by name
    ///   and applies defaults, aliases and type promotions.
    /// - Throws: ``AvroError`` if a field is missing or has the wrong type.
    init(resolving value: AvroValue) throws(AvroError)
}

/// A Swift struct generated from an Avro record schema. See ``AvroSerializable``.
public protocol AvroRecord: AvroSerializable {
    /// The full name of the record, in the form `namespace.name`.
    static var avroName: String { get }
    /// The JSON text of the schema that the struct was generated from. This text is sent to the schema registry.
    static var avroSchema: String { get }
}
