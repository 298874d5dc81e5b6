package import OrchestraMembership

/// Checks the protocol's invariants after every simulation step.
///
/// Each violation message includes the invariant's number:
///
/// 1. A node's (generation, incarnation, status) for a member never decreases.
/// 2. Only a member itself raises its incarnation.
/// 3. A dead generation never becomes live again before its tombstone expires.
/// 4. All nodes converge after the faults end. ``FaultRun`` checks this invariant.
/// 5. A running node that most peers can reach is never evicted.
/// 6. Queues and memory use stay bounded.
///
/// The checker keeps its own copy of each node's records, so that a bug in the member table cannot hide a violation.
package final class InvariantChecker: SimulationObserver {
    private struct KnownRecord {
        var generation: UInt64
        var incarnation: UInt32
        var status: MemberStatus
    }

    /// The time for which a node must have been free of faults before its eviction is a violation, in microseconds. It
    /// allows the node to learn of a suspicion and refute it.
    package static let quietPeriod: Int64 = 6_000_000

    package private(set) var violations: [String] = []
    /// The time at which the latest fault affecting each node ends. It is in the future while the fault is active.
    package var disturbedAt: [Int64]
    package private(set) var refutations = 0
    package private(set) var deaths = 0
    package private(set) var stateResets = 0

    private var knownRecords: [[NodeID: KnownRecord]]
    private var raised: [[UInt64: UInt32]]
    private var lastRaised: [UInt32]
    private var lastGeneration: [UInt64]
    private let maximumRumors = MembershipSettings().maximumRumors

    package init(nodeCount: Int) {
        disturbedAt = Array(repeating: 0, count: nodeCount)
        knownRecords = Array(repeating: [:], count: nodeCount)
        raised = Array(repeating: [:], count: nodeCount)
        lastRaised = Array(repeating: 0, count: nodeCount)
        lastGeneration = Array(repeating: 0, count: nodeCount)
    }

    package func started(_ node: Int, in cluster: SimulatedCluster) { knownRecords[node] = [:] }

    package func stepped(_ node: Int, directives: [MembershipDirective], in cluster: SimulatedCluster) {
        let subject = cluster.nodes[node]
        if lastRaised[node] != subject.membership.incarnation || lastGeneration[node] != subject.membership.generation {
            lastRaised[node] = subject.membership.incarnation
            lastGeneration[node] = subject.membership.generation
            let highest = raised[node][lastGeneration[node]] ?? 0
            raised[node][lastGeneration[node]] = max(highest, lastRaised[node])
        }
        for directive in directives {
            switch directive {
            case .changed(let id, let record): check(id, record, at: node, in: cluster)
            case .observed(let observation): count(observation, at: node, in: cluster)
            default: break
            }
        }
        if !directives.isEmpty { checkBounds(at: node, in: cluster) }
    }

    private func report(_ text: String, in cluster: SimulatedCluster) {
        guard violations.count < 20 else { return }
        let entry = "at \(Double(cluster.time) / 1_000_000) s: \(text)"
        violations.append(entry)
        cluster.trace?("VIOLATION \(entry)")
    }

    private func check(_ id: NodeID, _ record: MemberRecord?, at node: Int, in cluster: SimulatedCluster) {
        guard let record else {
            knownRecords[node][id] = nil
            return
        }
        let next = KnownRecord(generation: record.generation, incarnation: record.incarnation, status: record.status)
        defer { knownRecords[node][id] = next }
        let observer = cluster.nodes[node].id
        if let subject = cluster.indexes[id], next.incarnation > raised[subject][next.generation] ?? 0 {
            report("2: \(observer) has incarnation \(next.incarnation) for \(id), which never used it", in: cluster)
        }
        guard let last = knownRecords[node][id] else { return }
        let step = "\(observer) changed its record of \(id) from \(last) to \(next)"
        if next.generation < last.generation { return report("1: \(step)", in: cluster) }
        guard next.generation == last.generation else { return }
        if !last.status.isLive, next.status.isLive { return report("3: \(step)", in: cluster) }
        guard last.status.isLive, next.status.isLive else { return }
        if next.incarnation < last.incarnation { report("1: \(step)", in: cluster) }
        if next.incarnation == last.incarnation, next.status.rawValue < last.status.rawValue {
            report("1: \(step)", in: cluster)
        }
    }

    private func count(_ observation: MembershipObservation, at node: Int, in cluster: SimulatedCluster) {
        switch observation {
        case .refuted: refutations += 1
        case .stateReset:
            stateResets += 1
            knownRecords[node] = [:]
        case .declaredDead(let id, confirmed: true):
            deaths += 1
            guard let subject = cluster.indexes[id], cluster.nodes[subject].state == .running,
                cluster.nodes[node].membership.table[id]?.record.generation
                    == cluster.nodes[subject].membership.generation,
                cluster.time - disturbedAt[subject] >= Self.quietPeriod, isReachableByMost(subject, in: cluster),
                isConsideredLive(node, in: cluster)
            else { return }
            report("5: \(cluster.nodes[node].id) evicted \(id), which was running and undisturbed", in: cluster)
        default: break
        }
    }

    /// Returns whether more than half of the other silos are running, are free of faults and can reach the subject.
    private func isReachableByMost(_ subject: Int, in cluster: SimulatedCluster) -> Bool {
        let peers = cluster.nodes.indices.filter { $0 != subject && cluster.nodes[$0].role == .silo }
        let able = peers.filter { peer in
            cluster.nodes[peer].state == .running && cluster.time - disturbedAt[peer] >= Self.quietPeriod
                && cluster.network.canExchange(peer, subject)
        }
        return able.count * 2 > peers.count
    }

    /// Returns whether any other running node considers this node live. The state of an evicted node is irrelevant,
    /// because the node discards it when it rejoins.
    private func isConsideredLive(_ node: Int, in cluster: SimulatedCluster) -> Bool {
        let own = cluster.nodes[node].membership
        return cluster.nodes.indices.contains { other in
            guard other != node, cluster.nodes[other].state == .running,
                let record = cluster.nodes[other].membership.table[own.id]?.record
            else { return false }
            return record.status.isLive && record.generation == own.generation
        }
    }

    private func checkBounds(at node: Int, in cluster: SimulatedCluster) {
        let subject = cluster.nodes[node]
        if subject.membership.queuedUpdateCount > maximumRumors {
            report(
                "6: \(cluster.nodes[node].id) has \(subject.membership.queuedUpdateCount) queued gossip updates",
                in: cluster)
        }
        if subject.membership.suspicionCount > cluster.nodes.count
            || subject.membership.recentPeerCount > cluster.nodes.count
        {
            report("6: \(cluster.nodes[node].id) tracks more peers than exist", in: cluster)
        }
        if cluster.nodes[node].bytesThisSecond > 512 * 1024 {
            report("6: \(cluster.nodes[node].id) sent more than 512 KiB in a second", in: cluster)
        }
    }
}
