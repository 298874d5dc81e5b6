package import OrchestraCore

/// The settings for connecting to Kafka.
public struct KafkaConfiguration: Sendable, Hashable {
    /// A comma-separated list of `host:port` addresses, passed to librdkafka as `bootstrap.servers`.
    public var bootstrapServers: String
    /// The name of this process in the broker's logs, quotas and group descriptions.
    public var clientID: String
    /// Additional librdkafka properties, such as `security.protocol` or `sasl.username`.
    ///
    /// They override Orchestra's defaults. The properties that Orchestra's guarantees depend on are reserved, and
    /// setting one is an error.
    public var properties: [String: String]
    /// The naming scheme for topics, groups and transactional ids. The default is that of the cluster `orchestra`.
    package var names = ClusterNames()

    /// Creates a Kafka configuration.
    ///
    /// - Parameters:
    ///   - bootstrapServers: A comma-separated list of `host:port` addresses.
    ///   - clientID: The name of this process at the broker.
    ///   - properties: Additional librdkafka properties. The default is empty.
    public init(bootstrapServers: String, clientID: String, properties: [String: String] = [:]) {
        self.bootstrapServers = bootstrapServers
        self.clientID = clientID
        self.properties = properties
    }
}
