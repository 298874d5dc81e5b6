import OrchestraCore
import OrchestraMembership
import OrchestraSimulation

/// Impairs some members for a long period and checks that healthy members do not evict each other.
final class ImpairmentExperiment: SimulationObserver {
    enum Impairment: String, CaseIterable {
        case steady = "none"
        case inboundLoss = "80% inbound loss on 1% of nodes"
        case outboundLoss = "80% outbound loss on 1% of nodes"
        case flipFlop = "no inbound traffic for 20 s of every 40 s on 1% of nodes"
        case starved = "paused for 1-4 s of every 5 s on 4% of nodes"
    }

    struct Outcome {
        /// The number of healthy members that a healthy member marked as dead.
        var healthyEvicted = 0
        /// The time and the observing node of each healthy member's first eviction.
        var falseEvictions: [String] = []
        /// The number of generations of impaired members that a healthy member marked as dead.
        var impairedEvictions = 0
        /// The largest number of views that any healthy member published.
        var viewChanges = 0
        /// The mean number of bytes that a healthy member sent per second.
        var meanSent = 0.0
        var meanReceived = 0.0
        var peakSent = 0
    }

    private let impaired: Set<Int>
    private var evicted: Set<Int> = []
    private var falseEvictions: [String] = []
    private var impairedEvictions: Set<Eviction> = []
    private var publications: [Int: Int] = [:]
    private var hasBegun = false

    private struct Eviction: Hashable {
        let node: Int
        let generation: UInt64
    }

    private init(impaired: Set<Int>) { self.impaired = impaired }

    func started(_ node: Int, in cluster: SimulatedCluster) {}

    func stepped(_ node: Int, directives: [MembershipDirective], in cluster: SimulatedCluster) {
        guard hasBegun, !impaired.contains(node) else { return }
        for directive in directives {
            switch directive {
            case .publish: publications[node, default: 0] += 1
            case .changed(let id, let record?):
                guard record.status == .dead, let subject = cluster.indexes[id] else { continue }
                if impaired.contains(subject) {
                    impairedEvictions.insert(Eviction(node: subject, generation: record.generation))
                } else if evicted.insert(subject).inserted {
                    falseEvictions.append(
                        "\(cluster.time / 1_000_000) s: \(cluster.nodes[node].id) marked \(id) as dead")
                }
            default: break
            }
        }
    }

    static func run(_ impairment: Impairment, nodeCount: Int, seconds: Int64, seed: UInt64) -> Outcome {
        let cluster = SimulatedCluster(nodeCount: nodeCount, seed: seed)
        cluster.decodesMessages = false
        var random = SeededGenerator(seed: seed ^ 0x1a)
        let share = impairment == .starved ? 0.04 : 0.01
        let count = impairment == .steady ? 0 : max(1, Int(Double(nodeCount) * share))
        var impaired: Set<Int> = []
        while impaired.count < count { impaired.insert(random.below(nodeCount)) }
        let experiment = ImpairmentExperiment(impaired: impaired)
        cluster.observer = experiment
        cluster.startTogether(nodeCount)
        cluster.run(until: 5_000_000)
        experiment.hasBegun = true
        for index in cluster.nodes.indices { cluster.nodes[index].resetCounters() }
        let end = cluster.time + seconds * 1_000_000
        for node in impaired.sorted() { apply(impairment, to: node, in: cluster, until: end, random: &random) }
        cluster.run(until: end)
        return experiment.outcome(cluster, seconds: seconds)
    }

    private func outcome(_ cluster: SimulatedCluster, seconds: Int64) -> Outcome {
        let healthy = cluster.nodes.indices.filter { !impaired.contains($0) }.map { cluster.nodes[$0] }
        var outcome = Outcome(
            healthyEvicted: evicted.count, falseEvictions: falseEvictions, impairedEvictions: impairedEvictions.count)
        outcome.viewChanges = publications.values.max() ?? 0
        let total = Double(healthy.count) * Double(seconds)
        outcome.meanSent = Double(healthy.reduce(0) { $0 + $1.sentBytes }) / total
        outcome.meanReceived = Double(healthy.reduce(0) { $0 + $1.receivedBytes }) / total
        outcome.peakSent = healthy.map(\.peakBytesPerSecond).max() ?? 0
        return outcome
    }

    private static func apply(
        _ impairment: Impairment, to node: Int, in cluster: SimulatedCluster, until end: Int64,
        random: inout SeededGenerator
    ) {
        switch impairment {
        case .steady: break
        case .inboundLoss: cluster.network.lossIn[node] = 0.8
        case .outboundLoss: cluster.network.lossOut[node] = 0.8
        case .flipFlop:
            var time = cluster.time
            while time < end {
                cluster.call(at: time) { $0.network.lossIn[node] = 1 }
                cluster.call(at: time + 20_000_000) { $0.network.lossIn[node] = 0 }
                time += 40_000_000
            }
        case .starved:
            var time = cluster.time + Int64(random.below(5_000_000))
            while time < end {
                let stop = 1_000_000 + Int64(random.below(3_000_000))
                cluster.call(at: time) { $0.stall(node) }
                cluster.call(at: time + stop) { $0.resume(node) }
                time += 5_000_000
            }
        }
    }
}
