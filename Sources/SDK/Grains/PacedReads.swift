package import OrchestraCore

/// Lets the reads of each tenant take turns, so that a burst of them waits on this node instead of at a silo.
///
/// A silo receives all calls in the order of their arrival. Thousands of streams that read at once would otherwise be
/// ahead of every call of another tenant.
package struct PacedReads: GrainCallHandler {
    /// The queues of the whole process.
    private static let queues = TenantQueues(concurrency: 16)
    /// The time after which a read that has not returned lets the next one start.
    private static let maximumTurn = Duration.seconds(1)

    private let next: any GrainCallHandler

    package init(next: any GrainCallHandler) {
        self.next = next
    }

    package func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let owner = Tenant(owning: request.grain.key)
        let tenant = owner == .none ? request.caller.homeTenant : owner
        guard tenant != .none, request.isLikelyBriefRead else { return try await next.handle(request) }
        let turn = OneShot<Bool>()
        // Returning from this method cancels the child task, which ends the turn.
        async let _ = takeTurn(for: tenant, user: request.caller.ownerID, announcingTo: turn)
        guard await turn.value(ifCancelled: false) else { throw request.cancellationError }
        return try await next.handle(request)
    }

    private func takeTurn(for tenant: Tenant, user: String?, announcingTo turn: OneShot<Bool>) async throws {
        try await PacedReads.queues.run(for: tenant, user: user) {
            turn.resolve(true)
            // A read that waits for a change or for an unavailable silo must not hold up the others for long.
            try await Task.sleep(for: PacedReads.maximumTurn)
        }
    }
}

extension GrainCallRequest {
    /// Whether the call is a query that normally returns at once. The runtime gives the queries that wait for a change
    /// a longer timeout than the default of 10 seconds.
    fileprivate var isLikelyBriefRead: Bool {
        kind == .query && newerThan == nil && (method == ReadElements.name || timeLeft <= .seconds(10))
    }
}
