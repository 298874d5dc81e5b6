public import OrchestraCore

/// A reader that decodes values in Avro's binary encoding from untrusted bytes.
///
/// The reader checks every length against the remaining data before it allocates memory, and it limits element counts
/// and nesting depth. Each read method throws ``AvroError`` if the data is truncated or invalid.
public struct AvroReader: Sendable {
    /// The maximum nesting depth of records, arrays and maps.
    public static let maximumDepth = 64
    /// The maximum number of zero-byte array elements, such as nulls or empty records, in one message.
    public static let maximumEmptyElements = 65_536

    // These are `@usableFromInline` so that the compiler can specialize generated code in other modules.
    @usableFromInline let bytes: Bytes
    @usableFromInline let end: Int
    @usableFromInline var offset: Int
    @usableFromInline var depth = 0
    @usableFromInline var emptyElements = 0

    /// Creates a reader that starts at the first of the given bytes.
    ///
    /// - Parameter bytes: The encoded data. Decoded `bytes` and `fixed` values share its storage, unless they are much
    ///   smaller than the data.
    public init(_ bytes: Bytes) {
        self.bytes = bytes
        offset = bytes.startIndex
        end = bytes.endIndex
    }

    /// The index of the next byte to read.
    @inlinable public var position: Int { offset }

    /// The number of unread bytes.
    @inlinable public var remaining: Int { end - offset }

    /// Checks that the reader has consumed all of the data.
    ///
    /// - Throws: ``AvroError`` with the code `trailingBytes` if unread bytes remain.
    public func finish() throws(AvroError) {
        guard position == end else {
            throw AvroError(
                .trailingBytes, "The value ends at byte \(position), but \(remaining) extra bytes follow it.")
        }
    }

    /// Reads a `null`, which occupies no bytes.
    public mutating func readNull() {}

    /// Reads a `boolean`.
    public mutating func readBoolean() throws(AvroError) -> Bool {
        switch try readByte() {
        case 0: return false
        case 1: return true
        case let byte: throw AvroError(.malformed, "Invalid boolean value \(byte) at byte \(position - 1).")
        }
    }

    /// Reads an `int`.
    public mutating func readInt() throws(AvroError) -> Int32 {
        let start = position
        let value = try readLong()
        guard let int = Int32(exactly: value) else {
            throw AvroError(.malformed, "The number \(value) at byte \(start) is out of range for an int.")
        }
        return int
    }

    /// Reads a `long`.
    @inlinable
    public mutating func readLong() throws(AvroError) -> Int64 {
        // Fast path: most numbers are lengths and counts that fit in one byte.
        if offset < end, bytes[offset] < 0x80 {
            let value = Int64(bytes[offset])
            offset += 1
            return (value >> 1) ^ -(value & 1)
        }
        return try readLongNumber()
    }

    @usableFromInline
    mutating func readLongNumber() throws(AvroError) -> Int64 {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        let start = position
        while true {
            let byte = try readByte()
            if shift == 63 && byte > 1 {
                throw AvroError(.malformed, "The number at byte \(start) is longer than 64 bits.")
            }
            value |= UInt64(byte & 0x7f) << shift
            if byte < 0x80 { break }
            shift += 7
        }
        return Int64(bitPattern: value >> 1) ^ -Int64(bitPattern: value & 1)
    }

    /// Reads a `float`.
    public mutating func readFloat() throws(AvroError) -> Float {
        Float(bitPattern: UInt32(truncatingIfNeeded: try readLittleEndian(byteCount: 4)))
    }

    /// Reads a `double`.
    public mutating func readDouble() throws(AvroError) -> Double {
        Double(bitPattern: try readLittleEndian(byteCount: 8))
    }

    /// Reads a length-prefixed `bytes` value.
    public mutating func readBytes() throws(AvroError) -> Bytes {
        try readFixed(size: try readLength())
    }

    /// Reads a `string` and checks that it is valid UTF-8.
    public mutating func readString() throws(AvroError) -> String {
        let length = try readLength()
        let start = offset
        let first = start - bytes.startIndex
        let text = bytes.withUnsafeBufferPointer { buffer in
            String(utf8: UnsafeBufferPointer(rebasing: buffer[first..<first + length]))
        }
        guard let text else {
            throw AvroError(.invalidUTF8, "The \(length)-byte string at byte \(start) is not valid UTF-8.")
        }
        offset += length
        return text
    }

    /// Reads a `fixed` value.
    ///
    /// - Parameter size: The size that the schema declares, in bytes.
    public mutating func readFixed(size: Int) throws(AvroError) -> Bytes {
        guard size <= remaining else { throw endOfData(needed: size) }
        defer { offset += size }
        let part = bytes[offset..<offset + size]
        // Copy a small slice, so that retaining it does not keep the whole record in memory.
        return bytes.count > 2 * size + 1_024 ? part.withUnsafeBufferPointer { Bytes($0) } : part
    }

    /// Reads an `enum` symbol.
    ///
    /// - Parameter count: The number of symbols in the schema.
    /// - Returns: The index of the symbol, which is less than `count`.
    @inlinable
    public mutating func readEnumeration(count: Int) throws(AvroError) -> Int {
        try readIndex(below: count, kind: "enum symbol")
    }

    /// Reads the branch index that precedes a union value.
    ///
    /// - Parameter count: The number of branches in the union.
    /// - Returns: The index of the branch, which is less than `count`.
    @inlinable
    public mutating func readBranch(count: Int) throws(AvroError) -> Int {
        try readIndex(below: count, kind: "union branch")
    }

    /// Reads a `long` with the logical type `timestamp-millis`.
    @inlinable
    public mutating func readTimestamp() throws(AvroError) -> Timestamp {
        Timestamp(millisecondsSinceEpoch: try readLong())
    }

