package import OrchestraAvro
import OrchestraCAvro
package import OrchestraCore

/// A decoder that uses avro-c to convert data of any schema into an ``AvroValue``.
///
/// avro-c trusts its input, so ``AvroReader/check(_:definitions:budget:)`` validates the data first. avro-c also
/// rejects some valid schemas, so it receives the canonical form with placeholders for the empty types that it cannot
/// handle.
package final class GenericDecoder: @unchecked Sendable {
    // The two C handles are safe to share between threads. avro-c never modifies a schema or a generic class after
    // creating it, its reference counts are atomic, and each call to `decode` uses its own value and reader.
    private let schema: AvroSchema
    private let handle: avro_schema_t
    private let valueClass: UnsafeMutablePointer<avro_value_iface_t>

    /// Creates a decoder for data written with the given schema.
    ///
    /// - Throws: ``AvroError`` with the code `invalidSchema` if avro-c rejects the schema.
    package init(_ schema: AvroSchema) throws(AvroError) {
        self.schema = schema
        let text = CanonicalForm.text(of: schema.root, schema.definitions, fillingEmptyTypes: true)
        var handle: avro_schema_t?
        guard avro_schema_from_json_length(text, text.utf8.count, &handle) == 0, let handle else {
            throw AvroError(.invalidSchema, "avro-c rejected the schema \(schema.canonicalForm.prefix(200)).")
        }
        guard let valueClass = avro_generic_class_from_schema(handle) else {
            avro_schema_decref(handle)
            throw AvroError(
                .invalidSchema, "avro-c cannot create values for the schema \(schema.canonicalForm.prefix(200)).")
        }
        self.handle = handle
        self.valueClass = valueClass
    }

    deinit {
        cavro_iface_decref(valueClass)
        avro_schema_decref(handle)
    }

    /// Decodes one value.
    ///
    /// - Parameter bytes: The encoding of exactly one value.
    /// - Throws: ``AvroError`` if the bytes do not match the schema.
    package func decode(_ bytes: Bytes) throws(AvroError) -> AvroValue {
        var checker = AvroReader(bytes)
        var budget = DecodingBudget(byteCount: bytes.count)
        try checker.check(schema.root, definitions: schema.definitions, budget: &budget)
        try checker.finish()
        var value = avro_value_t()
        guard avro_generic_value_new(valueClass, &value) == 0 else { throw failure("create a value") }
        defer { avro_value_decref(&value) }
        let status = bytes.withUnsafeBytes { buffer -> Int32 in
            let data = buffer.baseAddress?.assumingMemoryBound(to: CChar.self)
            guard let reader = avro_reader_memory(data, Int64(bytes.count)) else { return ENOMEM }
            defer { avro_reader_free(reader) }
            return avro_value_read(reader, &value)
        }
        guard status == 0 else { throw failure("read the data (error \(status))") }
        return try convert(value, schema.root)
    }

    private func convert(_ value: avro_value_t, _ type: AvroType) throws(AvroError) -> AvroValue {
        var value = value
        switch type {
        case .primitive(let primitive, _): return try convert(&value, primitive)
        case .array(let element):
            var elements: [AvroValue] = []
            try forEachChild(of: &value) { (child, _) throws(AvroError) in
                elements.append(try convert(child, element))
            }
            return .array(elements)
        case .map(let element):
            var entries: [String: AvroValue] = [:]
            try forEachChild(of: &value) { (child, name) throws(AvroError) in
                guard let name else { throw failure("read a map key") }
                entries[String(cString: name)] = try convert(child, element)
            }
            return .map(entries)
        case .union(let branches):
            var branch: Int32 = -1
            var inner = avro_value_t()
            guard cavro_get_discriminant(&value, &branch) == 0, branches.indices.contains(Int(branch)),
                cavro_get_current_branch(&value, &inner) == 0
            else { throw failure("read a union") }
            return .union(branch: Int(branch), try convert(inner, branches[Int(branch)]))
        case .named(let index): return try convert(&value, schema.definitions[index])
        }
    }

    private func convert(_ value: inout avro_value_t, _ definition: AvroDefinition) throws(AvroError) -> AvroValue {
        switch definition.shape {
        case .enumeration(let symbols, _):
            var index: Int32 = -1
            guard cavro_get_enum(&value, &index) == 0, symbols.indices.contains(Int(index)) else {
                throw failure("read an enum")
            }
            return .enumeration(symbols[Int(index)])
        // In the schema that avro-c receives, an empty record replaces a zero-size fixed type.
        case .fixed(size: 0, _): return .fixed([])
        case .fixed: return .fixed(try buffer(&value, cavro_get_fixed))
        case .record(let fields):
            var converted: [AvroValue.Field] = []
            converted.reserveCapacity(fields.count)
            for (index, field) in fields.enumerated() {
                var child = avro_value_t()
                guard cavro_get_by_index(&value, index, &child, nil) == 0 else { throw failure("read a field") }
                converted.append(AvroValue.Field(name: field.name, value: try convert(child, field.type)))
            }
            return .record(converted)
        }
    }

    private func convert(_ value: inout avro_value_t, _ primitive: AvroPrimitive) throws(AvroError) -> AvroValue {
        switch primitive {
        case .null: return .null
        case .boolean:
            var out: Int32 = 0
            guard cavro_get_boolean(&value, &out) == 0 else { throw failure("read a boolean") }
            return .boolean(out != 0)
        case .int:
            var out: Int32 = 0
            guard cavro_get_int(&value, &out) == 0 else { throw failure("read an int") }
            return .int(out)
        case .long:
            var out: Int64 = 0
            guard cavro_get_long(&value, &out) == 0 else { throw failure("read a long") }
            return .long(out)
        case .float:
            var out: Float = 0
            guard cavro_get_float(&value, &out) == 0 else { throw failure("read a float") }
            return .float(out)
        case .double:
            var out: Double = 0
            guard cavro_get_double(&value, &out) == 0 else { throw failure("read a double") }
            return .double(out)
        case .bytes: return .bytes(try buffer(&value, cavro_get_bytes))
        case .string:
            var start: UnsafePointer<CChar>?
            var size = 0
            guard cavro_get_string(&value, &start, &size) == 0, let start, size > 0 else {
                throw failure("read a string")
            }
            return .string(String(decoding: UnsafeRawBufferPointer(start: start, count: size - 1), as: UTF8.self))
        }
    }

    private func buffer(
        _ value: inout avro_value_t,
        _ get: (UnsafePointer<avro_value_t>?, UnsafeMutablePointer<UnsafeRawPointer?>?, UnsafeMutablePointer<Int>?) ->
            Int32
    ) throws(AvroError) -> Bytes {
        var start: UnsafeRawPointer?
        var size = 0
        guard get(&value, &start, &size) == 0 else { throw failure("read bytes") }
        return Bytes(UnsafeRawBufferPointer(start: start, count: size))
    }

    private func forEachChild(
        of value: inout avro_value_t, _ body: (avro_value_t, UnsafePointer<CChar>?) throws(AvroError) -> Void
    ) throws(AvroError) {
        var size = 0
        guard cavro_get_size(&value, &size) == 0 else { throw failure("read a size") }
        for index in 0..<size {
            var child = avro_value_t()
            var name: UnsafePointer<CChar>?
            guard cavro_get_by_index(&value, index, &child, &name) == 0 else { throw failure("read an element") }
            try body(child, name)
        }
    }

    /// Returns the error for a failed avro-c call. This is not expected for validated data and an accepted schema.
    private func failure(_ action: String) -> AvroError {
        AvroError(.malformed, "avro-c could not \(action).")
    }
}
