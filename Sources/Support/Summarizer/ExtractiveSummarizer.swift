import OrchestraCore

/// Summarizes a text by selecting the sentences that have its most frequent words, in their original order.
///
/// The summarizer is deterministic, and needs no network or model file. It reads only the first mebibyte of a text,
/// which limits its time and memory use.
///
/// Scoring follows SumBasic (Nenkova and Vanderwende, "The Impact of Frequency on Summarization", 2005). A sentence's
/// score is the mean weight of its words, excluding English stop words. After a sentence is selected, the weights of
/// its words drop, so that the next sentence adds new information.
package struct ExtractiveSummarizer: Sendable {
    private struct Sentence {
        let position: Int
        let source: Substring
        /// The words other than stop words, as indices into the weights.
        let keywords: [Int]

        /// The sentence with one space in place of each run of whitespace and control characters.
        var text: String {
            source.unicodeScalars.split(whereSeparator: \.isBlank).map { String($0) }.joined(separator: " ")
        }

        func score(weights: [Double]) -> Double {
            let total = keywords.reduce(0.0) { $0 + weights[$1] }
            // Dividing by a little more than the number of words keeps short sentences from winning by one word.
            let mean = total / Double(keywords.count + 4)
            // The first sentence usually introduces the topic.
            return position == 0 ? mean * 1.5 : mean
        }
    }

    private static let maximumInputBytes = 1 << 20
    private static let maximumSentences = 5
    private static let stopWords = Set(
        """
        a about all also an and any are as at be because been but by can could did do does for from had has have he \
        her his how i if in into is it its like many may me more most must my no not of on one or our she should so \
        some than that the their them then there these they this to two was we were what when which while who will \
        with would you your
        """.split(separator: " ").map { String($0) })

    /// The maximum length of a summary, in characters.
    package var maximumLength: Int

    /// Creates a summarizer.
    package init(maximumLength: Int = 800) {
        self.maximumLength = maximumLength
    }

    /// Returns about a third of the text's sentences, and at most five.
    ///
    /// If the text is empty or has no words, the result is a sentence that explains this.
    package func summarize(_ text: String) -> String {
        let text = text.cut(toUTF8Length: Self.maximumInputBytes)
        let sentences = Self.sentences(in: text)
        guard !sentences.isEmpty else { return "The text is empty: there is nothing to summarize." }
        guard text.unicodeScalars.contains(where: \.isAlphanumeric) else {
            return "The text has no words to summarize: \(Self.join(sentences.prefix(20), maximumLength: 80))"
        }
        return Self.join(select(from: sentences)[...], maximumLength: maximumLength)
    }

    private static func sentences(in text: String) -> [Sentence] {
        var sentences: [Sentence] = []
        var vocabulary: [String: Int] = [:]
        TextSegmentation.forEachSentence(in: text) { sentence in
            var keywords: [Int] = []
            TextSegmentation.forEachWord(in: sentence) { word in
                let keyword = word.lowercased()
                guard !stopWords.contains(keyword) else { return }
                let index = vocabulary[keyword] ?? vocabulary.count
                vocabulary[keyword] = index
                keywords.append(index)
            }
            sentences.append(Sentence(position: sentences.count, source: sentence, keywords: keywords))
        }
        return sentences
    }

    private func select(from sentences: [Sentence]) -> [Sentence] {
        let keywords = sentences.flatMap(\.keywords)
        var frequencies = [Double](repeating: 0, count: (keywords.max() ?? 0) + 1)
        for keyword in keywords { frequencies[keyword] += 1 }
        var weights = frequencies.map { $0.squareRoot() }
        var candidates = sentences
        var selected: [Sentence] = []
        var room = maximumLength
        for _ in 0..<min((sentences.count + 2) / 3, Self.maximumSentences) {
            // The earliest sentence wins a tie.
            let scores = candidates.map { $0.score(weights: weights) }
            guard let highest = scores.max(), let index = scores.firstIndex(of: highest) else { break }
            let best = candidates.remove(at: index)
            let length = best.text.count
            // The best sentence is always selected, and shortened later if necessary.
            guard selected.isEmpty || length <= room else { continue }
            selected.append(best)
            room -= length + 1
            for keyword in best.keywords { weights[keyword] /= 4 }
        }
        return selected.sorted { $0.position < $1.position }
    }

    private static func join(_ sentences: ArraySlice<Sentence>, maximumLength: Int) -> String {
        let text = sentences.map(\.text).joined(separator: " ")
        let shortened = text.count > maximumLength ? String(text.prefix(max(maximumLength - 1, 0))) + "…" : text
        // Also limit the bytes, because one character can consist of any number of scalars.
        return shortened.truncated(toBytes: max(maximumLength, 1) * 16)
    }
}
