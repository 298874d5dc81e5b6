import Logging
import OrchestraCore
import OrchestraMembershipNetwork
import OrchestraTransport

/// The services that make a node a member of its cluster.
struct NodeMembership: Sendable {
    /// The peer network. Start it first, so that its port closes last.
    let network: PeerNetwork
    /// The membership service. Start it last, so that it announces the node's departure before the node stops serving.
    let service: MembershipService

    /// Produces the response body of `GET /v1/cluster/members`.
    var members: @Sendable () async throws -> [UInt8] {
        { [service] in try await service.members().json.jsonBytes }
    }
}

extension NodeContext {
    /// Creates the membership services of a node that listens on `listen`.
    ///
    /// The default seeds apply only if neither `cluster.seeds` nor `cluster.join.dns` is set.
    func makeMembership(
        role: NodeRole, generation: Int64, listen: HostAndPort, defaultSeeds seeds: [HostAndPort] = []
    ) throws(OrchestraError) -> NodeMembership {
        let network = try configuration.makeNetwork(
            nodeID: nodeID, generation: generation, role: role, listen: listen, acceptsGossip: true,
            logger: logger("transport"))
        let configured = configuration.optional(ConfigurationKeys.clusterSeeds)
        let names = configuration.optional(ConfigurationKeys.clusterJoinDNS) ?? []
        let service = MembershipService(
            network: network,
            MembershipConfiguration(
                seeds: configured ?? (names.isEmpty ? seeds : []), names: names, version: orchestraVersion),
            logger: logger("membership"))
        return NodeMembership(network: network, service: service)
    }

    /// Creates the node's admin server.
    ///
    /// - Parameters:
    ///   - membership: The node's membership, or `nil` if the node is not a cluster member.
    ///   - isReady: Returns whether the node is ready. Until it is, `GET /health/ready` responds with 503.
    ///   - placement: Produces the body of `GET /v1/cluster/placement`. If `nil`, that path responds with 404.
    func makeAdminServer(
        _ membership: NodeMembership?, isReady: @escaping @Sendable () async throws -> Bool,
        placement: (@Sendable () async throws -> [UInt8])? = nil
    ) -> AdminServer {
        var pages: [String: AdminServer.Page] = [:]
        pages["/metrics"] = AdminServer.Page(metricsPage)
        pages["/health/ready"] = AdminServer.Page {
            guard try await isReady() else {
                throw OrchestraError(.unavailable, "This node is not ready.", nextStep: "Try again shortly.")
            }
            return Array(#"{"status":"ready"}"#.utf8)
        }
        pages["/v1/cluster/members"] = membership.map { AdminServer.Page(make: $0.members) }
        pages["/v1/cluster/placement"] = placement.map { AdminServer.Page(make: $0) }
        return AdminServer(
            listen: configuration[ConfigurationKeys.adminListen], pages: pages, logger: logger("admin"))
    }
}
