import Foundation

/// A vector of unit length with one byte for each component. Cosine similarities are accurate to about 0.01.
struct QuantizedVector: Codable, Sendable, Hashable {
    /// The components as signed bytes, in Base64.
    var components: String
    /// The factor that turns a byte into its component.
    var scale: Float

    init(_ vector: [Float]) {
        let (values, scale) = QuantizedVector.quantize(vector, upTo: 127)
        components = Data(values.map { UInt8(truncatingIfNeeded: $0) }).base64EncodedString()
        self.scale = scale
    }

    var bytes: [Int8] { Data(base64Encoded: components)?.map(Int8.init(bitPattern:)) ?? [] }

    /// Normalizes a vector and rounds its components to integers from `-limit` to `limit`.
    static func quantize(_ vector: [Float], upTo limit: Double) -> (values: [Int16], scale: Float) {
        let largest = vector.reduce(0) { max($0, abs(Double($1))) }
        let length = vector.reduce(0) { $0 + Double($1) * Double($1) }.squareRoot()
        guard largest > 0, length.isFinite else { return (vector.map { _ in 0 }, 0) }
        return (vector.map { Int16((Double($0) / largest * limit).rounded()) }, Float(largest / limit / length))
    }
}

/// A document as grains store it.
struct StoredDocument: Codable, Sendable {
    struct Chunk: Codable, Sendable {
        var title: String
        var text: String
        var line: Int
        var vector: QuantizedVector?

        var withoutVector: VectorDocument.Chunk { VectorDocument.Chunk(title: title, text: text, line: line) }
    }

    var id: String
    var version: String
    var metadata: [String: String]
    var chunks: [Chunk]
}

/// An immutable index of some documents: an inverted index for keywords, and vectors for an exhaustive scan.
final class SearchSegment: Sendable {
    fileprivate struct Chunk {
        var document: Int32
        var index: Int32
        /// The number of terms.
        var length: Int32
        /// The scale of the chunk's vector, or `nil` if it has none.
        var scale: Float?
    }

    fileprivate struct Posting {
        var chunk: Int32
        var frequency: Int32
    }

    /// The documents, without their vectors.
    fileprivate let documents: [StoredDocument]
    fileprivate let chunks: [Chunk]
    fileprivate let dimensions: Int
    /// The components of all vectors, with `dimensions` bytes for each chunk.
    fileprivate let vectors: [Int8]
    /// The distinct terms in ascending order. The postings of `terms[i]` start at `offsets[i]`.
    private let terms: [Int64]
    private let offsets: [Int32]
    private let postings: [Posting]
    fileprivate let totalLength: Int
    /// The approximate memory usage, in bytes.
    let size: Int

    /// Indexes documents. Vectors with another number of dimensions are ignored.
    init(_ stored: [StoredDocument], dimensions: Int) {
        var documents = stored
        var chunks = [Chunk]()
        var vectors = [Int8]()
        var occurrences: [(term: Int64, chunk: Int32)] = []
        var textBytes: Int = 0
        vectors.reserveCapacity(stored.reduce(0) { $0 + $1.chunks.count } * dimensions)
        for (number, document) in stored.enumerated() {
            for (index, chunk) in document.chunks.enumerated() {
                let terms = BM25.terms(in: chunk.withoutVector.searchedText)
                let bytes = chunk.vector?.bytes ?? []
                let hasVector = dimensions > 0 && bytes.count == dimensions
                for term in terms { occurrences.append((term, Int32(chunks.count))) }
                vectors += hasVector ? bytes : [Int8](repeating: 0, count: dimensions)
                chunks.append(
                    Chunk(
                        document: Int32(number), index: Int32(index), length: Int32(terms.count),
                        scale: hasVector ? chunk.vector?.scale : nil))
                documents[number].chunks[index].vector = nil
                textBytes += chunk.title.utf8.count + chunk.text.utf8.count + 200
            }
        }
        occurrences.sort(by: <)
        var terms = [Int64]()
        var offsets = [Int32]()
        var postings = [Posting]()
        for (term, chunk) in occurrences {
            if terms.last != term {
                terms.append(term)
                offsets.append(Int32(postings.count))
            } else if postings.last?.chunk == chunk {
                postings[postings.count - 1].frequency += 1
                continue
            }
            postings.append(Posting(chunk: chunk, frequency: 1))
        }
        self.documents = documents
        self.chunks = chunks
        self.vectors = vectors
        self.dimensions = dimensions
        self.terms = terms
        self.offsets = offsets + [Int32(postings.count)]
        self.postings = postings
        totalLength = occurrences.count
        let metadataBytes = stored.lazy.flatMap(\.metadata).reduce(0) {
            $0 + $1.key.utf8.count + $1.value.utf8.count + 64
        }
        let documentBytes = stored.reduce(metadataBytes) { $0 + $1.id.utf8.count + 400 }
        size = textBytes + documentBytes + vectors.count + terms.capacity * 12 + postings.capacity * 8
    }

