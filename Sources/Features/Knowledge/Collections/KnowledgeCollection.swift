import Foundation
public import OrchestraCore
public import OrchestraGrains
public import OrchestraModels
public import OrchestraWorkflows

/// A text or Markdown file for a knowledge collection.
public struct KnowledgeDocument: Codable, Sendable, Hashable {
    /// The document's name, with 1 to 500 bytes, such as `runbooks/database.md`. Citations show it. A name that ends in
    /// `.md`, `.markdown` or `.mdx` marks the text as Markdown.
    public var name: String
    /// The contents, with up to 16 MiB.
    public var text: String
    /// The values that searches can filter by, with up to 2,000 bytes in total. They take precedence over the
    /// `key: value` lines of a Markdown file's front matter.
    public var metadata: [String: String]

    /// Creates a document. Each parameter sets the property of the same name.
    public init(name: String, text: String, metadata: [String: String] = [:]) {
        self.name = name
        self.text = text
        self.metadata = metadata
    }

    /// The maximum size of ``text``, in bytes.
    package static let maximumSize = 16 << 20
    /// The maximum size of ``name``, in bytes.
    package static let maximumNameSize = 500
    static let maximumMetadataSize = 2_000

    /// Checks the limits.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument`.
    package func validate() throws(OrchestraError) {
        let rules = [
            ((1...Self.maximumNameSize).contains(name.utf8.count), "a name of 1 to \(Self.maximumNameSize) bytes"),
            (!name.utf8.contains { $0 < 0x20 }, "a name without control characters"),
            (text.utf8.count <= KnowledgeDocument.maximumSize, "at most 16 MiB of text"),
            (metadata.byteCount <= KnowledgeDocument.maximumMetadataSize, "at most 2,000 bytes of metadata"),
            (!metadata.contains { ($0.key + $0.value).utf8.contains(0) }, "metadata without NUL characters"),
        ]
        for case (false, let rule) in rules {
            throw OrchestraError(.invalidArgument, "The document \"\(name.prefix(100))\" must have \(rule).")
        }
    }
}

extension [String: String] {
    var byteCount: Int { reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count + 6 } }
}

/// A part of a document that a search has found.
public struct Passage: Codable, Sendable, Hashable {
    /// The document's name, and the passage's line and headings.
    public var citation: Citation
    /// The passage.
    public var text: String
    /// The document's metadata.
    public var metadata: [String: String]
    /// The score, where higher is better. Scores are comparable only within one search.
    public var score: Double
}

extension OrchestraClient {
    /// Returns a reference to a knowledge collection. The collection does not have to exist yet.
    ///
    /// - Parameters:
    ///   - name: The collection's name, with 1 to 50 of the characters `a-z 0-9 _ -`.
    ///   - tenant: The tenant, for a client that reaches all tenants. The default is the client's own tenant, or none.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid name, or with `forbidden` for a tenant
    ///   other than the client's.
    public func knowledge(_ name: String, tenant: String? = nil) throws(OrchestraError) -> KnowledgeCollection {
        guard KnowledgeCollection.isValid(name) else {
            throw OrchestraError(
                .invalidArgument, "\"\(name.prefix(100))\" is not a valid name for a knowledge collection.",
                nextStep: "Use 1 to 50 of the characters a-z 0-9 _ -")
        }
        return KnowledgeCollection(name: name, cluster: try restricted(to: tenant))
    }

    /// Returns a tenant's knowledge collections, sorted by name.
    ///
    /// - Parameter tenant: The tenant, for a client that reaches all tenants. The default is the client's own tenant,
    ///   or none.
    /// - Throws: `OrchestraError` with `forbidden` for a user without `workflows:read`.
    public func knowledgeCollections(tenant: String? = nil) async throws(OrchestraError) -> [KnowledgeInfo] {
        try await restricted(to: tenant).grain(KnowledgeCatalog.self, key: KnowledgeCatalog.key)
            .query(KnowledgeCatalog.List()).value
    }
}

