/// The settings of a ``LocalBroker``.
package struct LocalBrokerConfiguration: Sendable {
    /// Resource limits for individual clients and for the whole broker. A client that exceeds a limit is throttled or
    /// disconnected.
    package struct Limits: Sendable {
        /// The maximum size of a request frame, in bytes (Kafka: `socket.request.max.bytes`).
        package var maximumRequestBytes = 32 << 20
        /// The maximum size of a fetch response, in bytes, unless a single batch is larger (Kafka: `fetch.max.bytes`).
        package var maximumFetchBytes = 4 << 20
        /// The maximum number of open connections.
        package var maximumConnections = 10_000
        /// The maximum number of requests per connection that are waiting for a response.
        package var maximumRequestsInFlight = 64
        /// The time after which a connection without traffic is closed (Kafka: `connections.max.idle.ms`).
        package var idleTimeout: Duration = .seconds(600)
        /// The maximum size of the batches waiting to be committed, in bytes. Above it, the broker stops reading
        /// requests.
        package var maximumUncommittedBytes = 64 << 20
        /// The maximum size of partially received requests across all connections, in bytes. Above it, the broker
        /// closes the connection that buffers the most.
        package var maximumInboundBytes = 256 << 20
        /// The maximum size of the responses that clients have not read yet, in bytes.
        ///
        /// Above the limit, the broker sends small fetch responses. Above twice the limit, it closes the connection
        /// that buffers the most.
        package var maximumOutboundBytes = 128 << 20
        /// The maximum size of the recent batches cached in memory for consumers that are caught up, in bytes.
        package var maximumTailBytes = 8 << 20
        /// The maximum number of partitions in one topic.
        package var maximumPartitionsPerTopic: Int32 = 10_000
        /// The maximum number of partitions across all topics.
        package var maximumPartitions = 100_000
        /// The maximum number of producer entries retained for detecting duplicate batches.
        ///
        /// A producer counts once for each partition that it writes to. Above the limit, maintenance evicts the entries
        /// that have been idle longest.
        package var maximumProducers = 200_000

        package init() {}
    }

    /// The directory that contains the database. The broker creates it if it does not exist.
    package var dataDirectory: String
    /// The address to listen on.
    package var host: String
    /// The port to listen on, or 0 for any free port.
    package var port: Int
    /// The host that the broker advertises to clients, or `nil` for the bound address.
    package var advertisedHost: String?
    /// The port that the broker advertises to clients, or `nil` for the bound port.
    package var advertisedPort: Int?
    /// Whether each commit is flushed to disk with `fsync`. If this is `false`, acknowledged data survives a process
    /// crash but not a power failure.
    package var syncsToDisk = false
    /// The topics that a producer's Metadata request creates if they do not exist. Unlike Kafka's
    /// `auto.create.topics.enable`, this does not apply to all topics.
    package var autoCreatedTopics: Set<String> = []
    /// The partition count of topics that are created without one (Kafka: `num.partitions`).
    package var defaultPartitionCount: Int32 = 1
    /// The time for which an unused transactional ID is kept (Kafka: `transactional.id.expiration.ms`).
    package var transactionalIDExpiration: Duration = .seconds(7 * 86_400)
    /// The interval between maintenance rounds, which apply retention and compaction.
    package var maintenanceInterval: Duration = .seconds(15)
    package var limits = Limits()

    package init(dataDirectory: String, host: String = "127.0.0.1", port: Int = 0) {
        self.dataDirectory = dataDirectory
        self.host = host
        self.port = port
    }
}
