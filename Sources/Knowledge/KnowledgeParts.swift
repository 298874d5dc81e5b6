import OrchestraAgents
package import OrchestraCore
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

extension OrchestraClient {
    /// Throws `forbidden` if a direct caller lacks the permission. Calls from application code are not checked.
    package func require(_ permission: Caller.Permission, to action: String) throws(OrchestraError) {
        guard caller.isDirect, !caller.has(permission), !caller.has(.manage) else { return }
        throw OrchestraError(
            .forbidden, "You need the scope workflows:\(permission.rawValue) to \(action).",
            nextStep: "Use a key or a token with that scope.")
    }
}
