import OrchestraCore
import OrchestraMembership
import OrchestraSimulation

/// Measures how quickly the cluster converges after nodes join.
enum JoinExperiment {
    /// Returns the seconds from a new node's start until 99.99% of the members know it.
    static func join(nodeCount: Int, seed: UInt64) -> Double {
        let cluster = SimulatedCluster(nodeCount: nodeCount + 1, seed: seed)
        cluster.decodesMessages = false
        let tracker = ConvergenceTracker(condition: { table, cluster in
            table[cluster.nodes[nodeCount].id]?.record.status.isLive == true
        })
        cluster.observer = tracker
        cluster.startTogether(nodeCount)
        cluster.run(until: 3_000_000)
        let start = cluster.time
        let enough = (nodeCount * 9999 + 9999) / 10_000
        cluster.start(nodeCount, generation: 2, seeds: [0, 1, 2])
        cluster.run(until: start + 60_000_000) { _ in tracker.nodes.count >= enough }
        let times = tracker.nodes.values.sorted()
        return times.count < enough ? .infinity : Double(times[enough - 1] - start) / 1_000_000
    }

    /// Starts all nodes within one second and returns the seconds until every node knows all the others.
    static func bootstrap(nodeCount: Int, seed: UInt64) -> Double {
        let cluster = SimulatedCluster(nodeCount: nodeCount, seed: seed)
        cluster.decodesMessages = false
        let tracker = ConvergenceTracker(condition: { table, _ in table.liveSiloCount == nodeCount })
        cluster.observer = tracker
        var random = SeededGenerator(seed: seed)
        for index in 0..<nodeCount {
            cluster.call(at: Int64(random.below(1_000_000))) { $0.start(index, generation: 1, seeds: [0, 1, 2]) }
        }
        cluster.run(until: 120_000_000) { _ in tracker.nodes.count == nodeCount }
        let times = tracker.nodes.values.max() ?? 0
        return tracker.nodes.count < nodeCount ? .infinity : Double(times) / 1_000_000
    }
}

/// Records the time at which each node first publishes a view that satisfies a condition.
final class ConvergenceTracker: SimulationObserver {
    private let condition: (MemberTable, SimulatedCluster) -> Bool
    private(set) var nodes: [Int: Int64] = [:]

    init(condition: @escaping (MemberTable, SimulatedCluster) -> Bool) { self.condition = condition }

    func started(_ node: Int, in cluster: SimulatedCluster) {}

    func stepped(_ node: Int, directives: [MembershipDirective], in cluster: SimulatedCluster) {
        for case .publish in directives
        where nodes[node] == nil && condition(cluster.nodes[node].membership.table, cluster) {
            nodes[node] = cluster.time
        }
    }
}
