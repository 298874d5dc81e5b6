package import OrchestraAgents
package import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka
package import OrchestraSessions
package import OrchestraTLS

/// The address, access rules and limits of a gateway.
package struct GatewayConfiguration: Sendable {
    /// The address to listen on.
    package var host: String
    /// The TCP port. Use 0 to pick a free port.
    package var port: Int
    /// The name of this node. It is recorded in every start event.
    package var nodeID: String
    /// The cluster's partition count. The gateway rejects new workflows while the start event topic has a different
    /// count.
    package var partitionCount: Int32
    /// The Kafka connection settings, which the readiness check uses.
    package var kafka: KafkaConfiguration
    package var limits: GatewayLimits
    /// Whether requests without credentials are accepted. The default is `true`.
    package var isOpen = true
    /// Whether proxied requests without credentials are also accepted. The default is `false`.
    package var isOpenToProxies = false
    /// The allowed browser origins and host names. By default, only the gateway's own origin is allowed.
    package var browsers: OriginPolicy
    /// The certificate for HTTPS, or `nil` to serve plain HTTP.
    package var tls: RenewedContexts<TLSContext>?
    /// The issuer whose tokens are accepted in addition to the cluster's API keys.
    package var issuer: TokenIssuer?
    /// The destination of the spans of start requests, or `nil` if the gateway records no spans.
    package var spans: SpanSink?
    /// The agents that callers may address.
    package var agents: [Agent] = []
    /// The agents that only workflows and other agents run. Callers can inspect and evaluate them.
    package var helperAgents: [Agent] = []
    /// The pool of each task handler, by name.
    package var pools: [String: AgentPool] = [:]
    /// The commands and queries of each of the application's grain types, by name.
    package var grains: [GrainType: [String: GrainCallRequest.Kind]] = [:]
    /// The cluster's blob store, or `nil` if inputs must fit into a record.
    package var blobStore: (any BlobStore)?
    /// The total size of the blobs that requests can have in memory, in bytes.
    package var blobMemoryLimit = BlobMemoryBudget.defaultLimit
    /// The extensions that the gateway runs.
    package var extensions: [any GatewayExtension.Type] = []
    /// The values of the `extension.*` settings, keyed by the rest of their names.
    package var extensionSettings: [String: String] = [:]
    /// The URLs that subscriptions may use for webhooks.
    package var webhooks = WebhookPolicy()
    /// The program's version.
    package var version = ""
    /// Returns the reason why the cluster cannot accept new work, such as a damaged topic or a stopped partition, or
    /// `nil` if it can.
    package var clusterProblem: @Sendable () -> String? = { nil }
    /// Kills a member's process. It is `nil` unless a supervisor restarts the process.
    package var killProcess: (@Sendable (_ member: String) -> Void)?

    /// Creates a configuration.
    ///
    /// - Parameters:
    ///   - host: The address to listen on. The default is 127.0.0.1.
    ///   - port: The TCP port, or 0 to pick a free port. The default is 8080.
    ///   - nodeID: The name of this node, which must be unique in the cluster.
    ///   - partitionCount: The cluster's partition count. The default is 16.
    ///   - kafka: The Kafka connection settings.
    ///   - limits: The size limits, concurrency limits and timeouts.
    package init(
        host: String = "127.0.0.1", port: Int = 8080, nodeID: String, partitionCount: Int32 = 16,
        kafka: KafkaConfiguration, limits: GatewayLimits = GatewayLimits()
    ) {
        self.host = host
        self.port = port
        self.nodeID = nodeID
        self.partitionCount = partitionCount
        self.kafka = kafka
        self.limits = limits
        browsers = OriginPolicy()
    }
}

/// The limits of a gateway. Sizes are in bytes.
package struct GatewayLimits: Sendable, Hashable {
    /// The maximum size of a request body, except at endpoints that move input to the blob store. JSON escapes can use
    /// six bytes for one byte of input.
    package var maximumBodySize = 8 << 20
    /// The maximum size of a command or a schedule's input. Without a blob store, it also limits inputs and signals.
    package var maximumInputSize = 1 << 20
    /// The maximum size of an input that is moved to the blob store, or `nil` if the gateway has no store.
    package var maximumBlobSize: Int?
    /// The maximum total size of the large bodies that are being received. Further requests get 503.
    package var maximumLargeBodyBytes = 400 << 20
    /// The maximum number of short requests in progress, such as workflow starts, signals, grain calls and lists.
    /// Further requests get 503.
    package var maximumConcurrentTriggers = 4096
    /// The maximum total size of the request bodies that are being read or written to Kafka. Further requests get 503.
    package var maximumBodyBytes = 64 << 20
    /// The maximum total number of JSON values in the bodies of the requests in progress. Further requests get 503.
    package var maximumBodyValues = 4_000_000
    /// The timeout for receiving a request body. It restarts while a large body keeps arriving.
    package var bodyTimeout = Duration.seconds(30)
    /// The time after which an idle connection is closed.
    package var idleTimeout = Duration.seconds(60)
    /// The maximum number of concurrent connections. Further connections wait in the listener's backlog.
    ///
    /// One address may use three quarters of them. That share must exceed one tenant's share of polls and streams,
    /// because all callers behind a proxy have the same address.
    package var maximumConnections = 16_384
    /// The timeout of a query to a workflow's owner.
    package var callTimeout = Duration.seconds(5)
    /// The timeout of the idempotency checks before and after a start event is written.
    package var keyCheckTimeout = Duration.seconds(2)
    /// The maximum number of concurrent long polls. Further polls return the current status immediately.
    package var maximumWaits = 4096
    /// The maximum number of concurrent event streams. Further requests get 503.
    package var maximumStreams = 8192
    /// The maximum number of WebSocket connections. Further requests get 503.
    package var maximumSockets = 10_000
    /// The maximum number of inboxes, workflows and conversations that all WebSocket connections follow together.
    package var maximumSocketStreams = 32_768
    /// The maximum total size of the messages that wait for WebSocket clients to read them. Beyond it, a client that
    /// would add more is disconnected.
    package var maximumUnsentSocketBytes = 256 << 20
    /// The maximum total size of the incomplete and unhandled messages from WebSocket clients.
    package var maximumBufferedSocketInput = 64 << 20
    /// The maximum size of a message from a WebSocket client.
    package var maximumSocketMessageSize = 256 << 10
    /// The maximum number of requests per second from each caller, or `nil` for no limit.
    package var requestsPerSecond: Int?
    /// The maximum value of the `wait` parameter.
    package var maximumWait = Duration.seconds(60)
    /// The number of recently accepted workflows to cache, so that they are reported as "accepted" while their owner is
    /// unreachable.
    package var rememberedWorkflows = 10_000
    /// The time without a broker response after which the gateway rejects new workflows and reports that it is not
    /// ready.
    ///
    /// Until then, start events wait in the producer, so a broker restart causes no errors.
    package var brokerSilence = Duration.seconds(15)

    package init() {}
}
