import OrchestraCore
public import OrchestraModels
public import OrchestraWorkflows
import Synchronization

/// The built-in workflow that changes a ``KnowledgeCollection``.
///
/// While it runs, its query value `progress` is a ``Progress``.
public struct KnowledgeUpdate: Workflow {
    /// The workflow's name, which is `knowledge-update`.
    public static let name = "knowledge-update"
    /// Administrators start it through ``KnowledgeCollection``.
    public static let isPublic = false
    /// The number of batches that are indexed at the same time.
    private static let concurrency = 4

    /// The work that an update has done so far.
    public struct Progress: Codable, Sendable, Hashable {
        /// The number of units that are complete.
        public var completed: Int
        /// The total number of units.
        public var total: Int
        /// The kind of unit, which is `documents` or `chunks`.
        public var unit: String
    }

    /// The result of an update.
    public struct Report: Codable, Sendable, Hashable {
        /// The number of documents that were new or had changed.
        public var indexed = 0
        /// The number of documents that were skipped because they had not changed.
        public var unchanged = 0
        /// The number of documents that were removed.
        public var removed = 0
        /// The number of chunks that were written.
        public var chunks = 0
        /// The tokens that the embedding model has reported, or `nil` if there were none.
        public var usage: TokenUsage?

        static func + (left: Report, right: Report) -> Report {
            Report(
                indexed: left.indexed + right.indexed, unchanged: left.unchanged + right.unchanged,
                removed: left.removed + right.removed, chunks: left.chunks + right.chunks,
                usage: left.usage + right.usage)
        }
    }

    struct Batch: Codable, Sendable {
        var documents: OffloadedValue<[KnowledgeDocument]>
        var count: Int
    }

    enum Operation: Codable, Sendable {
        case add(batches: [Batch], removal: OffloadedValue<KnowledgeIndexer.Removal>?)
        case remove(removal: OffloadedValue<KnowledgeIndexer.Removal>)
        case reindex
        case delete
        /// Ends an addition with its result. The journal then no longer has the documents, which can be removed later.
        case finish(report: Report)
    }

    var collection: String
    var operation: Operation
    var budget: Budget?

    /// Updates have a low priority, and those of one collection run one at a time.
    public var scheduling: Scheduling {
        if case .finish = operation { return Scheduling() }
        return Scheduling(priority: .low, flowControl: FlowControl(key: collection, concurrency: 1))
    }

    /// Runs the update.
    public func run(_ context: WorkflowContext) async throws -> Report {
        switch operation {
        case .add(let batches, let removal):
            let total = batches.reduce(0) { $0 + $1.count }
            let completed = Mutex(0)
            try report(Progress(completed: 0, total: total, unit: "documents"), context)
            _ = try await perform(.prepare, step: "prepare", context: context)
            let reports = try await context.map(batches, concurrency: KnowledgeUpdate.concurrency) { index, batch in
                let result = try await perform(
                    .index(documents: batch.documents), step: "index \(index + 1)", context: context
                )
                .report
                let count = completed.withLock { count in
                    count += batch.count
                    return count
                }
                try report(Progress(completed: count, total: total, unit: "documents"), context)
                return result
            }
            let cleaned = try await perform(.clean(removal: removal), step: "clean up", context: context).report
            try await context.continueAsNew(
                with: KnowledgeUpdate(collection: collection, operation: .finish(report: reports.reduce(cleaned, +))))
        case .finish(let report): return report
        case .remove(let removal):
            return try await perform(.clean(removal: removal), step: "remove", context: context).report
        case .reindex: return try await reindex(context)
        case .delete: return try await perform(.delete, step: "delete", context: context).report
        }
    }

    private func reindex(_ context: WorkflowContext) async throws -> Report {
        guard let target = try await perform(.prepareCopy, step: "prepare", context: context).target else {
            return Report()
        }
        var result: Report = Report()
        var cursor: String? = nil
        var page: Int = 0
        repeat {
            try report(
                Progress(completed: result.chunks, total: max(target.chunkCount, result.chunks), unit: "chunks"),
                context)
            page += 1
            let outcome = try await perform(.copy(to: target, after: cursor), step: "index \(page)", context: context)
            result = result + outcome.report
            cursor = outcome.next
        } while cursor != nil
        _ = try await perform(.activate(target: target), step: "switch", context: context)
        return result
    }

    private func report(_ progress: Progress, _ context: WorkflowContext) throws {
        try context.setQueryValue(progress, for: "progress")
        context.setCustomStatus("\(progress.completed) of \(progress.total) \(progress.unit)")
    }

    private func perform(
        _ action: KnowledgeIndexer.Action, step: String, context: WorkflowContext
    ) async throws -> KnowledgeIndexer.Outcome {
        try await context.executeActivity(
            KnowledgeIndexer.activity, .init(collection: collection, action: action, budget: budget), step: step,
            timeout: .hours(6))
    }
}

extension KnowledgeUpdate: CleanupWorkflow, AdministrativeWorkflow {
    package var freesStorage: Bool {
        switch operation {
        case .remove, .delete, .finish: true
        case .add, .reindex: false
        }
    }
}
