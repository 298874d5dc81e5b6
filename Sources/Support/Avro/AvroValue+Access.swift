public import OrchestraCore

/// Typed accessors that generated `init(resolving:)` initializers use. Each accessor throws ``AvroError`` with the code
/// `malformed` if the value has a different type.
extension AvroValue {
    /// Checks that the value is `null`.
    public func nullValue() throws(AvroError) {
        guard case .null = self else { throw mismatch("null") }
    }

    /// Returns the value of a `boolean`.
    public func booleanValue() throws(AvroError) -> Bool {
        guard case .boolean(let value) = self else { throw mismatch("boolean") }
        return value
    }

    /// Returns the value of an `int`.
    public func intValue() throws(AvroError) -> Int32 {
        guard case .int(let value) = self else { throw mismatch("int") }
        return value
    }

    /// Returns the value of a `long`.
    public func longValue() throws(AvroError) -> Int64 {
        guard case .long(let value) = self else { throw mismatch("long") }
        return value
    }

    /// Returns the value of a `float`.
    public func floatValue() throws(AvroError) -> Float {
        guard case .float(let value) = self else { throw mismatch("float") }
        return value
    }

    /// Returns the value of a `double`.
    public func doubleValue() throws(AvroError) -> Double {
        guard case .double(let value) = self else { throw mismatch("double") }
        return value
    }

    /// Returns the contents of a `bytes` value.
    public func bytesValue() throws(AvroError) -> Bytes {
        guard case .bytes(let value) = self else { throw mismatch("bytes") }
        return value
    }

    /// Returns the value of a `string`.
    public func stringValue() throws(AvroError) -> String {
        guard case .string(let value) = self else { throw mismatch("string") }
        return value
    }

    /// Returns the contents of a `fixed` value.
    ///
    /// - Parameter size: The size that the schema declares, in bytes.
    public func fixedValue(size: Int) throws(AvroError) -> Bytes {
        guard case .fixed(let value) = self, value.count == size else { throw mismatch("fixed of \(size) bytes") }
        return value
    }

    /// Returns a `long` with the logical type `timestamp-millis` as a timestamp.
    public func timestampValue() throws(AvroError) -> Timestamp {
        Timestamp(millisecondsSinceEpoch: try longValue())
    }

    /// Returns the Swift enum case that corresponds to an `enum` symbol.
    ///
    /// - Parameter type: The Swift enum whose raw values are the symbols.
    public func enumerationValue<Symbol: RawRepresentable<String>>(of type: Symbol.Type) throws(AvroError) -> Symbol {
        guard case .enumeration(let name) = self, let symbol = type.init(rawValue: name) else {
            throw mismatch("enum \(type)")
        }
        return symbol
    }

    /// Returns the elements of an `array`.
    ///
    /// - Parameter element: A closure that converts one element.
    public func arrayValue<Element>(
        _ element: (AvroValue) throws(AvroError) -> Element
    ) throws(AvroError) -> [Element] {
        guard case .array(let values) = self else { throw mismatch("array") }
        var elements: [Element] = []
        elements.reserveCapacity(values.count)
        for value in values { elements.append(try element(value)) }
        return elements
    }

    /// Returns the entries of a `map`.
    ///
    /// - Parameter element: A closure that converts the value of one entry.
    public func mapValue<Element>(
        _ element: (AvroValue) throws(AvroError) -> Element
    ) throws(AvroError) -> [String: Element] {
        guard case .map(let values) = self else { throw mismatch("map") }
        var elements: [String: Element] = [:]
        elements.reserveCapacity(values.count)
        for (key, value) in values { elements[key] = try element(value) }
        return elements
    }

    /// Returns the value of a union of `null` and one other type as an optional.
    ///
    /// - Parameter some: A closure that converts the value if it is not `null`.
    public func optionalValue<Wrapped>(
        _ some: (AvroValue) throws(AvroError) -> Wrapped
    ) throws(AvroError) -> Wrapped? {
        guard case .union(_, let value) = self else { throw mismatch("union") }
        if case .null = value { return nil }
        return try some(value)
    }

    /// Returns the value of one field of a `record`.
    ///
    /// - Parameters:
    ///   - name: The name of the field in the record's own schema.
    ///   - value: A closure that converts the field's value. Its errors are rethrown with the field name as a prefix.
    public func field<Value>(
        _ name: String, _ value: (AvroValue) throws(AvroError) -> Value
    ) throws(AvroError) -> Value {
        guard case .record(let fields) = self else { throw mismatch("record") }
        guard let field = fields.first(where: { $0.name == name }) else {
            throw AvroError(.malformed, "The record has no field \"\(name)\".")
        }
        do throws(AvroError) {
            return try value(field.value)
        } catch {
            throw error.at("field \"\(name)\"")
        }
    }

    private func mismatch(_ expected: String) -> AvroError {
        AvroError(.malformed, "Expected \(expected), but found \(kind).")
    }
}
