import Foundation
public import OrchestraCore
import OrchestraGrains

/// The description of a knowledge collection.
public struct KnowledgeInfo: Codable, Sendable, Hashable {
    /// The collection's name.
    public var name: String
    /// The id of the embedding model, or `nil` if the collection is searched by keywords only.
    public var model: String?
    /// The length of the model's vectors, or 0 if there is no model.
    public var dimensions: Int
    /// The name of the vector store that has the documents.
    public var store: String
    /// The number of documents after the latest completed update.
    public var documentCount = 0
    /// The number of chunks after the latest completed update.
    public var chunkCount = 0
    /// The time of the latest update.
    public var updatedAt: Timestamp?
    /// Selects which of the collection's two indexes is active. Reindexing fills the inactive index and then switches.
    var usesSecondIndex = false
}

/// The knowledge collections of one tenant.
struct KnowledgeCatalog: BuiltInGrain, Codable {
    static let type: GrainType = "knowledge-catalog"
    static let access = AccessPolicy<Self>([
        .query(Find.self, requiring: .tenantReaders), .query(List.self, requiring: .tenantReaders),
    ])
    static let options = GrainOptions(essentialCommands: [Remove.name, Save.name])
    static let key = "knowledge"
    private static let maximumCount = 1_000

    private var collections: [String: KnowledgeInfo] = [:]

    struct Save: GrainCommand {
        typealias Reply = NoReply
        var info: KnowledgeInfo
    }

    struct Remove: GrainCommand {
        typealias Reply = NoReply
        var name: String
    }

    struct Find: GrainQuery {
        typealias Reply = KnowledgeInfo?
        var name: String
    }

    struct List: GrainQuery { typealias Reply = [KnowledgeInfo] }

    static let handlers = Handlers<Self> {
        Command(Save.self) { catalog, save, turn in
            catalog.collections[save.info.name] = save.info
            catalog.collections[save.info.name]?.updatedAt = turn.now
            guard catalog.collections.count <= maximumCount else {
                throw OrchestraError(
                    .quotaExceeded, "A tenant can have at most \(maximumCount) knowledge collections.",
                    nextStep: "Use one collection with metadata, or delete a collection.")
            }
            return NoReply()
        }
        Command(Remove.self) { catalog, remove, turn in
            catalog.collections[remove.name] = nil
            if catalog.collections.isEmpty { turn.deleteState() }
            return NoReply()
        }
        Query(Find.self) { catalog, find in catalog.collections[find.name] }
        Query(List.self) { catalog, _ in catalog.collections.values.sorted { $0.name < $1.name } }
    }
}

extension KnowledgeCollection {
    func catalog() throws(OrchestraError) -> GrainReference<KnowledgeCatalog> {
        try cluster.grain(KnowledgeCatalog.self, key: KnowledgeCatalog.key)
    }

    /// Returns the collection's description.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the collection does not exist.
    func existingInfo() async throws(OrchestraError) -> KnowledgeInfo {
        guard let info = try await catalog().query(KnowledgeCatalog.Find(name: name)).value else {
            throw OrchestraError(
                .notFound, "There is no knowledge collection named \"\(name)\".",
                nextStep: "Create it with `\(command("add", "PATH"))`.")
        }
        return info
    }

    /// Returns the index in the vector store that `info` selects.
    func indexName(_ info: KnowledgeInfo) -> VectorCollection {
        VectorCollection(
            tenant: tenantName, name: "\(name).\(info.usesSecondIndex ? 2 : 1)", dimensions: info.dimensions,
            cluster: cluster)
    }

    /// Checks that a worker has the store in which the collection was written.
    func check(_ store: any VectorStore, against info: KnowledgeInfo) throws(OrchestraError) {
        guard store.name != info.store else { return }
        throw OrchestraError(
            .badConfiguration,
            "The collection \"\(name)\" is in the vector store \"\(info.store)\", but this worker uses \"\(store.name)\".",
            nextStep: "Add its documents again with `\(command("add", "PATH"))`.")
    }

    /// Checks that a worker's embeddings are comparable with those of the collection.
    func check(model: String?, dimensions: Int, against info: KnowledgeInfo) throws(OrchestraError) {
        guard (model, dimensions) != (info.model, info.dimensions) else { return }
        func describe(_ model: String?, _ dimensions: Int) -> String {
            model.map { "\($0) (\(dimensions) dimensions)" } ?? "no embedding model"
        }
        throw OrchestraError(
            .badConfiguration,
            "The collection \"\(name)\" was indexed with \(describe(info.model, info.dimensions)), but this worker uses "
                + "\(describe(model, dimensions)).",
            nextStep: "Run `\(command("reindex"))`, or restore the setting agent.embedding.model.")
    }

    private var tenantName: String? { cluster.tenant.flatMap { $0 == .none ? nil : $0.name } }

    private func command(_ verb: String, _ argument: String? = nil) -> String {
        [ProcessInfo.processInfo.processName, "knowledge", verb, name, argument, tenantName.map { "--tenant \($0)" }]
            .compactMap(\.self).joined(separator: " ")
    }
}
