import OrchestraMembershipNetwork
package import OrchestraTransport

extension Node {
    /// Creates a node that only takes part in cluster membership.
    package static func member(_ context: NodeContext, role: NodeRole) throws -> Node {
        let membership = try context.makeMembership(
            role: role, generation: try context.nextGeneration(),
            listen: context.configuration[ConfigurationKeys.clusterListen])
        let admin = context.makeAdminServer(membership, isReady: { try await membership.service.members().joined })
        return Node(
            name: context.nodeID, services: [membership.network, admin, membership.service],
            ready: {
                try await membership.service.waitUntilJoined()
                return ["admin": "http://\(try await admin.address())"]
            })
    }
}
