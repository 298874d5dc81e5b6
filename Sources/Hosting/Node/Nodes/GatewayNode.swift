import Foundation
import Logging
import OrchestraAgents
package import OrchestraAssembly
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraMembershipNetwork
import OrchestraSessions
import OrchestraSilo
import OrchestraTLS
import OrchestraTransport
import OrchestraWorkflows

extension Node {
    /// Creates a gateway node, which serves the application's HTTP API.
    package static func gateway(of application: AssembledApplication, _ context: NodeContext) throws -> Node {
        let address = context.configuration[ConfigurationKeys.gatewayListen]
        let generation = try context.nextGeneration()
        let http = HTTPClient()
        let producer = try Producer(context.kafka, logger: context.logger("producer"))
        let membership = try context.makeMembership(
            role: .gateway, generation: generation, listen: context.configuration[ConfigurationKeys.clusterListen],
            defaultSeeds: context.configuration[ConfigurationKeys.gatewaySilos])
        let partitionCount = Int32(context.configuration[ConfigurationKeys.siloPartitions])
        let silos = try ClusterSilos(
            nodeID: context.nodeID, membership: membership.service,
            configured: context.configuration.configuredSilos, partitionCount: partitionCount)
        let calls = CallClient(network: membership.network, peers: silos.addresses)
        silos.use(calls)
        var configuration = GatewayConfiguration(
            host: address.host, port: address.port, nodeID: context.nodeID, partitionCount: partitionCount,
            kafka: context.kafka)
        let mode = context.configuration[ConfigurationKeys.gatewayAuthMode]
        configuration.isOpen = mode == "open" || mode == "auto" && address.isLoopback
        configuration.isOpenToProxies = mode == "open"
        let names = Set(context.configuration.optional(ConfigurationKeys.gatewayHosts) ?? [])
        // A gateway that requires API keys needs no host check, because a third-party web page has no key.
        configuration.browsers = OriginPolicy(
            names: configuration.isOpen ? names : nil,
            origins: Set(context.configuration.optional(ConfigurationKeys.gatewayOrigins) ?? []))
        configuration.tls = try context.configuration.gatewayTLS(context.logger("gateway"))
        configuration.issuer = try context.configuration.tokenIssuer(http, context.logger("tokens"))
        let rate = context.configuration[ConfigurationKeys.gatewayRate]
        configuration.limits.requestsPerSecond = rate > 0 ? rate : nil
        configuration.spans = context.spans
        configuration.agents = application.agents
        configuration.helperAgents = application.helperAgents
        configuration.pools = application.routes.mapValues(\.pool)
        // Do not expose the runtime's own grains. They hold payments, limits and other callers' conversations.
        let own = Set([WorkflowGrain.type] + application.internalGrains.map { $0.type })
        configuration.grains = application.grainMethods.filter { !own.contains($0.key) }
        configuration.blobStore = context.configuration.makeBlobStore()
        configuration.blobMemoryLimit = context.configuration[ConfigurationKeys.blobsMemoryBytes]
        let client = OrchestraClient(handler: silos, blobStore: configuration.blobStore)
        configuration.extensions = application.definition.gatewayExtensions
        configuration.extensionSettings = context.configuration[ConfigurationKeys.extensions]
        configuration.webhooks = context.configuration.webhookPolicy
        configuration.version = orchestraVersion
        if let supervisor = context.supervisor {
            configuration.killProcess = { name in supervisor.send(.kill(name)) }
        }
        let monitor = try IntegrityMonitor(
            context.kafka, registry: SchemaRegistryClient(context.configuration, http: http),
            logger: context.logger("gateway"))
        configuration.clusterProblem = { monitor.unavailableReason }
        let scheme = configuration.tls == nil ? "http" : "https"
        let gateway = Gateway(
            configuration,
            producer: producer, codec: context.makeCodec(http: http), calls: silos,
            workflows: application.workflows, siloUnavailableReason: { silos.unavailableReason },
            members: { try await membership.service.members() },
            placement: { try await silos.placement() }, metricsPage: context.metricsPage,
            logger: context.logger("gateway"))
        return Node(
            name: context.nodeID, client: client,
            services: [
                IntegrityService(monitor: monitor), membership.network, calls, gateway, silos, membership.service,
                BlobService(context: context, cluster: client),
            ],
            ready: {
                let port = try await gateway.boundPort()
                while !gateway.isReady { try await Task.sleep(for: .milliseconds(20)) }
                return ["gateway": "\(scheme)://\(HostAndPort(host: address.host, port: port))"]
            },
            close: {
                await producer.close(timeout: .seconds(5))
                await monitor.close()
                await http.close()
            })
    }
}

