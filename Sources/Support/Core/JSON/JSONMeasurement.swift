/// The size of a JSON text and its number of values, which are estimated without parsing it.
package struct JSONMeasurement: Sendable {
    /// A lower bound for the size in bytes. It ignores white space outside strings, and counts each escape sequence as
    /// one byte.
    package private(set) var size = 0
    /// The number of commas and opening brackets outside strings.
    package private(set) var valueCount = 0

    /// Measures a text, which need not be valid JSON.
    package init(of text: UnsafeRawBufferPointer) {
        guard let bytes = text.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
        // Iterators and repeated conversions would take seconds for a large value in the development build.
        let backslash = UInt8(ascii: "\\")
        let quotationMark = UInt8(ascii: "\"")
        let comma = UInt8(ascii: ",")
        let bracket = UInt8(ascii: "[")
        let brace = UInt8(ascii: "{")
        let space = UInt8(ascii: " ")
        let end = text.count
        var index = 0
        var isInString = false
        while index < end {
            let byte = bytes[index]
            if isInString, byte == backslash {
                index += index + 1 < end && bytes[index + 1] == UInt8(ascii: "u") ? 5 : 1
            } else if byte == quotationMark {
                isInString.toggle()
            } else if !isInString, byte == comma || byte == bracket || byte == brace {
                valueCount += 1
            }
            if isInString || byte > space { size += 1 }
            index += 1
        }
    }

    /// Measures a text, which need not be valid JSON.
    package init(text: String) {
        var text = text
        self = text.withUTF8 { JSONMeasurement(of: UnsafeRawBufferPointer($0)) }
    }
}

extension JSONMeasurement {
    /// The approximate memory that each element or member of a decoded value needs, in bytes.
    package static let elementSize = 64

    /// Whether a node can parse the text without counting the memory of its values against a budget.
    package var isCheapToParse: Bool { valueCount <= JSONMeasurement.maximumCheapValueCount }
    /// The largest ``valueCount`` of a text that ``isCheapToParse``.
    package static let maximumCheapValueCount = 100_000

    /// Returns the approximate size in memory of a JSON text's decoded value, in bytes.
    ///
    /// Many small objects need more than ten times as much memory as their text.
    package static func decodedSize(of text: UnsafeRawBufferPointer) -> Int {
        text.count + JSONMeasurement(of: text).valueCount * elementSize
    }

    /// Returns the approximate size in memory that a text can take when it has been decoded, in bytes.
    ///
    /// The text need not be declared as JSON, because a reader can also decode a value from a plain string.
    package static func decodedSize(ofText text: String) -> Int {
        guard text.beginsLikeJSONContainer else { return text.utf8.count }
        return text.utf8.count + JSONMeasurement(text: text).valueCount * elementSize
    }
}

extension String {
    /// Whether the text begins like a JSON object or array.
    package var beginsLikeJSONContainer: Bool {
        let first = unicodeScalars.first { !$0.properties.isWhitespace && $0 != "\u{FEFF}" }
        return first == "{" || first == "["
    }
}
