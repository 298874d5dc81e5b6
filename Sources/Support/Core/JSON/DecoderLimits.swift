/// The limits within which Foundation's `JSONDecoder` reports errors instead of trapping.
///
/// The decoder traps if a text ends just beyond its maximum depth. It also traps on a valid number with about 130 digits
/// and an exponent, if it decodes that number as an integer.
enum DecoderLimits {
    /// The maximum nesting depth, which is also the decoder's own.
    static let maximumDepth = 512
    /// The maximum length of a number with an exponent, in bytes. An encoded `Decimal` has none, and can be longer.
    static let maximumNumberLength = 100

    /// Throws an error if a text exceeds a limit. The text need not be valid JSON.
    static func check(_ text: UnsafeBufferPointer<UInt8>) throws(JSONParseError) {
        guard let bytes = text.baseAddress else { return }
        // A text can have 100 MB, and iterators and patterns are much slower in the unoptimized development build.
        let backslash = UInt8(ascii: "\\")
        let quotationMark = UInt8(ascii: "\"")
        let end = text.count
        var index = 0
        var depth = 0
        var tokenLength = 0
        var hasExponent = false
        while index < end {
            let byte = bytes[index]
            index += 1
            if byte == quotationMark {
                while index < end, bytes[index] != quotationMark {
                    index += bytes[index] == backslash ? try lengthOfEscape(at: index, in: text) : 1
                }
                index += 1
            } else if byte == UInt8(ascii: "[") || byte == UInt8(ascii: "{") {
                depth += 1
                guard depth <= maximumDepth else {
                    throw JSONParseError(reason: "nested deeper than \(maximumDepth) levels")
                }
            } else if byte == UInt8(ascii: "]") || byte == UInt8(ascii: "}") {
                depth -= 1
            } else if byte == UInt8(ascii: ",") || byte == UInt8(ascii: ":") {
                tokenLength = 0
                hasExponent = false
            } else if byte > UInt8(ascii: " ") {
                tokenLength += 1
                hasExponent = hasExponent || byte == UInt8(ascii: "e") || byte == UInt8(ascii: "E")
                guard tokenLength <= maximumNumberLength || !hasExponent else {
                    throw JSONParseError(
                        reason: "a number with an exponent has more than \(maximumNumberLength) characters")
                }
            }
        }
    }

    /// Returns the length of an escape.
    ///
    /// A backslash or a quotation mark among the digits of a `\u` escape is an error. The decoder could end such a string
    /// elsewhere, and would then read a part of the text that has not been checked.
    private static func lengthOfEscape(at index: Int, in text: UnsafeBufferPointer<UInt8>) throws(JSONParseError) -> Int
    {
        guard index + 1 < text.count, text[index + 1] == UInt8(ascii: "u") else { return 2 }
        var length = 2
        while length < 6 {
            let digit = index + length
            guard digit < text.count, text[digit] != UInt8(ascii: "\\"), text[digit] != UInt8(ascii: "\"") else {
                throw JSONParseError(reason: "a \\u escape needs four hexadecimal digits")
            }
            length += 1
        }
        return length
    }
}
