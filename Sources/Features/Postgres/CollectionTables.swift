import OrchestraCore
import OrchestraKnowledge

/// The statements for the tables of one collection, within one transaction.
///
/// Changes lock the collection's row, which has the totals for BM25. They therefore run one at a time.
struct CollectionTables {
    private static let pageSize = 200
    /// The largest number of dimensions that pgvector can index. Longer vectors are scanned.
    private static let maximumIndexedDimensions = 4_000
    /// The columns of the chunk `c` from which a match is made, after the score.
    private static let matchColumns = "c.document, c.position, c.title, c.body, c.line, c.metadata"

    private let connection: PostgresConnection
    private let schema: String
    private let id: Int
    private let dimensions: Int

    private var documents: String { "\(schema).documents_\(id)" }
    private var chunks: String { "\(schema).chunks_\(id)" }
    private var terms: String { "\(schema).terms_\(id)" }

    /// Finds a collection's tables, or returns `nil` if they do not exist.
    init?(collection: VectorCollection, schema: String, isLocked: Bool, connection: PostgresConnection) throws {
        let rows = try connection.run(
            "SELECT id FROM \(schema).collections WHERE tenant = $1 AND name = $2 \(isLocked ? "FOR UPDATE" : "")",
            collection.tenant ?? "", collection.name)
        guard let id = rows.first.flatMap({ Int($0[0]) }) else { return nil }
        self.connection = connection
        self.schema = schema
        self.id = id
        dimensions = collection.dimensions
    }

    /// Finds or creates a collection's tables, and locks the collection.
    init(creating collection: VectorCollection, _ schema: String, _ connection: PostgresConnection) throws {
        let inserted = try connection.run(
            "INSERT INTO \(schema).collections (tenant, name) VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING id",
            collection.tenant ?? "", collection.name)
        guard
            let tables = try CollectionTables(
                collection: collection, schema: schema, isLocked: true, connection: connection)
        else {
            throw OrchestraError(.unavailable, "The collection was deleted during the write.")
        }
        self = tables
        guard !inserted.isEmpty else { return }
        var statements = [
            "CREATE TABLE \(documents) (id text COLLATE \"C\" PRIMARY KEY, version text, metadata jsonb, chunk_count int)",
            """
            CREATE TABLE \(chunks) (
                id bigserial PRIMARY KEY, document text COLLATE "C", position int, title text, body text, line int,
                length int, terms bigint[], metadata jsonb, embedding halfvec(\(max(dimensions, 1))))
            """,
            "CREATE INDEX ON \(chunks) (document)", "CREATE INDEX ON \(chunks) USING gin (metadata jsonb_path_ops)",
            """
            CREATE TABLE \(terms) (
                term bigint, chunk bigint, frequency int, length int, PRIMARY KEY (term, chunk) INCLUDE (frequency, length))
            """,
        ]
        if (1...CollectionTables.maximumIndexedDimensions).contains(dimensions) {
            statements.append("CREATE INDEX ON \(chunks) USING hnsw (embedding halfvec_ip_ops)")
        }
        for statement in statements { try connection.run(statement) }
    }

    // MARK: Changes

    func drop() throws {
        try connection.run("DROP TABLE \(documents), \(chunks), \(terms)")
        try connection.run("DELETE FROM \(schema).collections WHERE id = \(id)")
    }

    func delete(_ ids: [String]) throws {
        try connection.run(
            """
            WITH old_documents AS (DELETE FROM \(documents) WHERE id = ANY($1::text[])),
            old AS (DELETE FROM \(chunks) WHERE document = ANY($1::text[]) RETURNING id, length, terms),
            old_terms AS (DELETE FROM \(terms) t USING old WHERE t.term = ANY(old.terms) AND t.chunk = old.id)
            UPDATE \(schema).collections SET chunk_count = chunk_count - (SELECT count(*) FROM old),
                term_count = term_count - (SELECT coalesce(sum(length), 0) FROM old)
            WHERE id = \(id)
            """, CollectionTables.array(ids))
    }

