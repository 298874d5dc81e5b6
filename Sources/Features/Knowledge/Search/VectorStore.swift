public import OrchestraGrains

/// A database that stores chunks of documents and searches them by keywords and by vector similarity.
///
/// Workers use one store for all knowledge collections. The default is ``EmbeddedVectorStore``. To use another, return
/// it from `OrchestraApplication.vectorStore`, and test it with `VectorStoreConformance` from `OrchestraTesting`.
///
/// Every method must be idempotent, because workers retry after a crash. A change must be visible to all workers when
/// its method returns. Throw an `OrchestraError` with `unavailable` for a temporary failure.
public protocol VectorStore: Sendable {
    /// A stable name for the kind of store. A collection that was written to another kind must be added again.
    var name: String { get }

    /// Stores documents and replaces those with the same ids. Each document is replaced atomically.
    func write(_ documents: [VectorDocument], to collection: VectorCollection) async throws

    /// Deletes documents. Unknown ids are ignored.
    func delete(_ ids: [String], from collection: VectorCollection) async throws

    /// Deletes all documents of a collection. The collection can then be used again, with any number of dimensions.
    func deleteAll(in collection: VectorCollection) async throws

    /// Returns a stored document without its vectors, or `nil` if it does not exist.
    func read(_ id: String, from collection: VectorCollection) async throws -> VectorDocument?

    /// Returns the versions of documents by id. Unknown ids are omitted.
    func versions(of ids: [String], in collection: VectorCollection) async throws -> [String: String]

    /// Returns one page of a collection's documents, in any stable order.
    ///
    /// - Parameters:
    ///   - collection: The collection to list.
    ///   - cursor: The `next` value of the previous page, or `nil` for the first page.
    func list(_ collection: VectorCollection, after cursor: String?) async throws -> VectorListing

    /// Returns the best chunks for a query, best first. A collection that was never written has no chunks.
    func search(_ query: VectorQuery, in collection: VectorCollection) async throws -> [VectorMatch]
}

/// A set of documents that are searched together. Collections with different tenants or names share nothing.
public struct VectorCollection: Sendable {
    /// The tenant's name, or `nil` for no tenant.
    public var tenant: String?
    /// The collection's name, with 1 to 100 visible ASCII characters.
    public var name: String
    /// The length of every vector, or 0 if the chunks have no vectors.
    public var dimensions: Int
    /// A client for stores that keep their data in grains.
    public var cluster: OrchestraClient

    /// Identifies a collection. Each parameter sets the property of the same name.
    public init(tenant: String?, name: String, dimensions: Int, cluster: OrchestraClient) {
        self.tenant = tenant
        self.name = name
        self.dimensions = dimensions
        self.cluster = cluster
    }
}

/// The unit that a ``VectorStore`` writes and deletes. A long file is stored as several documents.
public struct VectorDocument: Sendable, Hashable {
    /// A passage that a search can find.
    public struct Chunk: Codable, Sendable, Hashable {
        /// The headings above the passage, with up to 300 bytes.
        public var title: String
        /// The passage, with up to 2,000 bytes and no NUL character.
        public var text: String
        /// The line of the file at which the passage starts, from 1.
        public var line: Int
        /// The embedding of ``searchedText``. It is empty if the collection has no vectors, and in search results.
        public var vector: [Float]

        /// Creates a chunk. Each parameter sets the property of the same name.
        public init(title: String = "", text: String, line: Int = 1, vector: [Float] = []) {
            self.title = title
            self.text = text
            self.line = line
            self.vector = vector
        }

        /// The title and the passage, which is the text that searches match.
        public var searchedText: String { title.isEmpty ? text : "\(title)\n\n\(text)" }
    }

    /// The maximum number of chunks in one document.
    public static let maximumChunks = 32

    /// The document's id, with up to 600 bytes.
    public var id: String
    /// A value that changes whenever the document does, with up to 100 bytes.
    public var version: String
    /// The values that searches can filter by.
    public var metadata: [String: String]
    /// The passages, in order. There may be none.
    public var chunks: [Chunk]

    /// Creates a document. Each parameter sets the property of the same name.
    public init(id: String, version: String, metadata: [String: String] = [:], chunks: [Chunk]) {
        self.id = id
        self.version = version
        self.metadata = metadata
        self.chunks = chunks
    }
}

/// One page of the documents in a ``VectorCollection``.
public struct VectorListing: Sendable {
    /// The description of one document.
    public struct Entry: Sendable, Hashable {
        /// The document's id.
        public var id: String
        /// The document's version.
        public var version: String
        /// The number of chunks in the document.
        public var chunkCount: Int

        /// Creates an entry. Each parameter sets the property of the same name.
        public init(id: String, version: String, chunkCount: Int) {
            self.id = id
            self.version = version
            self.chunkCount = chunkCount
        }
    }

    /// The documents on this page.
    public var entries: [Entry]
    /// The cursor of the next page, or `nil` if this is the last page.
    public var next: String?

    /// Creates a page. Each parameter sets the property of the same name.
    public init(entries: [Entry], next: String?) {
        self.entries = entries
        self.next = next
    }
}

/// One search in a ``VectorStore``. Orchestra combines a keyword and a vector search into a hybrid search.
public struct VectorQuery: Sendable {
    /// The way in which chunks are scored.
    public enum Criterion: Sendable {
        /// The ``BM25`` score for the words of a text. A chunk with none of the words does not match.
        case keywords(String)
        /// The cosine similarity to a vector, from -1 to 1.
        case vector([Float])
    }

    /// The way in which chunks are scored.
    public var criterion: Criterion
    /// The metadata values that a document must all have. The filter applies before the limit.
    public var filter: [String: String]
    /// The maximum number of matches, from 1 to 100.
    public var limit: Int

    /// Creates a query. Each parameter sets the property of the same name.
    public init(_ criterion: Criterion, filter: [String: String] = [:], limit: Int) {
        self.criterion = criterion
        self.filter = filter
        self.limit = limit
    }
}

/// A chunk that a search has found.
public struct VectorMatch: Sendable, Hashable {
    /// The id of the chunk's document.
    public var documentID: String
    /// The chunk's position in its document, from 0.
    public var index: Int
    /// The chunk, without its vector.
    public var chunk: VectorDocument.Chunk
    /// The document's metadata.
    public var metadata: [String: String]
    /// The score. A higher score is better.
    public var score: Double

    /// Creates a match. Each parameter sets the property of the same name.
    public init(documentID: String, index: Int, chunk: VectorDocument.Chunk, metadata: [String: String], score: Double)
    {
        self.documentID = documentID
        self.index = index
        self.chunk = chunk
        self.metadata = metadata
        self.score = score
    }
}
