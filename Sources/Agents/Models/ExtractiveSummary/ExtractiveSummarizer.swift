/// Summarizes a text by selecting its most informative sentences and keeping their order.
///
/// The summarizer is deterministic, and needs no network or model file. Its time and memory use are linear in the
/// length of the text.
///
/// Scoring is based on SumBasic (Nenkova and Vanderwende, "The Impact of Frequency on Summarization", 2005). A
/// sentence's score is the mean square root of the frequencies of its words, excluding stop words. After a sentence is
/// selected, the weights of its words drop to a quarter, so that the next sentence adds new information.
///
/// Unlike SumBasic, it gives more weight to words in headings, to early sentences and to the first sentence of a
/// paragraph. Very short sentences get less weight. Scripts without spaces between words are scored by character pairs.
package struct ExtractiveSummarizer: Sendable {
    /// The maximum number of sentences in a summary.
    package var maximumSentences: Int
    /// The maximum length of a summary, in characters.
    package var maximumLength: Int

    /// Creates a summarizer. Limits below 1 are raised to 1.
    ///
    /// - Parameters:
    ///   - maximumSentences: The maximum number of sentences. The default is 5.
    ///   - maximumLength: The maximum length in characters. The default is 800.
    package init(maximumSentences: Int = 5, maximumLength: Int = 800) {
        self.maximumSentences = max(maximumSentences, 1)
        self.maximumLength = max(maximumLength, 1)
    }

    /// Returns a summary of a text.
    ///
    /// - Parameter text: Plain text or Markdown.
    /// - Returns: The summary. If the text is empty or has no words, the result is a sentence that explains this.
    package func summarize(_ text: String) -> String {
        let outline = TextOutline(text)
        guard !outline.sentences.isEmpty else { return "The text is empty: there is nothing to summarize." }
        let candidates = ExtractiveSummarizer.candidates(outline)
        var scorer = SentenceScorer(outline, candidates: candidates)
        guard scorer.hasWords else {
            let excerpt = clip(candidates.map { outline.text(of: outline.sentences[$0]) }.prefix(20), to: 80)
            return "The text has no words to summarize: \(excerpt)"
        }
        return join(outline, choose(outline, candidates, &scorer))
    }

    /// Returns the sentences that may be selected. It prefers prose and lists, then code and tables, then headings.
    private static func candidates(_ outline: TextOutline) -> [Int] {
        for kinds: [TextOutline.Kind] in [[.prose, .listItem], [.code, .table], [.heading]] {
            let found = outline.sentences.indices.filter { kinds.contains(outline.sentences[$0].kind) }
            if !found.isEmpty { return found }
        }
        return Array(outline.sentences.indices)
    }

    /// Selects about a third of the sentences, within the limits on count and length.
    private func choose(_ outline: TextOutline, _ candidates: [Int], _ scorer: inout SentenceScorer) -> [Int] {
        let wanted = min(maximumSentences, max(1, (candidates.count + 2) / 3))
        var chosen: [Int] = []
        var length = 0
        while chosen.count < wanted, let next = scorer.selectBest() {
            let sentence = candidates[next]
            let size = outline.text(of: outline.sentences[sentence]).count + (chosen.isEmpty ? 0 : 1)
            guard length + size <= maximumLength || chosen.isEmpty else { continue }
            chosen.append(sentence)
            length += size
        }
        return chosen.sorted()
    }

    private func join(_ outline: TextOutline, _ sentences: [Int]) -> String {
        clip(sentences.map { outline.text(of: outline.sentences[$0]) }, to: maximumLength)
    }

    /// Joins the parts with spaces and truncates the result. No space is added after full-width punctuation.
    private func clip(_ parts: some Sequence<String>, to limit: Int) -> String {
        var text = ""
        for part in parts {
            let endsWide = text.unicodeScalars.last.map { (0x3000...0x303f).contains($0.value) || $0.value >= 0xff00 }
            if !text.isEmpty, endsWide != true { text += " " }
            text += part
        }
        // Also limit the bytes, because one character can consist of any number of scalars.
        guard text.count > limit || text.utf8.count > limit * 16 else { return text }
        var clipped = ""
        var bytes = 0
        for character in text.prefix(limit - 1) {
            bytes += character.utf8.count
            guard bytes <= limit * 16 else { break }
            clipped.append(character)
        }
        // Drop a partial last word if there is a space near the end.
        if let space = clipped.lastIndex(of: " "), clipped.distance(from: space, to: clipped.endIndex) < 30 {
            clipped = String(clipped[..<space])
        }
        return clipped + "…"
    }
}