/// A tenant's set of documents that agents can search.
///
/// ```swift
/// let runbooks = try cluster.knowledge("runbooks")
/// _ = try await runbooks.add([KnowledgeDocument(name: "disk.md", text: text)]).result()
/// let passages = try await runbooks.search("The disk is full.")
/// ```
///
/// Each change is a durable workflow, and the changes of one collection run one at a time. A user needs the scope
/// `workflows:manage` to change a collection, and `workflows:read` to search it without an agent.
public struct KnowledgeCollection: Sendable {
    /// The collection's name.
    public let name: String
    /// A client that is restricted to the collection's tenant.
    let cluster: OrchestraClient

    package static func isValid(_ name: String) -> Bool { name.wholeMatch(of: /[a-z0-9_-]{1,50}/) != nil }

    /// Adds or replaces documents, and creates the collection if necessary. Unchanged documents are not embedded again.
    ///
    /// - Parameters:
    ///   - documents: The documents, with distinct names.
    ///   - folder: A folder to replace, such as `runbooks`. Its stored documents are removed unless they are in
    ///     `documents`. An empty string replaces the whole collection. By default, nothing is removed.
    ///   - kept: The documents and folders to exempt from that removal. The expression is evaluated after `documents`
    ///     has been read. The default is none.
    ///   - budget: A limit on the cost of the embeddings. The default is none.
    /// - Returns: The workflow that indexes the documents.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid document, or with `forbidden`.
    @discardableResult
    public func add(
        _ documents: some Sequence<KnowledgeDocument>, replacingFolder folder: String? = nil,
        keeping kept: @autoclosure () -> [String] = [], budget: Budget? = nil
    ) async throws(OrchestraError) -> WorkflowHandle<KnowledgeUpdate> {
        var batches: [KnowledgeUpdate.Batch] = []
        var names: Set<String> = []
        var pending: [KnowledgeDocument] = []
        var size: Int = 0
        func upload(isLast: Bool) async throws(OrchestraError) {
            let isInline = isLast && batches.isEmpty
            batches.append(
                .init(
                    documents: try await OffloadedValue(pending, mayBeInline: isInline, cluster), count: pending.count))
            pending = []
            size = 0
        }
        for document in documents {
            try document.validate()
            guard names.insert(document.name).inserted else {
                throw OrchestraError(.invalidArgument, "Two documents are named \"\(document.name)\".")
            }
            if pending.count == 100 || size > 100_000 { try await upload(isLast: false) }
            pending.append(document)
            size += document.text.utf8.count
        }
        if !pending.isEmpty { try await upload(isLast: true) }
        var removal: OffloadedValue<KnowledgeIndexer.Removal>?
        if let folder {
            removal = try await OffloadedValue(
                .init(paths: [folder], except: names.sorted() + kept()), mayBeInline: true, cluster)
        }
        return try await start(.add(batches: batches, removal: removal), budget: budget)
    }

    /// Removes documents.
    ///
    /// - Parameter paths: The names of documents or folders. Unknown names are ignored.
    /// - Returns: The workflow that removes them.
    /// - Throws: `OrchestraError` with `notFound` if the collection does not exist, with `invalidArgument` for an empty
    ///   path or `/`, or with `forbidden`.
    @discardableResult
    public func remove(_ paths: [String]) async throws(OrchestraError) -> WorkflowHandle<KnowledgeUpdate> {
        _ = try await existingInfo()
        // To the indexer, an empty path means the whole collection.
        guard !paths.contains(where: { $0.utf8.allSatisfy { $0 == UInt8(ascii: "/") } }) else {
            throw OrchestraError(
                .invalidArgument, "A path to remove must name a document or a folder.",
                nextStep: "To remove all documents, delete the collection.")
        }
        let removal = KnowledgeIndexer.Removal(paths: paths, except: [])
        return try await start(.remove(removal: OffloadedValue(removal, mayBeInline: true, cluster)))
    }

