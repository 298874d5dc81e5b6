import OrchestraCore

/// A node's neighbours: its successors and predecessors on several pseudo-random rings of all live members.
///
/// Each ring orders the members by a hash of their keys. With high probability, the union of a few such rings is an
/// expander graph, so a gossip update reaches all members in O(log N) hops while each node keeps O(log N) connections.
/// Every member is probed, because it is the successor of another member on every ring. The rings depend only on the
/// set of members, so nodes that know the same members agree on every edge.
///
/// The design follows Suresh et al., "Stable and Consistent Membership at Scale with Rapid", 2018. Unlike Rapid, it
/// uses undirected edges and does not require consensus on N.
struct Expander: Sendable {
    private let ownKey: UInt64
    private var successors: [NodeID?] = []
    private var predecessors: [NodeID?] = []
    /// The distinct neighbours, in ring order. The same members always produce the same list.
    private(set) var neighbours: [NodeID] = []

    init(of id: NodeID) { ownKey = id.key }

    func contains(_ id: NodeID) -> Bool { neighbours.contains(id) }

    /// The distance from this node to another on a ring, clockwise.
    @inline(__always)
    private func distance(to key: UInt64, ring: Int) -> UInt64 {
        let salt = UInt64(ring + 1) &* 0x9e37_79b9_7f4a_7c15
        return mixed(key ^ salt) &- mixed(ownKey ^ salt)
    }

    /// Updates the rings for a new live member and returns whether the neighbours changed.
    mutating func insert(_ id: NodeID, table: MemberTable, ringCount: Int) -> Bool {
        guard ringCount == successors.count, !Self.isMesh(table, ringCount) else {
            return rebuild(table: table, ringCount: ringCount)
        }
        var changed = false
        for ring in 0..<ringCount {
            let place = distance(to: id.key, ring: ring)
            if successors[ring].map({ place < distance(to: $0.key, ring: ring) }) ?? true {
                successors[ring] = id
                changed = true
            }
            if predecessors[ring].map({ place > distance(to: $0.key, ring: ring) }) ?? true {
                predecessors[ring] = id
                changed = true
            }
        }
        if changed { refresh() }
        return changed
    }

    /// Updates the rings for a member that is no longer live and returns whether the neighbours changed.
    mutating func remove(_ id: NodeID, table: MemberTable, ringCount: Int) -> Bool {
        guard neighbours.contains(id) || ringCount != successors.count || Self.isMesh(table, ringCount) else {
            return false
        }
        return rebuild(table: table, ringCount: ringCount)
    }

    /// Returns whether the cluster is small enough to be a full mesh, in which all members are neighbours.
    private static func isMesh(_ table: MemberTable, _ ringCount: Int) -> Bool {
        table.liveCount <= 2 * ringCount + 1
    }

    /// Recomputes all rings in one pass over the live members and returns whether the neighbours changed.
    mutating func rebuild(table: MemberTable, ringCount: Int) -> Bool {
        let before = neighbours
        var nearest = [(distance: UInt64, id: NodeID?)](repeating: (.max, nil), count: ringCount)
        var farthest = [(distance: UInt64, id: NodeID?)](repeating: (0, nil), count: ringCount)
        table.forEachUnordered { entry in
            let id = entry.record.id
            guard entry.record.status.isLive, id.key != ownKey else { return }
            for ring in 0..<ringCount {
                let place = distance(to: id.key, ring: ring)
                if place < nearest[ring].distance { nearest[ring] = (place, id) }
                if place > farthest[ring].distance { farthest[ring] = (place, id) }
            }
        }
        successors = nearest.map(\.id)
        predecessors = farthest.map(\.id)
        refresh()
        if Self.isMesh(table, ringCount) {
            var all: [NodeID] = []
            table.forEachUnordered { entry in
                if entry.record.status.isLive, entry.record.id.key != ownKey { all.append(entry.record.id) }
            }
            neighbours = all.sorted()
            // Clearing the rings forces a rebuild when the cluster outgrows the mesh.
            successors = []
        }
        return neighbours != before
    }

    private mutating func refresh() {
        neighbours.removeAll(keepingCapacity: true)
        for case let id? in successors where !neighbours.contains(id) { neighbours.append(id) }
        for case let id? in predecessors where !neighbours.contains(id) { neighbours.append(id) }
    }
}
