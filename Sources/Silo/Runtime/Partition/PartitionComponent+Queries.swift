import OrchestraCore

extension PartitionComponent {
    /// Runs the expensive part of a query after the earlier queries of its tenant.
    ///
    /// Look up the grain's state only inside `work`. Otherwise, each waiting query would keep its own version of the
    /// state in memory, and no limit would count it.
    ///
    /// - Throws: ``OrchestraError`` with `deadlineExceeded` if the call is abandoned while it waits.
    func queue<Answer>(
        _ query: GrainCallRequest, work: () async throws(OrchestraError) -> Answer
    ) async throws(OrchestraError) -> Answer {
        let answer = try await context.queryQueues.runUnlessCancelled(for: query.queuingTenant ?? .none, work)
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