    func insert(_ written: [VectorDocument]) throws {
        var documentRows: [JSONValue] = []
        var chunkRows: [JSONValue] = []
        var ids: Set<[UInt8]> = []
        for document in written.reversed() where ids.insert(Array(document.id.utf8)).inserted {
            let metadata = JSONValue.object(document.metadata.mapValues(JSONValue.string))
            documentRows.append([
                "id": .string(document.id), "version": .string(document.version), "metadata": metadata,
                "chunk_count": .integer(document.chunks.count),
            ])
            chunkRows += document.chunks.enumerated().map { position, chunk in
                let terms = BM25.terms(in: chunk.searchedText)
                return [
                    "document": .string(document.id), "position": .integer(position), "title": .string(chunk.title),
                    "body": .string(chunk.text), "line": .integer(chunk.line), "length": .integer(terms.count),
                    "terms": .string(CollectionTables.array(terms)), "metadata": metadata,
                    "embedding": chunk.vector.isEmpty ? .null : .string(CollectionTables.normalized(chunk.vector)),
                ]
            }
        }
        try connection.run(
            "INSERT INTO \(documents) SELECT * FROM json_populate_recordset(NULL::\(documents), $1)",
            JSONValue.array(documentRows).jsonText)
        let columns = "document, position, title, body, line, length, terms, metadata, embedding"
        try connection.run(
            """
            WITH new AS (
                INSERT INTO \(chunks) (\(columns)) SELECT \(columns) FROM json_populate_recordset(NULL::\(chunks), $1)
                RETURNING id, length, terms),
            new_terms AS (
                INSERT INTO \(terms) SELECT term, id, count(*), length FROM new, unnest(new.terms) term
                GROUP BY term, id, length ORDER BY term, id)
            UPDATE \(schema).collections SET chunk_count = chunk_count + (SELECT count(*) FROM new),
                term_count = term_count + (SELECT coalesce(sum(length), 0) FROM new)
            WHERE id = \(id)
            """, JSONValue.array(chunkRows).jsonText)
    }

    // MARK: Reading

    func document(_ id: String) throws -> VectorDocument? {
        let rows = try connection.run(
            """
            SELECT d.version, d.metadata, c.title, c.body, c.line FROM \(documents) d
            LEFT JOIN \(chunks) c ON c.document = d.id WHERE d.id = $1 ORDER BY c.position
            """, id)
        guard let first = rows.first else { return nil }
        return VectorDocument(
            id: id, version: first[0], metadata: try CollectionTables.metadata(first[1]),
            chunks: rows.compactMap { row in Int(row[4]).map { .init(title: row[2], text: row[3], line: $0) } })
    }

    func versions(of ids: [String]) throws -> [String: String] {
        let rows = try connection.run(
            "SELECT id, version FROM \(documents) WHERE id = ANY($1::text[])", CollectionTables.array(ids))
        return Dictionary(rows.map { ($0[0], $0[1]) }) { first, _ in first }
    }

    func page(after cursor: String?) throws -> VectorListing {
        let rows = try connection.run(
            "SELECT id, version, chunk_count FROM \(documents) WHERE id \(cursor == nil ? ">=" : ">") $1 ORDER BY id LIMIT \(CollectionTables.pageSize)",
            cursor ?? "")
        return VectorListing(
            entries: rows.map { .init(id: $0[0], version: $0[1], chunkCount: Int($0[2]) ?? 0) },
            next: rows.count == CollectionTables.pageSize ? rows.last?[0] : nil)
    }

    // MARK: Searches

