/// An embedding model for tests. Two texts are similar if they share words, or words that you declare as synonyms.
///
/// ```swift
/// let cluster = try await TestCluster(agents: [desk], embeddingModel: WordEmbeddings(synonyms: ["kitten": "cat"]))
/// ```
public struct WordEmbeddings: EmbeddingModel {
    /// The provider name, which is `test`.
    public let providerName = "test"
    /// The model's id.
    public let defaultModel: String
    private let dimensions: Int
    private let synonyms: [Int64: Int64]

    /// Creates a model.
    ///
    /// - Parameters:
    ///   - id: The model's id. The default is `words`.
    ///   - dimensions: The length of the vectors. The default is 256.
    ///   - synonyms: Words that count as other words. The default is none.
    public init(id: String = "words", dimensions: Int = 256, synonyms: [String: String] = [:]) {
        defaultModel = id
        self.dimensions = max(dimensions, 1)
        self.synonyms = Dictionary(synonyms.flatMap { zip(BM25.terms(in: $0.key), BM25.terms(in: $0.value)) }) {
            min($0, $1)
        }
    }

    /// Counts the words of each text. Each word is one token.
    public func embed(_ request: EmbeddingRequest) async throws(ModelError) -> Embeddings {
        let texts = request.texts.map(BM25.terms)
        let vectors = texts.map { terms in
            terms.reduce(into: [Float](repeating: 0, count: dimensions)) { vector, term in
                vector[Int((synonyms[term] ?? term).magnitude % UInt64(dimensions))] += 1
            }
        }
        return Embeddings(
            vectors: vectors, usage: TokenUsage(inputTokens: max(texts.joined().count, 1), outputTokens: 0))
    }
}
