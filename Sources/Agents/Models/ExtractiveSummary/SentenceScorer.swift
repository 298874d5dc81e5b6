/// Scores sentences by the words they share with the whole text; see ``ExtractiveSummarizer``.
struct SentenceScorer {
    /// The words of all candidates in order, as indices into ``weights``.
    private var words: [Int32] = []
    private var wordRanges: [Range<Int>] = []
    /// A factor for each sentence's position and form, which multiplies the mean weight of its words.
    private var factors: [Double] = []
    private var weights: [Double] = []
    private var isSelected: [Bool]

    /// Creates a scorer.
    ///
    /// - Parameters:
    ///   - outline: The parsed text.
    ///   - candidates: The indices of the sentences that may be selected, in ascending order.
    init(_ outline: TextOutline, candidates: [Int]) {
        isSelected = Array(repeating: false, count: candidates.count)
        var vocabulary = Vocabulary()
        for (position, index) in candidates.enumerated() {
            let sentence = outline.sentences[index]
            let start = words.count
            vocabulary.appendWords(of: sentence.range, in: outline.bytes, to: &words)
            wordRanges.append(start..<words.count)
            factors.append(
                SentenceScorer.factor(sentence, position: position, count: candidates.count, words: words.count - start)
            )
        }
        hasWords = vocabulary.hasWords
        weights = vocabulary.frequencies.map { Double($0).squareRoot() }
        emphasize(outline, &vocabulary)
    }

    /// Whether the candidates have any words. If all of them are stop words, all sentences have the same score.
    let hasWords: Bool

    /// Selects the remaining sentence with the highest score. The earliest sentence wins a tie.
    ///
    /// - Returns: The sentence's position among the candidates, or `nil` if all have been selected.
    mutating func selectBest() -> Int? {
        var best: Int?
        var bestScore = -1.0
        for candidate in wordRanges.indices where !isSelected[candidate] {
            let score = score(candidate)
            if score > bestScore {
                best = candidate
                bestScore = score
            }
        }
        guard let best else { return nil }
        isSelected[best] = true
        for word in words[wordRanges[best]] { weights[Int(word)] *= 0.25 }
        return best
    }

    private func score(_ candidate: Int) -> Double {
        let range = wordRanges[candidate]
        guard !range.isEmpty else { return 0 }
        var sum = 0.0
        for index in range { sum += weights[Int(words[index])] }
        // Dividing by a little more than the number of words keeps short sentences from winning by one word.
        return sum / Double(range.count + 4) * factors[candidate]
    }

    private static func factor(_ sentence: TextOutline.Sentence, position: Int, count: Int, words: Int) -> Double {
        let place = count > 1 ? Double(position) / Double(count - 1) : 0
        var factor = 1 + 0.3 * max(0, 1 - 4 * place)
        if position == 0 { factor *= 1.15 }
        if sentence.isFirstOfBlock { factor *= 1.1 }
        if sentence.kind == .listItem { factor *= 0.9 }
        if words < 3 { factor *= 0.3 } else if words > 60 { factor *= 0.8 }
        return factor
    }

    /// Increases the weights of the words that appear in headings.
    private mutating func emphasize(_ outline: TextOutline, _ vocabulary: inout Vocabulary) {
        var inHeadings: [Int32] = []
        for sentence in outline.sentences where sentence.kind == .heading {
            vocabulary.appendWords(of: sentence.range, in: outline.bytes, to: &inHeadings)
        }
        for word in Set(inHeadings) where Int(word) < weights.count { weights[Int(word)] *= 1.3 }
    }
}

/// Assigns a number to each distinct word of a text, and counts its occurrences.
private struct Vocabulary {
    private var numbers: [UInt64: Int32] = [:]
    private(set) var frequencies: [Int32] = []
    /// Whether there was any word, stop words included.
    private(set) var hasWords = false

    /// Appends the numbers of the words in `range`, excluding stop words. In scripts without spaces, each pair of
    /// adjacent characters counts as a word.
    mutating func appendWords(of range: Range<Int>, in bytes: [UInt8], to words: inout [Int32]) {
        var hash = WordHash()
        var length = 0
        var previousUnspaced: UInt32?
        var index = range.lowerBound
        while index < range.upperBound {
            let (scalar, size) = bytes.scalar(at: index)
            switch ScalarKind(scalar) {
            case .letter, .digit:
                previousUnspaced = nil
                hash.add(scalar)
                length += 1
            case .unspaced:
                endWord(&hash, &length, to: &words)
                var pair = WordHash()
                pair.add(previousUnspaced ?? 0)
                pair.add(scalar)
                hasWords = true
                words.append(number(pair.value))
                previousUnspaced = scalar
            case .space, .other:
                previousUnspaced = nil
                endWord(&hash, &length, to: &words)
            }
            index += size
        }
        endWord(&hash, &length, to: &words)
    }

    private mutating func endWord(_ hash: inout WordHash, _ length: inout Int, to words: inout [Int32]) {
        guard length > 0 else { return }
        hasWords = true
        if length > 1, !StopWords.hashes.contains(hash.value) { words.append(number(hash.value)) }
        hash = WordHash()
        length = 0
    }

    private mutating func number(_ hash: UInt64) -> Int32 {
        if let known = numbers[hash] {
            frequencies[Int(known)] += 1
            return known
        }
        let number = Int32(frequencies.count)
        numbers[hash] = number
        frequencies.append(1)
        return number
    }
}
