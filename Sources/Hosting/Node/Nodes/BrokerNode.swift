import OrchestraAgents
package import OrchestraAssembly
package import OrchestraCore
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle

#if LocalBroker
    import OrchestraLocalBroker
    import OrchestraLocalRegistry
#endif

extension Node {
    /// Creates a node that runs the local Kafka-compatible broker, the local schema registry, or both.
    ///
    /// The broker creates an external topic of the application when a producer first writes to it.
    package static func broker(
        of application: AssembledApplication, _ context: NodeContext, runsKafka: Bool = true, runsRegistry: Bool = true
    ) throws -> Node {
        #if LocalBroker
            let address = context.configuration[ConfigurationKeys.brokerListen]
            try context.directory.make(context.directory.brokerDirectory)
            var configuration = LocalBrokerConfiguration(
                dataDirectory: context.directory.brokerDirectory, host: address.host, port: address.port)
            configuration.syncsToDisk = context.configuration[ConfigurationKeys.brokerFsync] == "on"
            configuration.transactionalIDExpiration =
                context.configuration[ConfigurationKeys.brokerTransactionalIDExpiration]
            configuration.autoCreatedTopics = Set(application.definition.topics.map(\.topic))
            let broker = try LocalBroker(configuration, logger: context.logger("broker"))
            var services: [any Service] = runsKafka ? [broker] : []
            var registry: LocalRegistry?
            let registryAddress = context.configuration[ConfigurationKeys.registryListen]
            if runsRegistry {
                // The registry stores its schemas in the broker's database, even if the broker itself is not running.
                let local = try LocalRegistry(
                    database: broker.database, host: registryAddress.host, port: registryAddress.port,
                    logger: context.logger("registry"))
                services.append(local)
                registry = local
            }
            let admin = context.makeAdminServer(nil, isReady: { true })
            services.append(admin)
            return Node(
                name: context.nodeID,
                services: services,
                ready: { [registry] in
                    var addresses = ["admin": "http://\(try await admin.address())"]
                    if runsKafka {
                        addresses["kafka"] = "\(HostAndPort(host: address.host, port: try await broker.boundPort()))"
                    }
                    if let registry {
                        let port = try await registry.boundPort()
                        addresses["registry"] = "http://\(HostAndPort(host: registryAddress.host, port: port))"
                    }
                    return addresses
                })
        #else
            throw OrchestraError.localBrokerIsNotBuilt
        #endif
    }
}

extension OrchestraError {
    /// The error for using the local broker or registry in a program that was built without them.
    package static let localBrokerIsNotBuilt = OrchestraError(
        .badConfiguration, "This program was built without the local broker and schema registry.",
        nextStep: "Set kafka.bootstrap.servers and registry.url, or build with the package trait LocalBroker.")
}
