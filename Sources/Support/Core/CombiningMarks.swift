/// Limits the number of consecutive combining marks in text from outside the process.
///
/// Swift normalizes a string to compare or hash it. That takes time that grows with the square of the longest run of
/// combining marks, so one megabyte of them occupies a thread for many minutes. Every decoder of such text therefore
/// inserts the invisible character U+034F after each 30 marks. No language needs a longer run.
///
/// This is the Stream-Safe Text Format of Unicode Standard Annex #15, section 13.
package enum CombiningMarks {
    private static let maximumRun = 30
    /// U+034F COMBINING GRAPHEME JOINER, which ends a run for normalization.
    private static let joiner: [UInt8] = [0xCD, 0x8F]
    /// The first byte of U+0300. No combining mark has a smaller one.
    private static let lowestFirstByte: UInt8 = 0xCC
    private static let backslash = UInt8(ascii: "\\")

    /// Returns the text with its long runs divided. Any other text is returned unchanged.
    package static func limited(in text: String) -> String {
        guard text.utf8.count > 2 * maximumRun, !text.utf8Span.isKnownASCII else { return text }
        var text = text
        let divided = text.withUTF8 { divide($0, readsEscapes: false) }
        return divided.map { String(decoding: $0, as: UTF8.self) } ?? text
    }

    /// Returns a JSON text with the long runs in its strings divided, also if they are written as escapes.
    static func limited(inJSON text: Bytes) -> Bytes {
        text.withUnsafeBufferPointer { divide($0, readsEscapes: true) }.map { Bytes($0) } ?? text
    }

    /// Returns the bytes with joiners inserted, or `nil` if none is needed.
    private static func divide(_ bytes: UnsafeBufferPointer<UInt8>, readsEscapes: Bool) -> [UInt8]? {
        guard let base = bytes.baseAddress else { return nil }
        var divided: [UInt8] = []
        var copiedCount = 0
        var runLength = 0
        var index = 0
        // A text can have 100 MB, and generic algorithms are much slower in the unoptimized development build.
        let end = bytes.count
        let lowestFirstByte = lowestFirstByte
        let backslash = backslash
        while index < end {
            let byte = base[index]
            guard byte >= lowestFirstByte || readsEscapes && byte == backslash else {
                runLength = 0
                index += 1
                continue
            }
            let character = byte == backslash ? escape(at: index, in: bytes) : scalar(at: index, in: bytes)
            runLength = isMark(character.value) ? runLength + 1 : 0
            if runLength > maximumRun {
                divided += bytes[copiedCount..<index]
                divided += joiner
                copiedCount = index
                runLength = 1
            }
            index += character.length
        }
        return divided.isEmpty ? nil : divided + bytes[copiedCount...]
    }

    /// The code point of a character, or 0 if it cannot be a mark, and the number of bytes that encode it.
    private typealias EncodedCharacter = (value: UInt32, length: Int)

    /// Decodes the UTF-8 sequence of two to four bytes at an index.
    private static func scalar(at index: Int, in bytes: UnsafeBufferPointer<UInt8>) -> EncodedCharacter {
        let length = (~bytes[index]).leadingZeroBitCount
        guard length <= 4, index + length <= bytes.count else { return (0, 1) }
        var value = UInt32(bytes[index] & (0x7F >> length))
        var offset = 1
        while offset < length {
            guard bytes[index + offset] & 0xC0 == 0x80 else { return (0, 1) }
            value = value << 6 | UInt32(bytes[index + offset] & 0x3F)
            offset += 1
        }
        return (value, length)
    }

    /// Decodes the JSON escape or the escaped surrogate pair at an index.
    private static func escape(at index: Int, in bytes: UnsafeBufferPointer<UInt8>) -> EncodedCharacter {
        guard let first = codeUnit(at: index, in: bytes) else { return (0, 2) }
        guard UTF16.isLeadSurrogate(first), let second = codeUnit(at: index + 6, in: bytes),
            UTF16.isTrailSurrogate(second)
        else { return (UInt32(first), 6) }
        return (0x10000 + (UInt32(first - 0xD800) << 10) + UInt32(second - 0xDC00), 12)
    }

    /// Returns the value of the escape `\uXXXX` at an index, or `nil` if there is none.
    private static func codeUnit(at index: Int, in bytes: UnsafeBufferPointer<UInt8>) -> UInt16? {
        guard index + 6 <= bytes.count, bytes[index] == backslash, bytes[index + 1] == UInt8(ascii: "u") else {
            return nil
        }
        let digits = UnsafeBufferPointer(rebasing: bytes[index + 2..<index + 6])
        return UInt16(String(decoding: digits, as: UTF8.self), radix: 16)
    }

    private static func isMark(_ value: UInt32) -> Bool {
        guard value >= 0x300, let scalar = Unicode.Scalar(value) else { return false }
        // These three Tibetan vowels have no combining class, but they decompose into marks.
        if value == 0xF73 || value == 0xF75 || value == 0xF81 { return true }
        return scalar.properties.canonicalCombiningClass.rawValue != 0
    }
}