extension ResolvedConfiguration {
    var webhookPolicy: WebhookPolicy {
        WebhookPolicy(internalHosts: optional(ConfigurationKeys.webhookInternalHosts) ?? [])
    }

    /// Returns the gateway's TLS context, or `nil` if the gateway serves plain HTTP.
    fileprivate func gatewayTLS(_ logger: Logger) throws(OrchestraError) -> RenewedContexts<TLSContext>? {
        let files = [ConfigurationKeys.gatewayTLSCertificate, ConfigurationKeys.gatewayTLSKey].compactMap {
            optional($0)
        }
        guard !files.isEmpty else { return nil }
        guard files.count == 2 else {
            throw OrchestraError(
                .badConfiguration, "HTTPS requires both a certificate and its private key.",
                nextStep: "Set both gateway.tls.certificate and gateway.tls.key, or neither.")
        }
        do throws(TLSError) {
            return try RenewedContexts { () throws(TLSError) in
                try TLSContext(publicCertificate: files[0], key: files[1])
            } failed: { error in
                logger.warning(
                    "Cannot reload the HTTPS certificate and key. New connections use the previously loaded files",
                    metadata: ["certificate": "\(files[0])", "key": "\(files[1])", "reason": "\(error)"])
            }
        } catch {
            throw OrchestraError(
                .badConfiguration, "Cannot use \(files[0]) and \(files[1]) for HTTPS: \(error)",
                nextStep: "Provide a certificate and its private key as PEM files.", cause: error)
        }
    }

    /// Returns the JWT issuer that the gateway trusts, or `nil` if none is configured.
    fileprivate func tokenIssuer(_ http: HTTPClient, _ logger: Logger) throws(OrchestraError) -> TokenIssuer? {
        let keys = [
            ConfigurationKeys.gatewayJWTKeys, ConfigurationKeys.gatewayJWTIssuer, ConfigurationKeys.gatewayJWTAudience,
        ]
        let values = keys.compactMap { optional($0) }
        guard !values.isEmpty else { return nil }
        guard values.count == keys.count else {
            throw OrchestraError(
                .badConfiguration, "JWT authentication requires public keys, an issuer and an audience.",
                nextStep: "Set all of gateway.jwt.keys, gateway.jwt.issuer and gateway.jwt.audience, or none of them.")
        }
        let location = values[0]
        return TokenIssuer(values[1], audience: values[2], logger: logger) {
            guard location.contains("://") else { return Array(try Data(contentsOf: URL(fileURLWithPath: location))) }
            let response = try await http.send(HTTPRequest(url: location))
            guard response.status == 200 else {
                throw OrchestraError(.unavailable, "\(location) responded with status \(response.status).")
            }
            return response.body
        }
    }

    /// The value of `gateway.silos`. Its default is ignored if seeds are configured.
    fileprivate var configuredSilos: [HostAndPort] {
        let hasSeeds =
            optional(ConfigurationKeys.clusterSeeds) != nil || optional(ConfigurationKeys.clusterJoinDNS) != nil
        let isDefault = source(of: ConfigurationKeys.gatewaySilos) == "default"
        return hasSeeds && isDefault ? [] : self[ConfigurationKeys.gatewaySilos]
    }
}
