import OrchestraCore

/// A text that is split into sentences, each classified as prose, heading, list item, table or code.
///
/// The parser recognizes Markdown headings, lists, quotes, fences, tables, links, images and emphasis. It leaves other
/// text unchanged, and runs in one linear pass.
package struct TextOutline {
    /// The kind of a block of lines.
    enum Kind: UInt8 {
        case prose, heading, listItem, table, code
    }

    package struct Sentence {
        /// The sentence's range in ``TextOutline/bytes``. A line feed in the range represents a space.
        var range: Range<Int>
        var kind: Kind
        /// Whether this is the first sentence of its block.
        var isFirstOfBlock: Bool
    }

    /// The readable text without markup and control characters.
    let bytes: [UInt8]
    /// The sentences, in the order in which they appear.
    package let sentences: [Sentence]
    package let lineCount: Int

    package init(_ text: String) {
        var builder = TextOutlineBuilder(text)
        builder.build()
        bytes = builder.output
        lineCount = builder.lineCount
        let segmenter = SentenceSegmenter(builder.output)
        var sentences: [Sentence] = []
        var ranges: [Range<Int>] = []
        for block in builder.blocks {
            ranges.removeAll(keepingCapacity: true)
            if block.linesAreSentences {
                TextOutline.appendLines(of: block.range, bytes: builder.output, segmenter, to: &ranges)
            } else {
                segmenter.appendSentences(in: block.range, to: &ranges)
            }
            for (index, range) in ranges.enumerated() {
                sentences.append(Sentence(range: range, kind: block.kind, isFirstOfBlock: index == 0))
            }
        }
        self.sentences = sentences
    }

    func text(of sentence: Sentence) -> String {
        String(decoding: bytes[sentence.range].map { $0 == .newline ? UInt8(ascii: " ") : $0 }, as: UTF8.self)
    }

    private static func appendLines(
        of range: Range<Int>, bytes: [UInt8], _ segmenter: SentenceSegmenter, to ranges: inout [Range<Int>]
    ) {
        var start = range.lowerBound
        for index in range where bytes[index] == .newline {
            segmenter.appendSentences(in: start..<index, to: &ranges)
            start = index + 1
        }
        segmenter.appendSentences(in: start..<range.upperBound, to: &ranges)
    }
}
