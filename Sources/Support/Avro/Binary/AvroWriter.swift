public import OrchestraCore

/// A writer that appends values to a buffer in Avro's binary encoding.
public struct AvroWriter: Sendable {
    /// The bytes written so far.
    @inlinable public var bytes: Bytes { buffer[...] }
    // This is `@usableFromInline` so that the compiler can specialize generated code in other modules.
    @usableFromInline var buffer: [UInt8]
    private var failure: AvroError?

    /// Creates an empty writer.
    ///
    /// - Parameter capacity: The number of bytes to reserve. The default is 0.
    public init(capacity: Int = 0) {
        buffer = []
        buffer.reserveCapacity(capacity)
    }

    /// Returns all of the bytes that were written.
    ///
    /// - Throws: ``AvroError`` with the code `malformed` if a `fixed` value did not have the size that its schema
    ///   declares.
    public func finish() throws(AvroError) -> Bytes {
        if let failure { throw failure }
        return bytes
    }

    /// Writes a `null`, which occupies no bytes.
    public mutating func writeNull() {}

    /// Writes a `boolean`.
    @inlinable
    public mutating func writeBoolean(_ value: Bool) { buffer.append(value ? 1 : 0) }

    /// Writes an `int`.
    @inlinable
    public mutating func writeInt(_ value: Int32) { writeLong(Int64(value)) }

    /// Writes a `long` as a variable-length zigzag integer.
    @inlinable
    public mutating func writeLong(_ value: Int64) {
        var rest = UInt64(bitPattern: (value << 1) ^ (value >> 63))
        while rest > 0x7f {
            buffer.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        buffer.append(UInt8(truncatingIfNeeded: rest))
    }

    /// Writes a `float`.
    public mutating func writeFloat(_ value: Float) {
        withUnsafeBytes(of: value.bitPattern.littleEndian) { buffer.append(contentsOf: $0) }
    }

    /// Writes a `double`.
    public mutating func writeDouble(_ value: Double) {
        withUnsafeBytes(of: value.bitPattern.littleEndian) { buffer.append(contentsOf: $0) }
    }

    /// Writes a length-prefixed `bytes` value.
    public mutating func writeBytes(_ value: Bytes) {
        writeLong(Int64(value.count))
        buffer.append(contentsOf: value)
    }

    /// Writes a `string` as length-prefixed UTF-8.
    public mutating func writeString(_ value: String) {
        var value = value
        // `withUTF8` does not copy a string with contiguous storage, which every native Swift string has.
        value.withUTF8 { text in
            writeLong(Int64(text.count))
            buffer.append(contentsOf: text)
        }
    }

    /// Writes a `fixed` value.
    ///
    /// - Parameters:
    ///   - value: The bytes to write.
    ///   - size: The size that the schema declares, in bytes. If `value` has a different size, ``finish()`` throws.
    public mutating func writeFixed(_ value: Bytes, size: Int) {
        if value.count != size {
            failure = AvroError(.malformed, "A fixed value has \(value.count) bytes, but its schema requires \(size).")
        }
        buffer.append(contentsOf: value)
    }

    /// Writes an `enum` symbol.
    ///
    /// - Parameter index: The zero-based index of the symbol in the schema.
    @inlinable
    public mutating func writeEnumeration(_ index: Int) { writeLong(Int64(index)) }

    /// Writes a `long` with the logical type `timestamp-millis`.
    @inlinable
    public mutating func writeTimestamp(_ value: Timestamp) { writeLong(value.millisecondsSinceEpoch) }

    /// Writes an `array` as a single block, calling `element` to write each element.
    @inlinable
    public mutating func writeArray<Element>(_ values: [Element], _ element: (inout AvroWriter, Element) -> Void) {
        if !values.isEmpty {
            writeLong(Int64(values.count))
            for value in values { element(&self, value) }
        }
        buffer.append(0)
    }

    /// Writes a `map` as a single block, calling `element` to write each value.
    ///
    /// The entries are sorted by key, so equal maps produce equal bytes.
    @inlinable
    public mutating func writeMap<Element>(
        _ values: [String: Element], _ element: (inout AvroWriter, Element) -> Void
    ) {
        if !values.isEmpty {
            writeLong(Int64(values.count))
            for (key, value) in values.sorted(by: AvroWriter.precedes) {
                writeString(key)
                element(&self, value)
            }
        }
        buffer.append(0)
    }

    /// Writes an optional as a union of `null` and one other type.
    ///
    /// - Parameters:
    ///   - value: The value to write, or `nil` for `null`.
    ///   - nullBranch: The index of `null` in the union, either 0 or 1.
    ///   - some: A closure that writes the value if it is not `nil`.
    @inlinable
    public mutating func writeOptional<Wrapped>(
        _ value: Wrapped?, nullBranch: Int, _ some: (inout AvroWriter, Wrapped) -> Void
    ) {
        guard let value else { return writeLong(Int64(nullBranch)) }
        writeLong(Int64(1 - nullBranch))
        some(&self, value)
    }

    /// Appends one byte without encoding it.
    package mutating func writeRaw(_ byte: UInt8) { buffer.append(byte) }

    /// Orders map entries by the UTF-8 bytes of their keys.
    @inlinable
    package static func precedes<Element>(_ left: (key: String, value: Element), _ right: (key: String, value: Element))
        -> Bool
    {
        left.key.utf8.lexicographicallyPrecedes(right.key.utf8)
    }
}
