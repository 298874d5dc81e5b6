import OrchestraCore

/// The name of a node, unique in its cluster, with the 64-bit key that places it on the rings of the ``Expander``
/// and in the buckets of the ``MemberTable``.
///
/// The key is an FNV-1a hash with a final mixing step. It is the same in every process, which keeps replay
/// deterministic.
package struct NodeID: Hashable, Sendable, Comparable, CustomStringConvertible {
    /// The node's name, which has 1 to 200 bytes of UTF-8.
    package let name: String
    package let key: UInt64

    package init(_ name: String) {
        self.name = name
        key = mixed(fnv1a64(name.utf8))
    }

    package static func == (left: NodeID, right: NodeID) -> Bool { left.key == right.key && left.name == right.name }
    package static func < (left: NodeID, right: NodeID) -> Bool { left.name < right.name }
    package func hash(into hasher: inout Hasher) { hasher.combine(key) }
    package var description: String { name }
}

/// The address on which a node listens.
package struct NodeAddress: Hashable, Sendable, CustomStringConvertible {
    /// A host name or an IP address without brackets, which has 1 to 255 bytes of UTF-8.
    package let host: String
    package let port: UInt16

    package init(host: String, port: UInt16) {
        self.host = host
        self.port = port
    }

    package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// A hash of the address that is the same in every process.
    var key: UInt64 { NodeID(host).key ^ mixed(UInt64(port)) }
}

/// A member's role. Agents and gateways are clients, which are listed and probed but are not part of the view of silos.
package enum MemberRole: UInt8, Sendable, CaseIterable {
    case silo = 1
    case agent = 2
    case gateway = 3
}
