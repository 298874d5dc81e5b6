import OrchestraMembership
import OrchestraSimulation

/// Splits the network in half for two minutes and measures how quickly the views converge after the split and after
/// healing.
enum PartitionExperiment {
    struct Outcome {
        /// The time until each half evicted the other, in seconds.
        var splitTime: Double
        /// The time from healing until all nodes agreed, in seconds.
        var healed: Double
    }

    static func run(nodeCount: Int, seed: UInt64) -> Outcome {
        let cluster = SimulatedCluster(nodeCount: nodeCount, seed: seed)
        cluster.decodesMessages = false
        cluster.startTogether(nodeCount)
        cluster.run(until: 4_000_000 + Int64(seed % 8) * 137_000)
        let half = nodeCount / 2
        for node in 0..<half { cluster.network.group[node] = 1 }
        let start = cluster.time
        let end = start + 120_000_000
        let isSplit = cluster.run(until: end) { cluster in
            cluster.nodes.indices.allSatisfy { node in
                cluster.nodes[node].membership.view.silos.count == (node < half ? half : nodeCount - half)
            }
        }
        let splitTime = isSplit ? Double(cluster.time - start) / 1_000_000 : .infinity
        cluster.run(until: end)
        cluster.network.heal()
        let healing = cluster.time
        let isHealed = cluster.run(until: healing + 300_000_000) { $0.isAgreed }
        return Outcome(
            splitTime: splitTime, healed: isHealed ? Double(cluster.time - healing) / 1_000_000 : .infinity)
    }
}
