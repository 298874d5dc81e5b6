package import Logging
import OrchestraAgents
import OrchestraAvro
package import OrchestraAvroRegistry
package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
package import OrchestraMembershipNetwork
import OrchestraTransport
package import OrchestraWorkflows
import ServiceLifecycle

/// The cluster's HTTP entry point. It turns HTTP/1.1 requests into Kafka records and grain calls.
///
/// A gateway is stateless, so any gateway can serve any workflow.
///
/// During a graceful shutdown, the gateway closes its listener, completes the requests in progress, and then closes its
/// connections. Long polls return immediately with the current status. The caller owns the producer and the call
/// client, and closes them after the gateway has stopped.
package final class Gateway: Service {
    private let sink: any StartEventSink
    let api: GatewayAPI
    private let access: Access
    private let bodies: RequestBodies
    private let cluster: OrchestraClient
    private let logger: Logger
    private let port: HTTPPort
    /// The extensions, or the configuration error that ``run()`` throws.
    private let extensions: Result<ExtensionHost, OrchestraError>

    /// Creates a gateway that writes start events to Kafka.
    ///
    /// - Parameters:
    ///   - configuration: The address to listen on, and the limits.
    ///   - producer: The producer that writes start events.
    ///   - codec: The codec that encodes start events. Their schema is registered when the gateway runs.
    ///   - calls: The handler that routes calls to the silos that own workflows.
    ///   - workflows: The workflows that callers can start.
    ///   - siloUnavailableReason: Returns the reason why the silos are unreachable, or `nil` if they are reachable. The
    ///     default uses the connection status of `calls` if it is a ``CallClient``.
    ///   - members: Returns the body of `GET /v1/cluster/members`. If it is `nil`, the endpoint responds with 404.
    ///   - placement: Returns the body of `GET /v1/cluster/placement`. If it is `nil`, the endpoint responds with
    ///     404.
    ///   - metricsPage: The body of `GET /metrics`. If it is `nil`, the endpoint responds with 404.
    ///   - logger: The logger for startup messages, errors and the audit log.
    package convenience init(
        _ configuration: GatewayConfiguration, producer: Producer, codec: RecordCodec, calls: any GrainCallHandler,
        workflows: [any Workflow.Type], siloUnavailableReason: (@Sendable () -> String?)? = nil,
        members: (@Sendable () async throws -> ClusterMembers)? = nil,
        placement: (@Sendable () async throws -> ClusterPlacement)? = nil, metricsPage: MetricsPage? = nil,
        logger: Logger
    ) {
        let sink = KafkaStartEventSink(configuration, producer: producer, codec: codec, logger: logger)
        let kafka = KafkaEndpoint(kafka: configuration.kafka, codec: codec, producer: producer, logger: logger)
        self.init(
            configuration, sink: sink, calls: calls, workflows: workflows, siloUnavailableReason: siloUnavailableReason,
            members: members, placement: placement, kafka: kafka, metricsPage: metricsPage, logger: logger)
    }

    /// Creates a gateway that writes start events to a custom sink.
    ///
    /// If `kafka` is `nil`, the endpoints for worker pools and dead letters respond with 404.
    init(
        _ configuration: GatewayConfiguration, sink: any StartEventSink, calls: any GrainCallHandler,
        workflows: [any Workflow.Type], siloUnavailableReason: (@Sendable () -> String?)? = nil,
        members: (@Sendable () async throws -> ClusterMembers)? = nil,
        placement: (@Sendable () async throws -> ClusterPlacement)? = nil, kafka: KafkaEndpoint? = nil,
        metricsPage: MetricsPage? = nil, logger: Logger
    ) {
        self.sink = sink
        self.logger = logger
        var limits = configuration.limits
        if configuration.blobStore != nil { limits.maximumBlobSize = TenantBlobs.maximumSize }
        let accepted = RecentlyAccepted(capacity: limits.rememberedWorkflows)
        let siloUnavailableReason = siloUnavailableReason ?? Gateway.connectionProblem(of: calls)
        var client = OrchestraClient(handler: SharedPolls(next: calls), blobStore: configuration.blobStore)
        client.blobMemory = BlobMemoryBudget(limit: configuration.blobMemoryLimit)
        cluster = client
        let functions = WorkflowFunction.latest(of: workflows).filter(\.isPublic)
        let pools = configuration.agents.reduce(into: configuration.pools) { $0[$1.name] = $1.pool }
        let allAgents = configuration.agents + configuration.helperAgents
        let conversationalAgents = configuration.agents.filter(\.holdsConversations)
        let streams = ConcurrencyLimiter(maximumCount: limits.maximumStreams)
        bodies = RequestBodies(limits)
        let admission = WorkflowAdmission(workflows: functions, agents: conversationalAgents, limits: limits)
        let access = Access(
            isOpen: configuration.isOpen, isOpenToProxies: configuration.isOpenToProxies, issuer: configuration.issuer,
            rate: limits.requestsPerSecond.map { RateLimit(perSecond: $0) })
        self.access = access
        let canKill = configuration.killProcess != nil
        let reports = ClusterEndpoint(
            members: members.map { members in
                ResponseCache {
                    var list = try await members()
                    list.canKill = canKill
                    return list
                }
            }, placement: placement.map { ResponseCache($0) },
            agents: kafka.map { kafka in
                ResponseCache { try await kafka.describe(pools) }
            }, deadLetters: kafka.map { kafka in ResponseCache { try await kafka.deadLetters() } },
            kafka: kafka, killProcess: configuration.killProcess, metricsPage: metricsPage,
            unavailableReasons: {
                [sink.unavailableReason, siloUnavailableReason() ?? access.readinessProblem].compactMap(\.self)
            },
            revealsUnavailableReasons: configuration.isOpen,
            clusterProblem: configuration.clusterProblem)
        let waits = ConcurrencyLimiter(maximumCount: limits.maximumWaits)
        let services = UserServices(
            system: cluster, admission: admission, access: access, bodies: bodies, logger: logger)
        let traces = TraceSource(configuration.spans)
        api = GatewayAPI(
            trigger: TriggerEndpoint(
                nodeID: configuration.nodeID, limits: limits, admission: admission, sink: sink,
                system: WorkflowCalls(cluster: cluster),
                ids: WorkflowIDSource(partitionCount: configuration.partitionCount),
                accepted: accepted, traces: traces,
                now: { Timestamp.now }),
            status: StatusEndpoint(limits: limits, accepted: accepted, waits: waits),
            actions: ActionEndpoint(limits: limits, admission: admission),
            lists: ListEndpoint(limits: limits),
            grains: GrainEndpoint(
                methods: configuration.grains, limits: limits),
            cluster: reports,
            events: EventEndpoint(reports: reports, streams: streams),
            chat: ChatEndpoint(
                agents: conversationalAgents, streams: streams, admission: admission),
            tools: MCPEndpoint(
                admission: admission, streams: streams,
                bodies: bodies, version: configuration.version),
            conversations: ConversationEndpoint(
                agents: conversationalAgents, streams: streams, admission: admission),
            blobs: BlobEndpoint(bodies: bodies),
            sessions: SessionEndpoint(services: services, waits: waits, webhooks: configuration.webhooks),
            memories: MemoryEndpoint(agents: Set(allAgents.map(\.name))),
            knowledge: KnowledgeEndpoint(traces: traces),
            operations: OperationEndpoint(limits: limits, accepted: accepted),
            inspection: InspectionEndpoint(limits: limits),
            decisions: DecisionEndpoint(limits: limits),
            evaluations: EvaluationEndpoint(agents: allAgents, handlers: Set(pools.keys)),
            toolControls: ToolEndpoint(agents: allAgents),
            sockets: SocketEndpoint(services),
            workflows: functions, version: configuration.version)
        var routes = Routes(access: access, system: cluster, audit: AuditLog(logger), bodies: bodies)
        api.add(to: &routes)
        extensions = Result { () throws(OrchestraError) in
            try ExtensionHost(configuration, services: services, routes: &routes)
        }
        api.addDescription(to: &routes)
        var portLimits = HTTPPort.Limits(maximumConnections: limits.maximumConnections, idleTimeout: limits.idleTimeout)
        portLimits.maximumBodySize = limits.maximumLargeBodySize
        portLimits.bodyTimeout = limits.bodyTimeout
        port = HTTPPort(
            host: configuration.host, port: configuration.port, limits: portLimits, routes: routes,
            browsers: configuration.browsers, tls: configuration.tls, isMeasured: true, logger: logger
        ) { port in
            let scheme = configuration.tls == nil ? "http" : "https"
            logger.info(
                "Accepting workflows", metadata: ["url": "\(scheme)://\(configuration.host):\(port)/v1/workflows"])
        }
    }

    /// Waits until the gateway is listening, and returns its port.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the address cannot be bound, or `CancellationError` if the
    ///   task is cancelled.
    package func boundPort() async throws -> Int { try await port.boundPort() }

    /// Whether the gateway accepts new workflows and can reach its silos.
    package var isReady: Bool { api.cluster.unavailableReasons().isEmpty }

    /// The number of short requests in progress, such as workflow starts.
    package var triggersInProgress: Int { bodies.requestLimiter.count }

    /// Serves requests until the service group shuts down gracefully or the task is cancelled.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the address cannot be bound, or with `badConfiguration` if
    ///   the partition count is below 1 or an extension cannot start. It also throws if the registry rejects the start
    ///   event's schema or the producer fails permanently.
    package func run() async throws {
        let extensions = try extensions.get()
        // The extensions are not in the group, because their services may end before the gateway does.
        async let _ = extensions.run()
        try await withThrowingTaskGroup(of: Void.self) { group in
            // The sink outlives the server, because start requests that are in progress during a shutdown still need
            // it.
            group.addTask { try await self.sink.run() }
            group.addTask { try await self.port.run() }
            group.addTask { try await self.access.follow(self.cluster, logger: self.logger) }
            if let issuer = self.access.issuer { group.addTask { try await issuer.follow() } }
            defer { group.cancelAll() }
            try await group.next()
        }
    }

    private static func connectionProblem(of calls: any GrainCallHandler) -> @Sendable () -> String? {
        guard let client = calls as? CallClient else { return { nil } }
        return {
            let missing = client.status.compactMap { peer, status -> String? in
                guard case .disconnected(let reason) = status else { return nil }
                return "\(peer)\(reason.map { " (\($0))" } ?? "")"
            }
            return missing.isEmpty ? nil : "no connection to silo \(missing.sorted().joined(separator: ", "))"
        }
    }
}
