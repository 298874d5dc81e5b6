import OrchestraCore

extension PartitionComponent {
    /// Evaluates a query on another thread than the silo's, after the earlier queries of its tenant.
    ///
    /// - Throws: ``OrchestraError`` with `deadlineExceeded` if the call is abandoned while it waits.
    func offload<Answer: Sendable>(
        _ query: GrainCallRequest, evaluate: @Sendable () async -> Answer
    ) async throws(OrchestraError) -> Answer {
        guard let tenant = query.queuingTenant else { return await executor.offload(evaluate) }
        let answer = await context.queryQueues.runUnlessCancelled(for: tenant) {
            await executor.offload(for: tenant, evaluate)
        }
        guard let answer else { throw .late(query) }
        return answer
    }
}

extension GrainCallRequest {
    /// The tenant in whose queue this query waits. A turn's read has none, because its whole partition waits for it.
    var queuingTenant: Tenant? {
        let tenant = Tenant(owning: grain.key)
        return kind == .query && tenant != .none ? tenant : nil
    }
}
