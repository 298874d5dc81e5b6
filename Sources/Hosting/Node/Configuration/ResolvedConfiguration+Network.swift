package import Logging
package import OrchestraCore
package import OrchestraTransport

extension ResolvedConfiguration {
    /// The names that this cluster uses in Kafka and in the schema registry.
    package var clusterNames: ClusterNames {
        ClusterNames(cluster: self[ConfigurationKeys.clusterName], prefix: optional(ConfigurationKeys.kafkaPrefix))
    }

    /// The HTTP headers that authenticate with a gateway. Empty if `gateway.key` is not set.
    package var gatewayCredentials: [(name: String, value: String)] {
        optional(ConfigurationKeys.gatewayKey).map { [(name: "authorization", value: "Bearer \($0)")] } ?? []
    }

    /// Creates a node's peer network from the `cluster.*` keys.
    ///
    /// Pass `nil` for `listen` if the node only makes outgoing connections. Set `acceptsGossip` if the node is a
    /// cluster member.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if only some of the TLS keys are set, or if their files
    ///   cannot be used.
    package func makeNetwork(
        nodeID: String, generation: Int64 = 0, role: NodeRole, listen: HostAndPort? = nil,
        acceptsGossip: Bool = false, logger: Logger
    ) throws(OrchestraError) -> PeerNetwork {
        let identity = NodeIdentity(
            clusterName: self[ConfigurationKeys.clusterName], nodeID: nodeID, generation: generation, role: role)
        return try PeerNetwork(
            PeerNetworkConfiguration(
                identity: identity, listen: listen, advertise: optional(ConfigurationKeys.clusterAdvertise),
                secret: optional(ConfigurationKeys.clusterSecret).flatMap { ClusterSecret($0) }, tls: tlsFiles()),
            acceptsGossip: acceptsGossip, logger: logger)
    }

    func tlsFiles() throws(OrchestraError) -> TLSFiles? {
        let keys = [
            ConfigurationKeys.clusterTLSCertificate, ConfigurationKeys.clusterTLSKey, ConfigurationKeys.clusterTLSTrust,
        ]
        let paths = keys.compactMap { optional($0) }
        guard !paths.isEmpty else { return nil }
        guard paths.count == keys.count else {
            let missing = keys.filter { optional($0) == nil }.map(\.description.name).joined(separator: " and ")
            throw OrchestraError(
                .badConfiguration, "The TLS configuration for cluster connections is incomplete: \(missing) not set.",
                nextStep: "Set all of cluster.tls.certificate, cluster.tls.key and cluster.tls.trust, or none of them.")
        }
        return TLSFiles(certificate: paths[0], key: paths[1], trustRoots: paths[2])
    }
}
