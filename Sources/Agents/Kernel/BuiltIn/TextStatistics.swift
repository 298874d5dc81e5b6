import OrchestraCore
import OrchestraSummarizer

/// The length of a text in characters, words, sentences, lines and reading time.
package struct TextStatistics: Sendable, Hashable, Codable, FunctionValue {
    /// The number of user-perceived characters. A composed emoji counts as one.
    package var characters: Int
    /// The number of words. In scripts without spaces between words, each character counts as a word.
    package var words: Int
    /// The number of sentences.
    package var sentences: Int
    /// The number of lines. A trailing line break does not add a line.
    package var lines: Int
    /// The estimated reading time in seconds, at 238 words per minute (Brysbaert 2019) or, in scripts without spaces,
    /// 500 characters per minute.
    package var readingSeconds: Int

    /// Computes the statistics of a text.
    package init(_ text: String) {
        var spacedWords = 0
        var unspacedCharacters = 0
        TextSegmentation.forEachWord(in: text[...]) { word in
            if word.unicodeScalars.first?.isUnspaced == true {
                unspacedCharacters += 1
            } else {
                spacedWords += 1
            }
        }
        var sentenceCount = 0
        TextSegmentation.forEachSentence(in: text) { _ in sentenceCount += 1 }
        let lineBreaks = text.utf8.count { $0 == .newline }
        let endsInsideLine = !text.isEmpty && text.utf8.last != .newline

        characters = text.count
        words = spacedWords + unspacedCharacters
        sentences = sentenceCount
        lines = endsInsideLine ? lineBreaks + 1 : lineBreaks
        readingSeconds = Int((Double(spacedWords) / 238 * 60 + Double(unspacedCharacters) / 500 * 60).rounded(.up))
    }

    /// A one-line summary, such as `1,234 characters, 210 words, 12 sentences, 8 lines, 1 min to read`.
    package var summary: String {
        let parts = [
            TextStatistics.count(characters, "character"), TextStatistics.count(words, "word"),
            TextStatistics.count(sentences, "sentence"), TextStatistics.count(lines, "line"),
        ]
        let time = readingSeconds < 60 ? "\(readingSeconds) s" : "\((readingSeconds + 59) / 60) min"
        return parts.joined(separator: ", ") + ", \(time) to read"
    }

    private static func count(_ number: Int, _ noun: String) -> String {
        var digits = String(number)
        var position = digits.count - 3
        while position > 0 {
            digits.insert(",", at: digits.index(digits.startIndex, offsetBy: position))
            position -= 3
        }
        return "\(digits) \(noun)\(number == 1 ? "" : "s")"
    }

    /// Returns the `Statistics` plugin. Its function `Describe` returns the one-line summary, and `Count` returns the
    /// numbers.
    package static func plugin() throws(KernelError) -> KernelPlugin {
        let input = FunctionParameter("input", "The text to count.")
        return try KernelPlugin(
            "Statistics", description: "Measures the length of a text.",
            functions: [
                KernelFunction("Describe", "Describes the length of a text in one line.", parameter: input) { text in
                    TextStatistics(text).summary
                },
                KernelFunction("Count", "Counts characters, words, sentences and lines of a text.", parameter: input) {
                    text in
                    TextStatistics(text)
                },
            ])
    }
}
