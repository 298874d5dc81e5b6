import OrchestraCore

/// A model that turns texts into vectors, so that texts with a similar meaning have similar vectors.
///
/// ``ModelClient`` implements this protocol with the OpenAI-compatible `/embeddings` endpoint. For another API,
/// implement it yourself and return the model from `OrchestraApplication.embeddingModel`.
public protocol EmbeddingModel: Sendable {
    /// The provider's name according to OpenTelemetry's conventions, such as `openai`.
    var providerName: String { get }
    /// The model's id. Vectors from models with different ids are never compared.
    var defaultModel: String { get }

    /// Sends one request.
    ///
    /// - Parameter request: A batch of texts.
    /// - Returns: One vector for each text, in the same order.
    /// - Throws: ``ModelError``. Its `isRetriable` property indicates whether a retry may succeed.
    func embed(_ request: EmbeddingRequest) async throws(ModelError) -> Embeddings
}

/// A request to an ``EmbeddingModel``.
public struct EmbeddingRequest: Sendable {
    /// The texts to embed.
    public var texts: [String]
    /// The time limit including retries, or `nil` to use only the client's own timeout.
    public var timeLeft: Duration?
    /// Whether automatic retries are disabled, because each attempt needs its own reservation in a budget.
    package var isSentOnce = false

    /// Creates a request for some texts. By default, it has no time limit.
    public init(_ texts: [String], timeLeft: Duration? = nil) {
        self.texts = texts
        self.timeLeft = timeLeft
    }
}

/// The vectors that an ``EmbeddingModel`` has computed.
public struct Embeddings: Sendable, Hashable {
    /// One vector for each text. All vectors have the same number of dimensions.
    public var vectors: [[Float]]
    /// The token usage, or `nil` if the server did not report it.
    public var usage: TokenUsage?

    /// Creates a result. Omit `usage` if the server did not report it.
    public init(vectors: [[Float]], usage: TokenUsage? = nil) {
        self.vectors = vectors
        self.usage = usage
    }
}

extension Embeddings {
    /// The largest number of dimensions that a vector may have.
    package static let maximumDimensions = 8_192

    /// Reads a response of the `/embeddings` endpoint. Servers may return the vectors in any order.
    init(response document: JSONValue) throws(ModelError) {
        let items = document["data"]?.arrayValue ?? []
        var vectors = [[Float]](repeating: [], count: items.count)
        for (position, item) in items.enumerated() {
            let index = item["index"]?.integerValue ?? position
            guard vectors.indices.contains(index), let numbers = item["embedding"]?.arrayValue else {
                throw ModelError(.badResponse, "An embedding in the response has no valid index or vector.")
            }
            vectors[index] = numbers.map { $0.doubleValue.map(Float.init) ?? .nan }
        }
        self.init(vectors: vectors, usage: TokenUsage(reported: document["usage"]))
    }

    /// Checks that there are `count` vectors of one length, and that all their components are finite.
    package func validate(count: Int) throws(ModelError) {
        let dimensions = vectors.first?.count ?? 0
        guard vectors.count == count, (1...Embeddings.maximumDimensions).contains(dimensions),
            vectors.allSatisfy({ $0.count == dimensions && $0.allSatisfy(\.isFinite) })
        else {
            throw ModelError(
                .badResponse,
                "The embedding model did not return \(count) vectors with the same number of finite components, "
                    + "from 1 to \(Embeddings.maximumDimensions).",
                nextStep: "Check that agent.embedding.model names an embedding model.")
        }
    }
}
