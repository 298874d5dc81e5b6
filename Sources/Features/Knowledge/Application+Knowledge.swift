public import OrchestraAgents
import OrchestraCore
import OrchestraGrains
package import OrchestraKernel
import OrchestraWorkflows
import ServiceContextModule

extension Application {
    /// The built-in feature that provides memory and knowledge.
    package static let knowledge = Application(
        builtInGrains: [MemoryBank.self, KnowledgeCatalog.self, DocumentBucket.self, BucketDirectory.self],
        workflows: [KnowledgeUpdate.self, KnowledgeSearch.self],
        activities: [KnowledgeIndexer.activity, KnowledgeSearch.activity])

    private struct VectorStoreComponent: ApplicationComponent {
        var store: any VectorStore
    }

    /// Returns the application with another store for its knowledge collections than the ``EmbeddedVectorStore``.
    ///
    /// - Parameter store: The store. It takes precedence over the store of an included feature.
    public func usingVectorStore(_ store: any VectorStore) -> Application {
        var application = self
        application.components.insert(VectorStoreComponent(store: store), at: 0)
        return application
    }

    /// The application's vector store, if it has one.
    package var vectorStore: (any VectorStore)? { components(ofType: VectorStoreComponent.self).first?.store }
}

/// A worker's vector store and its cache of memories.
struct Retrieval: Sendable {
    let store: any VectorStore
    let memories = SegmentCache(capacity: 128 << 20)
}

extension Kernel {
    private enum RetrievalKey: ServiceContextKey { typealias Value = Retrieval }

    /// Gives the kernel a vector store, or the embedded store if `store` is `nil`.
    package mutating func use(_ store: (any VectorStore)?) {
        services[RetrievalKey.self] = Retrieval(store: store ?? EmbeddedVectorStore())
    }

    var retrievalServices: Retrieval { services[RetrievalKey.self] ?? Retrieval(store: EmbeddedVectorStore()) }
}
