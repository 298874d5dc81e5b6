import OrchestraCore
public import OrchestraKnowledge

/// A vector store in PostgreSQL with the extension pgvector 0.8 or later, for collections of any size.
///
/// ```swift
/// static let vectorStore = PostgresVectorStore(url: "postgresql://orchestra@db/knowledge")
/// ```
///
/// Each collection has its own tables. Vector searches use pgvector's HNSW index, so they are approximate. Keyword
/// searches compute BM25 from a table of terms. Only workers connect to the database.
///
/// Vectors are stored with 16 bits for each component. Those with more than 4,000 dimensions are scanned, because
/// pgvector cannot index them.
public struct PostgresVectorStore: VectorStore {
    /// The store's name, which is `postgres`.
    public let name = "postgres"
    private let pool: PostgresPool
    private let schema: String

    /// Creates a store. It connects and creates its tables when it is first used.
    ///
    /// - Parameters:
    ///   - url: A libpq connection string. By default, libpq reads variables such as `PGHOST` and `PGPASSWORD`.
    ///   - schema: The schema for the tables. Give each cluster its own. The default is `orchestra`.
    ///   - maximumConnections: The number of connections that one worker may open. The default is 10.
    public init(url: String = "", schema: String = "orchestra", maximumConnections: Int = 10) {
        // A user name without a password is not a secret, and is often a common word such as `postgres`.
        Secrets.shared.registerCredentials(inURLs: url.replacing(/:\/\/[^:@\/]*@/, with: "://"))
        let quoted = "\"\(schema.replacing("\"", with: "\"\""))\""
        self.schema = quoted
        pool = PostgresPool(url: url, size: max(maximumConnections, 1)) { connection in
            // Compiling a search takes longer than running it.
            try connection.run("SET jit = off")
            guard try connection.run("SELECT to_regclass($1)", "\(quoted).collections") == [[""]] else { return }
            try connection.transaction {
                // `IF NOT EXISTS` can fail if another worker runs it at the same time.
                try connection.run("SELECT pg_advisory_xact_lock(hashtext('orchestra.vectors'))")
                try connection.run("CREATE EXTENSION IF NOT EXISTS vector")
                if try connection.run("SELECT to_regnamespace($1)", quoted) == [[""]] {
                    try connection.run("CREATE SCHEMA IF NOT EXISTS \(quoted)")
                }
                try connection.run(
                    """
                    CREATE TABLE IF NOT EXISTS \(quoted).collections (
                        id bigserial PRIMARY KEY, tenant text NOT NULL, name text NOT NULL,
                        chunk_count bigint NOT NULL DEFAULT 0, term_count bigint NOT NULL DEFAULT 0, UNIQUE (tenant, name))
                    """)
            }
        }
    }

    public func write(_ documents: [VectorDocument], to collection: VectorCollection) async throws {
        guard !documents.isEmpty else { return }
        try await pool.perform { connection in
            try connection.transaction {
                let tables = try CollectionTables(creating: collection, schema, connection)
                try tables.delete(documents.map(\.id))
                try tables.insert(documents)
            }
        }
    }

    public func delete(_ ids: [String], from collection: VectorCollection) async throws {
        _ = try await use(collection, isChange: true) { try $0.delete(ids) }
    }

    public func deleteAll(in collection: VectorCollection) async throws {
        _ = try await use(collection, isChange: true) { try $0.drop() }
    }

    public func read(_ id: String, from collection: VectorCollection) async throws -> VectorDocument? {
        try await use(collection) { try $0.document(id) } ?? nil
    }

    public func versions(of ids: [String], in collection: VectorCollection) async throws -> [String: String] {
        try await use(collection) { try $0.versions(of: ids) } ?? [:]
    }

    public func list(_ collection: VectorCollection, after cursor: String?) async throws -> VectorListing {
        try await use(collection) { try $0.page(after: cursor) } ?? VectorListing(entries: [], next: nil)
    }

    public func search(_ query: VectorQuery, in collection: VectorCollection) async throws -> [VectorMatch] {
        try await use(collection) { tables in
            switch query.criterion {
            case .keywords(let text): try tables.search(terms: BM25.queryTerms(in: text), query)
            case .vector(let vector): try tables.search(vector: vector, query)
            }
        } ?? []
    }

    /// Runs an operation in a transaction, or returns `nil` if the collection has no tables.
    private func use<Value: Sendable>(
        _ collection: VectorCollection, isChange: Bool = false,
        _ operation: @escaping @Sendable (CollectionTables) throws -> Value
    ) async throws -> Value? {
        try await pool.perform { connection in
            try connection.transaction {
                try CollectionTables(collection: collection, schema: schema, isLocked: isChange, connection: connection)
                    .map(operation)
            }
        }
    }
}
