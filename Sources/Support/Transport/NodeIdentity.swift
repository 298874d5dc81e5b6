import OrchestraCore

/// The role of a node in the cluster. Agents and gateways are clients, which make calls but own no grains.
package enum NodeRole: UInt8, Sendable, Hashable, CustomStringConvertible {
    case silo = 1
    case agent = 2
    case gateway = 3

    package var description: String {
        switch self {
        case .silo: "silo"
        case .agent: "agent"
        case .gateway: "gateway"
        }
    }
}

/// The identity that a node presents when it opens or accepts a connection.
package struct NodeIdentity: Sendable, Hashable, CustomStringConvertible {
    /// The name of the cluster, as 1 to 100 bytes of UTF-8. Nodes of different clusters reject each other.
    package var clusterName: String
    /// The node's ID, as 1 to 200 bytes of UTF-8. It is unique within the cluster.
    package var nodeID: String
    /// The node's start time in milliseconds, which distinguishes a restarted node from its predecessor.
    package var generation: Int64
    package var role: NodeRole

    package init(clusterName: String = "orchestra", nodeID: String, generation: Int64 = 0, role: NodeRole) {
        self.clusterName = clusterName
        self.nodeID = nodeID
        self.generation = generation
        self.role = role
    }

    package var description: String { "\(role) \(nodeID)" }
}

/// The network address of a node.
package struct HostAndPort: Sendable, Hashable, CustomStringConvertible {
    /// A host name or an IP address, without brackets.
    package var host: String
    package var port: Int

    package init(host: String, port: Int) {
        self.host = host
        self.port = port
    }

    package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

extension HostAndPort {
    /// Parses `host:port` or `[ipv6]:port`. Returns `nil` for any other format.
    package init?(_ text: String) {
        guard let colon = text.lastIndex(of: ":"),
            let port = Int(text[text.index(after: colon)...]), (0...65535).contains(port)
        else { return nil }
        var host = text[..<colon]
        if host.hasPrefix("["), host.hasSuffix("]") {
            host = host.dropFirst().dropLast()
        } else if host.contains(":") {
            return nil
        }
        guard !host.isEmpty, !host.contains(where: { $0.isWhitespace || $0 == "/" || $0 == "," }) else { return nil }
        self.init(host: String(host), port: port)
    }

    /// Whether the address is reachable only from the local machine.
    package var isLoopback: Bool { host.isLoopbackHost }

    /// The address that a client on the same machine uses to reach a server that listens on this address.
    package var connectable: HostAndPort {
        switch host {
        case "0.0.0.0": HostAndPort(host: "127.0.0.1", port: port)
        case "::": HostAndPort(host: "::1", port: port)
        default: self
        }
    }
}
