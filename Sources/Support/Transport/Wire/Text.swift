package import NIOCore
import OrchestraCore

/// The wire encoding of strings: a one-byte or two-byte length followed by UTF-8, which is validated when read.
extension ByteBuffer {
    /// Writes a string with a one-byte length, truncated at a character boundary to `limit` bytes (at most 255).
    package mutating func writeShortText(_ text: String, limit: Int = 255) {
        let text = text.cut(toUTF8Length: limit)
        writeInteger(UInt8(text.utf8.count))
        writeString(text)
    }

    /// Writes a string with a two-byte length, truncated at a character boundary to `limit` bytes (at most 65,535).
    package mutating func writeText(_ text: String, limit: Int = 65_535) {
        let text = text.cut(toUTF8Length: limit)
        writeInteger(UInt16(text.utf8.count))
        writeString(text)
    }

    /// Reads a string with a one-byte length.
    ///
    /// - Returns: `nil` if the data is truncated, the length is outside `lengths`, or the bytes are not valid UTF-8.
    package mutating func readShortText(_ lengths: ClosedRange<Int>) -> String? {
        guard let length = readInteger(as: UInt8.self), lengths.contains(Int(length)) else { return nil }
        return readUTF8(length: Int(length))
    }

    /// Reads a string with a two-byte length.
    ///
    /// - Returns: `nil` if the data is truncated, the length is outside `lengths`, or the bytes are not valid UTF-8.
    package mutating func readText(_ lengths: ClosedRange<Int>) -> String? {
        guard let length = readInteger(as: UInt16.self), lengths.contains(Int(length)) else { return nil }
        return readUTF8(length: Int(length))
    }

    private mutating func readUTF8(length: Int) -> String? {
        guard length <= readableBytes else { return nil }
        let text = withUnsafeReadableBytes { bytes in
            bytes.withMemoryRebound(to: UInt8.self) { bytes in
                String(utf8: UnsafeBufferPointer(rebasing: bytes[..<length]))
            }
        }
        moveReaderIndex(forwardBy: length)
        return text
    }
}