    /// Reads an `array`.
    ///
    /// - Parameter element: A closure that reads one element.
    @inlinable
    public mutating func readArray<Element>(
        _ element: (inout AvroReader) throws(AvroError) -> Element
    ) throws(AvroError) -> [Element] {
        var values: [Element] = []
        try readBlocks { (reader: inout AvroReader) throws(AvroError) in values.append(try element(&reader)) }
        return values
    }

    /// Reads a `map`. A duplicate key is an error.
    ///
    /// - Parameter element: A closure that reads the value of one entry.
    @inlinable
    public mutating func readMap<Element>(
        _ element: (inout AvroReader) throws(AvroError) -> Element
    ) throws(AvroError) -> [String: Element] {
        var values: [String: Element] = [:]
        try readBlocks { (reader: inout AvroReader) throws(AvroError) in
            let key = try reader.readString()
            guard values.updateValue(try element(&reader), forKey: key) == nil else {
                throw reader.duplicateKeyError(key)
            }
        }
        return values
    }

    @usableFromInline
    package func duplicateKeyError(_ key: String) -> AvroError {
        AvroError(.malformed, "Duplicate map key \"\(key.prefix(100))\" before byte \(position).")
    }

    /// Reads a union of `null` and one other type as an optional.
    ///
    /// - Parameters:
    ///   - nullBranch: The index of `null` in the union, either 0 or 1.
    ///   - some: A closure that reads the value if it is not `null`.
    @inlinable
    public mutating func readOptional<Wrapped>(
        nullBranch: Int, _ some: (inout AvroReader) throws(AvroError) -> Wrapped
    ) throws(AvroError) -> Wrapped? {
        try readBranch(count: 2) == nullBranch ? nil : try some(&self)
    }

    /// Reads a nested record, which counts toward ``maximumDepth``.
    @inlinable
    public mutating func readRecord<Record: AvroSerializable>(_: Record.Type) throws(AvroError) -> Record {
        try nested { (reader: inout AvroReader) throws(AvroError) in try Record(from: &reader) }
    }

    /// Runs `body` one nesting level deeper.
    @inlinable
    package mutating func nested<Value>(
        _ body: (inout AvroReader) throws(AvroError) -> Value
    ) throws(AvroError) -> Value {
        try enter()
        defer { depth -= 1 }
        return try body(&self)
    }

    @usableFromInline
    mutating func enter() throws(AvroError) {
        guard depth < AvroReader.maximumDepth else {
            throw AvroError(
                .limitExceeded, "Values nest deeper than \(AvroReader.maximumDepth) levels at byte \(position).")
        }
        depth += 1
    }

    /// Reads the blocks of an array or map.
    ///
    /// Each block is a count followed by that many items, and a count of 0 ends the sequence. A negative count is
    /// followed by the size of the block in bytes.
    @inlinable
    package mutating func readBlocks(_ item: (inout AvroReader) throws(AvroError) -> Void) throws(AvroError) {
        try enter()
        defer { depth -= 1 }
        while true {
            let start = offset
            var count = try readLong()
            var blockEnd: Int?
            if count < 0 {
                count = try blockCount(count, at: start)
                let size = try readLength()
                blockEnd = offset + size
            }
            if count == 0 { return }
            while count > 0 {
                let before = offset
                try item(&self)
                if offset == before { try countEmptyElement() }
                count -= 1
            }
            if let blockEnd, blockEnd != offset { throw blockSizeError(blockEnd) }
        }
    }

    @usableFromInline
    func blockCount(_ negative: Int64, at start: Int) throws(AvroError) -> Int64 {
        guard negative != .min else {
            throw AvroError(.malformed, "Invalid block count \(negative) at byte \(start).")
        }
        return -negative
    }

    @usableFromInline
    func blockSizeError(_ blockEnd: Int) -> AvroError {
        AvroError(.malformed, "A block ends at byte \(position), but its declared end is byte \(blockEnd).")
    }

    @usableFromInline
    mutating func countEmptyElement() throws(AvroError) {
        emptyElements += 1
        guard emptyElements <= AvroReader.maximumEmptyElements else {
            throw AvroError(
                .limitExceeded,
                "The data has more than \(AvroReader.maximumEmptyElements) empty elements before byte \(position).")
        }
    }

    private mutating func readByte() throws(AvroError) -> UInt8 {
        guard position < end else { throw endOfData(needed: 1) }
        defer { offset += 1 }
        return bytes[offset]
    }

    @usableFromInline
    mutating func readLength() throws(AvroError) -> Int {
        let start = position
        let length = try readLong()
        guard length >= 0 else { throw AvroError(.malformed, "The length \(length) at byte \(start) is negative.") }
        guard length <= Int64(remaining) else { throw endOfData(needed: length) }
        return Int(length)
    }

    @usableFromInline
    mutating func readIndex(below count: Int, kind: String) throws(AvroError) -> Int {
        let start = position
        let index = try readLong()
        guard index >= 0 && index < Int64(count) else {
            throw AvroError(.malformed, "Invalid \(kind) index \(index) at byte \(start). The schema defines \(count).")
        }
        return Int(index)
    }

    private mutating func readLittleEndian(byteCount: Int) throws(AvroError) -> UInt64 {
        guard byteCount <= remaining else { throw endOfData(needed: byteCount) }
        var value: UInt64 = 0
        for index in 0..<byteCount { value |= UInt64(bytes[offset + index]) << UInt64(8 * index) }
        offset += byteCount
        return value
    }

    private func endOfData(needed: some BinaryInteger) -> AvroError {
        AvroError(
            .endOfData,
            "Unexpected end of data at byte \(position). Expected \(needed) more bytes, but only \(remaining) remain.")
    }
}
