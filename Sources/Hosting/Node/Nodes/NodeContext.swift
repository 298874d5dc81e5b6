import Foundation
package import Logging
import OrchestraAvro
import OrchestraAvroRegistry
package import OrchestraCore
import OrchestraGateway
package import OrchestraHTTPClient
package import OrchestraKafka
import OrchestraTransport

/// The name, configuration and connection settings that every node needs.
package struct NodeContext: Sendable {
    let configuration: ResolvedConfiguration
    let role: String
    package let nodeID: String
    package let directory: DataDirectory
    package let logger: Logger
    /// The destination of trace spans, or `nil` if tracing is off.
    package var spans: SpanSink?
    /// The link to the supervisor that restarts this node, or `nil` if `up` did not start the node.
    package var supervisor: SupervisorLink?

    package init(role: String, configuration: ResolvedConfiguration, logger: Logger) {
        self.role = role
        self.configuration = configuration
        self.logger = logger
        directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
        nodeID =
            configuration.optional(ConfigurationKeys.nodeID) ?? (role == "broker" ? role : "\(role)-\(Self.hostName)")
    }

    /// The host name, reduced to the characters and length that a node ID allows.
    private static var hostName: String {
        let name = ProcessInfo.processInfo.hostName.prefix { $0 != "." }
        let allowed = name.filter { $0.isASCII && ($0.isLetter || $0.isNumber || "_-".contains($0)) }
        return allowed.isEmpty ? "1" : String(allowed.prefix(40))
    }

    func nextGeneration() throws(OrchestraError) -> Int64 {
        try NodeGeneration.next(of: nodeID, in: directory, now: .now)
    }

    package var kafka: KafkaConfiguration {
        var kafka = KafkaConfiguration(
            bootstrapServers: configuration.optional(ConfigurationKeys.kafkaBootstrapServers)
                ?? DefaultAddress.kafka,
            clientID: nodeID, properties: configuration[ConfigurationKeys.kafkaProperties])
        kafka.names = configuration.clusterNames
        return kafka
    }

    /// The identity of work that a Kafka record starts.
    var serviceIdentity: Caller {
        let groups = configuration.optional(ConfigurationKeys.siloServiceGroups)?.split(separator: ",") ?? []
        return .service(configuration[ConfigurationKeys.siloServiceUser], groups: Set(groups.map(String.init)))
    }

    /// The time that the node needs to finish its work when it stops, in addition to the time for a normal shutdown.
    package var drainTimeout: Duration { role == "agent" ? configuration[ConfigurationKeys.agentDrainTimeout] : .zero }

    func makeCodec(http: HTTPClient) -> RecordCodec {
        RecordCodec(registry: SchemaRegistryClient(configuration, http: http), names: configuration.clusterNames)
    }

    /// The node's `/metrics` endpoint.
    var metricsPage: MetricsPage {
        MetricsPage(contentType: PrometheusRegistry.contentType) { [nodeID, role] in
            NodeMetrics.text(node: nodeID, role: role)
        }
    }

    func logger(_ label: String) -> Logger { Logger(label: label) }
}

/// The addresses that a node uses if none are configured. They match the default listening addresses of the local
/// broker, the registry and a silo.
package enum DefaultAddress {
    static let kafka = "127.0.0.1:9092"
    package static let registry = "http://127.0.0.1:8081"
    static let silo = HostAndPort(host: "127.0.0.1", port: 7600)
}

extension SchemaRegistryClient {
    package convenience init(_ configuration: ResolvedConfiguration, http: HTTPClient, url: String? = nil) {
        self.init(
            url: url ?? configuration.optional(ConfigurationKeys.registryURL) ?? DefaultAddress.registry,
            username: configuration.optional(ConfigurationKeys.registryUsername),
            password: configuration.optional(ConfigurationKeys.registryPassword), http: http)
    }
}
