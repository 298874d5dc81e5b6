/// The live silos of a cluster, as one node's membership sees them.
///
/// The views of different nodes can disagree at any time. Correctness does not depend on them.
package struct SiloView: Sendable, Equatable {
    package struct Silo: Sendable, Hashable {
        package var id: String
        /// The silo's relative share of the partitions. A weight of 0 means that the silo is draining.
        package var weight: UInt32

        package init(id: String, weight: UInt32 = 100) {
            self.id = id
            self.weight = weight
        }
    }

    /// A number that increases with each new view on this node.
    package var version: UInt64
    package var silos: [Silo]

    package init(version: UInt64, silos: [Silo]) {
        self.version = version
        self.silos = silos
    }

    package func silo(_ id: String) -> Silo? { silos.first { $0.id == id } }
}
