/// Splits a text into sentences and words, in linear time and constant memory.
///
/// It reads Unicode scalars and tests for ASCII first, which is several times as fast as reading characters.
package enum TextSegmentation {
    private typealias Scalars = Substring.UnicodeScalarView

    /// The maximum length of a sentence, in scalars. A longer sentence is split, at a space if it has one.
    private static let maximumSentenceLength = 500
    private static let abbreviations: Set<Substring> = ["Mr", "Mrs", "Ms", "Dr", "Prof", "St", "vs", "e.g", "i.e"]
    private static let closingMarks = Set("\"')]»’”」』）".unicodeScalars)

    /// Calls `body` with each sentence.
    ///
    /// A sentence ends at an empty line, or at a terminator such as `.` or `?` that is followed by a space. It
    /// continues after an abbreviation or an initial, and before a lowercase letter. Full-width terminators such as `。`
    /// need no space.
    package static func forEachSentence(in text: String, _ body: (Substring) -> Void) {
        var rest = text[...].unicodeScalars.drop(while: \.isBlank)
        while !rest.isEmpty {
            let end = endOfFirstSentence(in: rest)
            body(Substring(rest[..<end]))
            rest = rest[end...].drop(while: \.isBlank)
        }
    }

    /// Calls `body` with each word. In scripts without spaces between words, each character is a word.
    package static func forEachWord(in text: Substring, _ body: (Substring) -> Void) {
        var rest = text.unicodeScalars
        while let start = rest.firstIndex(where: \.isAlphanumeric) {
            var end = rest.index(after: start)
            if !rest[start].isUnspaced { end = rest[end...].firstIndex { !$0.continuesWord } ?? rest.endIndex }
            body(Substring(rest[start..<end]))
            rest = rest[end...]
        }
    }

    private static func endOfFirstSentence(in text: Scalars) -> String.Index {
        var terminator: Unicode.Scalar?
        var lastSpace: String.Index?
        var isLineEmpty = false
        for (length, index) in text.indices.enumerated() {
            guard length < maximumSentenceLength else { return lastSpace ?? index }
            let scalar = text[index]
            if scalar == "\n", isLineEmpty { return index }
            isLineEmpty = scalar == "\n" || (isLineEmpty && scalar.isBlank)
            if scalar.isTerminator {
                let word = Substring(text[(lastSpace ?? text.startIndex)..<index].drop(while: \.isBlank))
                terminator = scalar == "." && isAbbreviation(word) ? nil : scalar
            } else if let pending = terminator, !closingMarks.contains(scalar) {
                if pending.isUnspaced || (scalar.isBlank && !startsInLowercase(text[index...])) { return index }
                terminator = nil
            }
            if scalar.isBlank { lastSpace = index }
        }
        return text.endIndex
    }

    private static func startsInLowercase(_ text: Scalars) -> Bool {
        text.first { !$0.isBlank }?.properties.isLowercase == true
    }

    private static func isAbbreviation(_ word: Substring) -> Bool {
        guard word.utf8.count <= 4 else { return false }
        // A single "I" is more likely to end a sentence than to be an initial.
        let isInitial = word.count == 1 && word.first?.isUppercase == true && word != "I"
        return isInitial || abbreviations.contains(word)
    }
}

extension Unicode.Scalar {
    /// Whether the scalar belongs to Chinese, Japanese, Thai or Lao, which have no spaces between words.
    package var isUnspaced: Bool {
        switch value {
        case 0x0e00...0x0eff, 0x3000...0x9fff, 0xff00...0xff9f: true
        default: false
        }
    }

    /// Whether the scalar is whitespace, a control character or a byte-order mark.
    var isBlank: Bool {
        if value <= 0x9f { return value <= 0x20 || value >= 0x7f }
        return properties.isWhitespace || value == 0xfeff
    }

    var isAlphanumeric: Bool {
        switch self {
        case "a"..."z", "A"..."Z", "0"..."9": true
        default: !isASCII && properties.isAlphabetic
        }
    }

    /// Whether the scalar can be inside a word. Apostrophes, hyphens and accents do not end a word.
    fileprivate var continuesWord: Bool {
        if isAlphanumeric { return !isUnspaced }
        return self == "'" || self == "’" || self == "-" || (!isASCII && properties.isGraphemeExtend)
    }

    fileprivate var isTerminator: Bool {
        isASCII ? self == "." || self == "!" || self == "?" : properties.isSentenceTerminal
    }
}
