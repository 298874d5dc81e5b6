import OrchestraAgents
import OrchestraCore
package import OrchestraGrains
package import OrchestraKernel
package import OrchestraWorkflows

/// The built-in grains, workflows and activities of memory and knowledge.
package enum KnowledgeParts {
    package static let grains: [any Grain.Type] = [
        MemoryBank.self, KnowledgeCatalog.self, DocumentBucket.self, BucketDirectory.self,
    ]
    package static let workflows: [any Workflow.Type] = [KnowledgeUpdate.self, KnowledgeSearch.self]
    package static let activities: [any AnyActivity] = [KnowledgeIndexer.activity, KnowledgeSearch.activity]
}

/// A worker's vector store and its cache of memories.
struct Retrieval: Sendable {
    let store: any VectorStore
    let memories = SegmentCache(capacity: 128 << 20)
}

extension Kernel {
    /// Gives the kernel a vector store, or the embedded store if `store` is `nil`.
    package mutating func use(_ store: (any VectorStore)?) {
        retrieval = Retrieval(store: store ?? EmbeddedVectorStore())
    }

    var retrievalServices: Retrieval { retrieval as? Retrieval ?? Retrieval(store: EmbeddedVectorStore()) }
}