    /// Ranks chunks by BM25. The statement repeats the formulas of `BM25.weight` and `BM25.saturation`.
    ///
    /// Without a filter, the always-true condition on `$2` keeps the number of parameters the same. `OFFSET 0` stops
    /// the planner from flattening the subquery, so each term is looked up in the index.
    func search(terms wanted: [Int64], _ query: VectorQuery) throws -> [VectorMatch] {
        let filterCondition =
            query.filter.isEmpty
            ? "$2::jsonb IS NOT NULL" : "chunk IN (SELECT id FROM \(chunks) WHERE metadata @> $2::jsonb)"
        let rows = try connection.run(
            """
            WITH weights AS MATERIALIZED (
                SELECT wanted.term, ln(1 + (chunk_count - matching + 0.5) / (matching + 0.5))::float8 AS weight,
                    term_count::float8 / greatest(chunk_count, 1) AS average
                FROM \(schema).collections, unnest($1::bigint[]) wanted(term),
                    LATERAL (SELECT count(*) AS matching FROM \(terms) t WHERE t.term = wanted.term) counts
                WHERE id = \(id)),
            best AS (
                SELECT chunk, sum(score) AS score FROM weights, LATERAL (
                    SELECT chunk, weight * frequency * \(BM25.k1 + 1)::float8
                        / (frequency + \(BM25.k1)::float8 * (\(1 - BM25.b)::float8 + \(BM25.b)::float8 * length / average)) AS score
                    FROM \(terms) t WHERE t.term = weights.term OFFSET 0) scores
                WHERE \(filterCondition) GROUP BY chunk ORDER BY score DESC, chunk LIMIT \(query.limit))
            SELECT score, \(CollectionTables.matchColumns) FROM best JOIN \(chunks) c ON c.id = chunk
            ORDER BY score DESC, c.document, c.position
            """, CollectionTables.array(wanted), CollectionTables.filter(of: query))
        return try rows.map(CollectionTables.match)
    }

    func search(vector: [Float], _ query: VectorQuery) throws -> [VectorMatch] {
        func nearest(orderedBy distance: String) throws -> [[String]] {
            try connection.run(
                """
                SELECT -(embedding <#> $1::halfvec), \(CollectionTables.matchColumns) FROM \(chunks) c
                WHERE embedding IS NOT NULL AND \(query.filter.isEmpty ? "$2::jsonb IS NOT NULL" : "metadata @> $2::jsonb")
                ORDER BY \(distance) LIMIT \(query.limit)
                """, CollectionTables.normalized(vector), CollectionTables.filter(of: query))
        }
        try connection.run(
            "SELECT set_config('hnsw.iterative_scan', 'strict_order', true), set_config('hnsw.ef_search', '100', true)")
        var rows = try nearest(orderedBy: "embedding <#> $1::halfvec")
        // The index gives up after a number of rows, which a rare filter can exceed. Adding 0 makes the search exact.
        if rows.count < query.limit { rows = try nearest(orderedBy: "(embedding <#> $1::halfvec) + 0") }
        return try rows.map(CollectionTables.match)
    }

    // MARK: Text forms

    private static func match(_ row: [String]) throws -> VectorMatch {
        VectorMatch(
            documentID: row[1], index: Int(row[2]) ?? 0,
            chunk: .init(title: row[3], text: row[4], line: Int(row[5]) ?? 1),
            metadata: try metadata(row[6]), score: Double(row[0]) ?? 0)
    }

    private static func metadata(_ json: String) throws -> [String: String] {
        try JSONValue(parsing: json).objectValue?.compactMapValues(\.stringValue) ?? [:]
    }

    private static func filter(of query: VectorQuery) -> String {
        JSONValue.object(query.filter.mapValues(JSONValue.string)).jsonText
    }

    private static func array(_ numbers: [Int64]) -> String { "{\(numbers.map(String.init).joined(separator: ","))}" }

    private static func array(_ texts: [String]) -> String {
        let elements = texts.map { text in
            let escaped = text.utf8.flatMap { #""\"#.utf8.contains($0) ? [UInt8(ascii: "\\"), $0] : [$0] }
            return "\"\(String(decoding: escaped, as: UTF8.self))\""
        }
        return "{\(elements.joined(separator: ","))}"
    }

    /// Returns a vector with unit length, so that the inner product is the cosine similarity.
    private static func normalized(_ vector: [Float]) -> String {
        let length = vector.reduce(0) { $0 + Double($1) * Double($1) }.squareRoot()
        return "[\(vector.map { "\(length > 0 ? Float(Double($0) / length) : 0)" }.joined(separator: ","))]"
    }
}
