import ArgumentParser
import OrchestraNode

/// The flags that all nodes except the broker share.
struct NodeOptions: ParsableArguments {
    @Option(help: ArgumentHelp("The node's name, unique in the cluster (node.id).", valueName: "name"))
    var nodeID: String?

    @Option(
        name: .customLong("seed"), parsing: .singleValue,
        help: ArgumentHelp(
            "A node through which to join the cluster. May be repeated (cluster.seeds).", valueName: "host:port"))
    var seeds: [String] = []

    @Option(
        help: ArgumentHelp("A DNS name that resolves to seed nodes (cluster.join.dns).", valueName: "host:port"))
    var joinDNS: String?

    @Option(
        help: ArgumentHelp(
            "The address that serves health checks, metrics and membership (admin.listen).", valueName: "host:port"))
    var adminListen: String?

    var flags: [ConfigurationFlag?] {
        [
            .init(ConfigurationKeys.nodeID, spelling: "--node-id", value: nodeID),
            .init(
                ConfigurationKeys.clusterSeeds, spelling: "--seed",
                value: seeds.isEmpty ? nil : seeds.joined(separator: ",")),
            .init(ConfigurationKeys.clusterJoinDNS, spelling: "--join-dns", value: joinDNS),
            .init(ConfigurationKeys.adminListen, spelling: "--admin-listen", value: adminListen),
        ]
    }
}

/// The listening address of a node that is not a silo.
struct ClientNodeOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "The address for failure detection probes from other nodes (cluster.listen).", valueName: "host:port"))
    var listenNode: String?

    var flags: [ConfigurationFlag?] {
        [.init(ConfigurationKeys.clusterListen, spelling: "--listen-node", value: listenNode)]
    }
}
