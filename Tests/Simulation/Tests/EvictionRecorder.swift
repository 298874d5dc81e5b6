import OrchestraMembership
import OrchestraSimulation

/// Records the deaths that healthy nodes observe in a cluster with one impaired node.
final class EvictionRecorder: SimulationObserver {
    private let impaired: Int
    /// A description of each time that a healthy node marked another healthy node as dead.
    private(set) var falseEvictions: [String] = []
    /// The number of times that a healthy node marked the impaired node as dead.
    private(set) var impairedEvictions = 0

    init(except impaired: Int) { self.impaired = impaired }

    func started(_ node: Int, in cluster: SimulatedCluster) {}

    func stepped(_ node: Int, directives: [MembershipDirective], in cluster: SimulatedCluster) {
        guard node != impaired else { return }
        for case .changed(let id, let record?) in directives where record.status == .dead {
            if cluster.indexes[id] == impaired {
                impairedEvictions += 1
            } else {
                falseEvictions.append("\(cluster.nodes[node].id) marked \(id) as dead at \(cluster.time) µs")
            }
        }
    }
}
