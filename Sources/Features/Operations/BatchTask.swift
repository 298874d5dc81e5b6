import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge
import OrchestraSessions
import OrchestraWorkflows

/// One step of a ``BatchOperation``, which a worker performs.
enum BatchTask: Codable, Sendable {
    case count(sweeps: [Sweep])
    case apply(sweep: Sweep, after: GrainSearch.Place?)
    /// Ends a user's grants, and deletes the user's session and private memories.
    case deleteOwnGrains(of: String)
    case deleteKnowledge

    struct Outcome: Codable, Sendable {
        var report = BatchOperation.Report()
        var next: GrainSearch.Place?
    }

    /// A worker sends the commands of two pages for each tenant at a time, which bounds the memory of their calls.
    private static let pageQueues = TenantQueues(concurrency: 2)

    static let activity = Activity("orchestra.batch") { (task: BatchTask, context) -> Outcome in
        do {
            return try await task.perform(context)
        } catch let error as OrchestraError {
            throw error.retryableIfTimedOut
        }
    }

    private func perform(_ context: ActivityContext) async throws -> Outcome {
        let cluster = context.cluster
        let tenant = Tenant(owning: context.workflowID)
        var outcome = Outcome()
        switch self {
        case .count(let sweeps):
            for sweep in sweeps { outcome.report.matched += try await sweep.count(cluster) }
        case .apply(let sweep, let cursor):
            let requestID = "batch-" + shortDigest(of: context.idempotencyKey)
            let page = try await BatchTask.pageQueues.run(for: tenant) {
                try await sweep.apply(after: cursor, requestID: requestID, cluster)
            }
            outcome.report = page.report
            outcome.next = page.next
        case .deleteOwnGrains(let name):
            try await cluster.revokeGrants(of: name)
            for user in Caller.identities(named: name, in: tenant) {
                let session = try GrainID(type: SessionAddress.grainType, key: SessionAddress.key(of: user))
                try await cluster.erase(.everything, in: session)
                let memories = tenant.key(MemoryScope.user.key(for: user))
                try await cluster.erase(.everything, in: GrainID(type: MemoryAddress.grainType, key: memories))
            }
        case .deleteKnowledge:
            for collection in try await cluster.knowledgeCollections() {
                _ = try await cluster.knowledge(collection.name).delete().result()
            }
        }
        return outcome
    }
}
