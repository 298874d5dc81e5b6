import OrchestraMembershipNetwork

/// Reports whether a worker's process is alive, according to gossip.
///
/// Thousands of tasks can ask about the same worker, so the member list is cached briefly.
actor WorkerLiveness {
    private static let cacheLifetime = Duration.milliseconds(250)

    private let membership: MembershipService
    private var members: [String: ClusterMembers.Member] = [:]
    private var expiry = ContinuousClock.now

    init(_ membership: MembershipService) { self.membership = membership }

    /// Returns whether the process is alive, or `nil` if gossip has not reported it or reports it as dead.
    ///
    /// A process that was wrongly declared dead returns with a new generation, so only its start time identifies it.
    func isAlive(_ worker: String, startTime: Int64) async -> Bool? {
        if expiry <= .now {
            expiry = .now + WorkerLiveness.cacheLifetime
            // If the members are unavailable, the previous list stays in use.
            if let current = try? await membership.members().members {
                members = Dictionary(current.map { ($0.id, $0) }) { $0.generation > $1.generation ? $0 : $1 }
            }
        }
        guard let member = members[worker], let known = member.startTime, known >= startTime else { return nil }
        guard known == startTime else { return false }
        return ["alive", "suspect"].contains(member.status) ? true : nil
    }
}