    /// Embeds all stored passages again with the workers' current model. The old index remains until the new one is
    /// complete.
    ///
    /// - Parameter budget: A limit on the cost of the embeddings. The default is none.
    /// - Returns: The workflow that builds the index.
    /// - Throws: `OrchestraError` with `notFound` if the collection does not exist, or with `forbidden`.
    @discardableResult
    public func reindex(budget: Budget? = nil) async throws(OrchestraError) -> WorkflowHandle<KnowledgeUpdate> {
        _ = try await existingInfo()
        return try await start(.reindex, budget: budget)
    }

    /// Deletes the collection and all its documents.
    ///
    /// - Returns: The workflow that deletes it.
    /// - Throws: `OrchestraError` with `notFound` if the collection does not exist, or with `forbidden`.
    @discardableResult
    public func delete() async throws(OrchestraError) -> WorkflowHandle<KnowledgeUpdate> {
        _ = try await existingInfo()
        return try await start(.delete)
    }

    /// Searches the collection on a worker.
    ///
    /// - Parameters:
    ///   - query: A question or some words, of which the first 2,000 bytes count.
    ///   - filter: The metadata values that a document must all have. The default is no filter.
    ///   - limit: The maximum number of passages, from 1 to 50. The default is 5.
    ///   - mode: The ranking. The default is ``SearchMode/vector``.
    /// - Returns: The passages, best first.
    /// - Throws: `OrchestraError` with `notFound` if the collection does not exist, with `badConfiguration` if the
    ///   embedding model or the store has changed, with `invalidArgument` for an invalid limit or filter, with
    ///   `forbidden`, or with `unavailable` if the search fails on the worker or takes more than 60 seconds.
    public func search(
        _ query: String, filter: [String: String] = [:], limit: Int = 5, mode: SearchMode = .vector
    ) async throws(OrchestraError) -> [Passage] {
        guard (1...50).contains(limit), filter.byteCount <= KnowledgeDocument.maximumMetadataSize else {
            throw OrchestraError(
                .invalidArgument, "A search needs a limit from 1 to 50, and a filter of at most 2,000 bytes.")
        }
        _ = try await existingInfo()
        let search = KnowledgeSearch(
            collection: name, query: query.truncated(toBytes: KnowledgeSearch.maximumQuerySize), filter: filter,
            limit: limit, mode: mode)
        // Users cannot read internal workflows. The catalog's query above has authorized the search.
        return try await cluster.asApplication.start(search).result().passages()
    }

    private func start(
        _ operation: KnowledgeUpdate.Operation, budget: Budget? = nil
    ) async throws(OrchestraError) -> WorkflowHandle<KnowledgeUpdate> {
        try await cluster.start(
            KnowledgeUpdate(collection: name, operation: operation, budget: budget),
            id: "knowledge-\(name)-\(Hexadecimal.random(byteCount: 6))")
    }
}

/// A value that a workflow passes to its activities without reading it. A large value stays in the blob store.
struct OffloadedValue<Value: Codable & Sendable>: Codable, Sendable {
    private static var maximumInlineSize: Int { 16 << 10 }

    private var json: String?
    private var blob: String?

    init(_ value: Value, mayBeInline: Bool, _ cluster: OrchestraClient) async throws(OrchestraError) {
        let bytes = try CanonicalJSON.encode(value)
        if !cluster.blobs.isAvailable || mayBeInline && bytes.count <= OffloadedValue.maximumInlineSize {
            json = String(decoding: bytes, as: UTF8.self)
        } else {
            blob = try await cluster.blobs.write(Array(bytes), mediaType: "application/json")
        }
    }

    func open(_ cluster: OrchestraClient) async throws(OrchestraError) -> Value {
        let bytes: [UInt8] = if let blob { try await cluster.blobs.read(blob) } else { Array((json ?? "").utf8) }
        return try MessageCoding.decode(Value.self, from: bytes[...])
    }
}
