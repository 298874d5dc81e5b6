import Foundation
import OrchestraCore

/// The text analysis and the parameters of keyword search, which all stores share.
///
/// The ranking function is Okapi BM25 (Robertson and Zaragoza, *The Probabilistic Relevance Framework: BM25 and
/// Beyond*, 2009), with Lucene's defaults. A chunk's score is the sum of ``weight(matching:among:)`` times
/// ``saturation(frequency:length:averageLength:)`` over the distinct terms of the query.
public enum BM25 {
    /// The parameter that limits the effect of repeating a term.
    public static let k1 = 1.2
    /// The parameter that controls how much a long chunk is penalized.
    public static let b = 0.75

    /// Returns the inverse document frequency of a term that occurs in `matching` of `total` chunks.
    public static func weight(matching: Int, among total: Int) -> Double {
        log(1 + (Double(total - matching) + 0.5) / (Double(matching) + 0.5))
    }

    /// Returns the factor for a term that occurs `frequency` times in a chunk of `length` terms.
    public static func saturation(frequency: Int, length: Int, averageLength: Double) -> Double {
        Double(frequency) * (k1 + 1) / (Double(frequency) + k1 * (1 - b + b * Double(length) / averageLength))
    }

    /// Returns the terms of a text in order, as 64-bit hashes that are the same in every process.
    ///
    /// Words are lowercased, English stop words are removed, and English inflections are stripped. Chinese, Japanese
    /// and Thai text has no spaces, so each of its characters and each pair of adjacent characters is a term.
    public static func terms(in text: String) -> [Int64] {
        var terms: [Int64] = []
        var word: [UInt8] = []
        var previous: Unicode.Scalar? = nil
        func endWord() {
            guard !word.isEmpty else { return }
            if !stopWords.contains(hash(word)) {
                stem(&word)
                terms.append(hash(word))
            }
            word.removeAll(keepingCapacity: true)
        }
        for scalar in text.unicodeScalars {
            let earlier = exchange(&previous, with: nil)
            switch scalar.value {
            case 0x61...0x7A, 0x30...0x39: word.append(UInt8(scalar.value))
            case 0x41...0x5A: word.append(UInt8(scalar.value) + 0x20)
            case 0..<0x80: endWord()
            case 0x0E00...0x0E7F, 0x3040...0x30FF, 0x3400...0x9FFF:
                endWord()
                terms.append(hash(Array(scalar.utf8)))
                if let earlier { terms.append(hash(Array(earlier.utf8) + scalar.utf8)) }
                previous = scalar
            case _ where scalar.properties.isAlphabetic || scalar.properties.isGraphemeExtend:
                // Accents are removed, so that precomposed and decomposed spellings are the same word.
                word += scalar.properties.lowercaseMapping.decomposedStringWithCanonicalMapping.unicodeScalars
                    .filter { !(0x300...0x36F).contains($0.value) }.flatMap(\.utf8)
            default: endWord()
            }
        }
        endWord()
        return terms
    }

    /// Returns the first 64 distinct terms of a query.
    public static func queryTerms(in text: String) -> [Int64] {
        var seen: Set<Int64> = []
        return Array(terms(in: text).filter { seen.insert($0).inserted }.prefix(64))
    }

    private static let stopWords = Set(
        """
        a an and are as at be but by can do does for from had has have how i if in into is it its me my of on or our s \
        so t that the their then there these they this to was we were what when where which who why will with you your
        """.split(separator: " ").map { hash(Array($0.utf8)) })

    /// The 64-bit FNV-1a hash.
    private static func hash(_ bytes: [UInt8]) -> Int64 {
        Int64(bitPattern: fnv1a64(bytes))
    }

    /// Removes plural and verb endings, after step 1 of Porter's *An algorithm for suffix stripping* (1980).
    private static func stem(_ word: inout [UInt8]) {
        func ends(_ suffix: StaticString, leaving minimum: Int) -> Bool {
            let count = suffix.utf8CodeUnitCount
            guard word.count >= count + minimum else { return false }
            return (0..<count).allSatisfy { word[word.count - count + $0] == suffix.utf8Start[$0] }
        }
        if ends("s", leaving: 3), !ends("ss", leaving: 0), !ends("us", leaving: 0) { word.removeLast() }
        if ends("ing", leaving: 3) {
            word.removeLast(3)
        } else if ends("ed", leaving: 3), !ends("eed", leaving: 0) {
            word.removeLast(2)
        } else if ends("e", leaving: 3) {
            word.removeLast()
        }
        if ends("y", leaving: 2) { word[word.count - 1] = UInt8(ascii: "i") }
        let last = word[word.count - 1]
        if word.count > 3, last == word[word.count - 2], (0x61...0x7A).contains(last) { word.removeLast() }
    }
}