    fileprivate func postings(of term: Int64) -> ArraySlice<Posting> {
        var low = 0
        var high = terms.count
        while low < high {
            let middle = (low + high) / 2
            if terms[middle] < term { low = middle + 1 } else { high = middle }
        }
        return low < terms.count && terms[low] == term ? postings[Int(offsets[low])..<Int(offsets[low + 1])] : []
    }

    /// Returns the cosine similarity of each chunk, or `nil` for a chunk without a vector.
    fileprivate func similarities(to query: [Int16], scale: Float) -> [Double?] {
        guard query.count == dimensions else { return [] }
        return vectors.withUnsafeBufferPointer { vectors in
            query.withUnsafeBufferPointer { query in
                chunks.indices.map { chunk in
                    var sum: Int32 = 0
                    let start = chunk * query.count
                    // The compiler vectorizes this loop. The ranges of the components rule out an overflow.
                    for index in 0..<query.count { sum &+= Int32(vectors[start &+ index]) &* Int32(query[index]) }
                    return chunks[chunk].scale.map { Double(Float(sum) * $0 * scale) }
                }
            }
        }
    }
}

extension [SearchSegment] {
    /// Searches all segments as one collection.
    func search(_ query: VectorQuery) -> [VectorMatch] {
        let score: (SearchSegment) -> [Double?]
        switch query.criterion {
        case .keywords(let text): score = keywordScorer(for: BM25.queryTerms(in: text))
        case .vector(let vector):
            let (values, scale) = QuantizedVector.quantize(vector, upTo: 1_023)
            score = { $0.similarities(to: values, scale: scale) }
        }
        var best: [VectorMatch] = []
        for segment in self where query.limit > 0 {
            for case (let position, let score?) in score(segment).enumerated()
            where best.count < query.limit || score >= best[best.count - 1].score {
                let place = segment.chunks[position]
                let document = segment.documents[Int(place.document)]
                guard query.filter.allSatisfy({ document.metadata[$0.key] == $0.value }) else { continue }
                let match = VectorMatch(
                    documentID: document.id, index: Int(place.index),
                    chunk: document.chunks[Int(place.index)].withoutVector, metadata: document.metadata, score: score)
                best.insert(match, at: best.lastIndex { $0.ranks(before: match) }.map { $0 + 1 } ?? 0)
                if best.count > query.limit { best.removeLast() }
            }
        }
        return best
    }

    private func keywordScorer(for terms: [Int64]) -> (SearchSegment) -> [Double?] {
        let total = reduce(0) { $0 + $1.chunks.count }
        let averageLength = Double(reduce(0) { $0 + $1.totalLength }) / Double(Swift.max(total, 1))
        let weights = terms.map { term in
            BM25.weight(matching: reduce(0) { $0 + $1.postings(of: term).count }, among: total)
        }
        return { segment in
            var scores = [Double?](repeating: nil, count: segment.chunks.count)
            for (term, weight) in zip(terms, weights) {
                for posting in segment.postings(of: term) {
                    let chunk = Int(posting.chunk)
                    let saturation = BM25.saturation(
                        frequency: Int(posting.frequency), length: Int(segment.chunks[chunk].length),
                        averageLength: averageLength)
                    scores[chunk] = (scores[chunk] ?? 0) + weight * saturation
                }
            }
            return scores
        }
    }
}

extension VectorMatch {
    /// Orders matches by score, and equal scores by position, so that results are reproducible.
    func ranks(before other: VectorMatch) -> Bool {
        score == other.score ? (documentID, index) < (other.documentID, other.index) : score > other.score
    }
}
