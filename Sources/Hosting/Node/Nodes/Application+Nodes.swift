import Foundation
import Logging
public import OrchestraAgents
package import OrchestraAssembly
import OrchestraCore
import OrchestraTransport

extension Application {
    /// Creates a silo, which owns a share of the cluster's partitions and runs their grains and workflows.
    ///
    /// - Parameter settings: Configuration values by key, such as `silo.partitions`. They override `ORCHESTRA_*`
    ///   variables and `orchestra.json`.
    /// - Returns: A node to run in a service group.
    /// - Throws: An error if the configuration or the application's definitions are invalid.
    public func silo(_ settings: [String: String] = [:]) throws -> Node {
        try .silo(of: assembledForNodes(), NodeContext(role: "silo", settings))
    }

    /// Creates a worker, which runs the agents and activities of the pool that `agent.pool` names.
    ///
    /// - Parameter settings: Configuration values by key, such as `agent.pool`. They override `ORCHESTRA_*` variables
    ///   and `orchestra.json`.
    /// - Returns: A node to run in a service group.
    /// - Throws: An error if the configuration or the application's definitions are invalid.
    public func worker(_ settings: [String: String] = [:]) throws -> Node {
        try .worker(of: assembledForNodes(), NodeContext(role: "agent", settings))
    }

    /// Creates a gateway, which serves the HTTP API on the address in `gateway.listen`.
    ///
    /// - Parameter settings: Configuration values by key, such as `gateway.listen`. They override `ORCHESTRA_*`
    ///   variables and `orchestra.json`.
    /// - Returns: A node to run in a service group.
    /// - Throws: An error if the configuration or the application's definitions are invalid.
    public func gateway(_ settings: [String: String] = [:]) throws -> Node {
        try .gateway(of: assembledForNodes(), NodeContext(role: "gateway", settings))
    }

    /// Creates a complete cluster in this process, with one silo, one worker for each pool, and one gateway.
    ///
    /// ```swift
    /// let node = try Shop.application.standalone()
    /// let services: [any Service] = [node, MyWebServer(shop: node.client)]
    /// try await ServiceGroup(services: services, gracefulShutdownSignals: [.sigterm], logger: logger).run()
    /// ```
    ///
    /// The cluster also runs the local broker and schema registry, unless `kafka.bootstrap.servers` and `registry.url`
    /// name external ones. It stores its data in `data.dir`. Only the gateway listens on its configured address. The
    /// other nodes use free loopback ports.
    ///
    /// - Parameter settings: Configuration values by key, such as `data.dir`. They override `ORCHESTRA_*` variables and
    ///   `orchestra.json`.
    /// - Returns: A single node that runs the whole cluster.
    /// - Throws: An error if the configuration or the application's definitions are invalid.
    public func standalone(_ settings: [String: String] = [:]) throws -> Node {
        let application = try assembledForNodes()
        // Reserve the ports first, because the other nodes need these addresses before the servers start.
        let ports = try (0..<3).map { _ in try PortReservation.reserveFree(host: "127.0.0.1") }
        let kafka = "\(ports[0].address)"
        let registry = "\(ports[1].address)"
        let silo = "\(ports[2].address)"
        let inner = [
            "broker.listen": kafka, "registry.listen": registry, "silo.listen": silo, "cluster.seeds": silo,
            "cluster.listen": "127.0.0.1:0", "admin.listen": "127.0.0.1:0",
        ]
        func context(_ role: String, _ more: [String: String] = [:]) throws -> NodeContext {
            try NodeContext(role: role, settings.merging(inner.merging(more) { $1 }) { $1 })
        }
        let given = try context("silo").configuration
        let hasKafka = given.optional(ConfigurationKeys.kafkaBootstrapServers) != nil
        let hasRegistry = given.optional(ConfigurationKeys.registryURL) != nil
        var outer: [String: String] = [:]
        if !hasKafka { outer["kafka.bootstrap.servers"] = kafka }
        if !hasRegistry { outer["registry.url"] = "http://\(registry)" }
        var nodes: [Node] = []
        if !hasKafka || !hasRegistry {
            nodes.append(
                try .broker(of: application, context("broker"), runsKafka: !hasKafka, runsRegistry: !hasRegistry))
        }
        let main = try Node.silo(of: application, context("silo", outer))
        nodes.append(main)
        for pool in application.pools {
            let names = ["agent.pool": pool.name, "node.id": "agent-\(pool)"]
            nodes.append(try .worker(of: application, context("agent", outer.merging(names) { $1 })))
        }
        nodes.append(try .gateway(of: application, context("gateway", outer)))
        return Node(
            name: main.name, client: main.client, services: nodes,
            ready: { [nodes] in
                var addresses: [String: String] = [:]
                for node in nodes { addresses.merge(try await node.ready()) { first, _ in first } }
                return addresses
            }, close: { withExtendedLifetime(ports) {} })
    }
}

extension AssembledApplication {
    /// Creates the local broker and registry of a data directory on free loopback ports, for a single command.
    package func temporaryBroker(in directory: DataDirectory, runsKafka: Bool, runsRegistry: Bool) throws -> Node {
        var settings = ["data.dir": directory.path]
        for key in ["broker.listen", "registry.listen", "admin.listen"] { settings[key] = "127.0.0.1:0" }
        return try .broker(
            of: self, NodeContext(role: "broker", settings), runsKafka: runsKafka, runsRegistry: runsRegistry)
    }
}

extension NodeContext {
    /// Creates a context in which `settings` override all other configuration sources.
    fileprivate init(role: String, _ settings: [String: String]) throws {
        let flags = settings.sorted { $0.key < $1.key }.map {
            ConfigurationFlag(key: $0.key, spelling: "setting", text: $0.value)
        }
        self.init(role: role, configuration: try ConfigurationLoader(flags: flags).load(), logger: Logger(label: role))
    }
}
