import OrchestraAgents
package import OrchestraAssembly
import OrchestraBlobStores
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraMembershipNetwork
import OrchestraSessions
import OrchestraSilo
import OrchestraTransport
import OrchestraWorker
import OrchestraWorkflows
import ServiceLifecycle

/// Sends the calls that originate in a silo's own process. They enter the cluster here, so this handler retries them,
/// as a gateway does.
struct RetryingCallHandler: GrainCallHandler {
    let silo: any GrainCallHandler

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        try await request.withRetries { request, _ throws(OrchestraError) in try await silo.handle(request) }
    }
}

/// Keeps the cache of a silo's ``SessionObserver`` current.
private struct ObserverService: Service {
    let observer: SessionObserver
    let cluster: OrchestraClient

    func run() async { await cancelWhenGracefulShutdown { await observer.refreshCache(using: cluster) } }
}

extension Node {
    /// Creates a silo node, which owns a share of the partitions and runs the application's grains.
    package static func silo(of application: AssembledApplication, _ context: NodeContext) throws -> Node {
        let address = context.configuration[ConfigurationKeys.siloListen]
        let generation = try context.nextGeneration()
        let http = HTTPClient()
        var configuration = SiloConfiguration(
            nodeID: context.nodeID, generation: generation, kafka: context.kafka)
        let held = context.directory.lock(silo: context.nodeID, generation: generation)
        configuration.endedGenerations = held?.ended ?? []
        configuration.partitionCount = Int32(context.configuration[ConfigurationKeys.siloPartitions])
        configuration.replicationFactor = Int16(context.configuration[ConfigurationKeys.topicReplication])
        configuration.limits.maximumSiloStateBytes = context.configuration[ConfigurationKeys.siloDiskBytes]
        configuration.limits.cacheBytes = context.configuration[ConfigurationKeys.siloStateBytes]
        configuration.stores = LocalStores(directory: "\(context.directory.stateDirectory)/\(context.nodeID)")
        if held != nil {
            configuration.stores?.idleDirectories = { [directory = context.directory] in
                directory.stateDirectoriesOfStoppedSilos()
            }
        }
        configuration.purgeTime = context.configuration.optional(ConfigurationKeys.purgeTime)
        if let purgeTime = configuration.purgeTime { configuration.stores?.setPurgeTime(purgeTime) }
        configuration.restoreRate = context.configuration[ConfigurationKeys.siloRestoreRate]
        configuration.standbys = context.configuration[ConfigurationKeys.siloStandbys]
        configuration.acceptsInputGaps = context.configuration[ConfigurationKeys.siloInputGaps] == "accept"
        configuration.limits.idleTime = context.configuration[ConfigurationKeys.siloIdleTime]
        configuration.limits.quotas = TenantQuotas(context.configuration)
        configuration.limits.externalTopics = Set(
            application.definition.topics.filter { $0.prepare == nil }.map(\.topic))
        configuration.serviceIdentity = context.serviceIdentity
        let observer = SessionObserver()
        let workflows = try WorkflowCatalog(
            application.workflows, routes: application.routes,
            publicAgents: PublicAgents(agents: application.agents.filter(\.holdsConversations)),
            retention: context.configuration[ConfigurationKeys.workflowRetention],
            idleRetention: context.configuration.optional(ConfigurationKeys.conversationRetention).map {
                [Conversation.name: $0]
            } ?? [:], logger: context.logger("silo"),
            spans: context.spans, blobs: context.configuration.makeSiloBlobs(), observer: observer)
        let membership = try context.makeMembership(role: .silo, generation: generation, listen: address)
        configuration.blobStore = context.configuration.makeBlobStore()
        configuration.executor = membership.network.executor
        let silos = try ClusterSilos(
            nodeID: context.nodeID, membership: membership.service, partitionCount: configuration.partitionCount)
        let silo = try Silo(
            configuration,
            grains: application.hostedGrains(with: workflows),
            codec: context.makeCodec(http: http),
            network: silos,
            leaving: { isLeaving in
                // This fails if the node has not joined yet, in which case no other node needs the update.
                try? await membership.service.setWeight(isLeaving ? 0 : MembershipConfiguration.defaultWeight)
            },
            logger: context.logger("silo"))
        silos.onView { await silo.follow($0) }
        let calls = CallClient(network: membership.network)
        silos.use(calls)
        let server = CallServer(network: membership.network, handler: silo, refusal: CallPermissions.refusal)
        let admin = context.makeAdminServer(
            membership,
            isReady: {
                if let unavailableReason = await silo.unavailableReason {
                    throw OrchestraError(.unavailable, unavailableReason)
                }
                guard await !silo.isFull else {
                    throw OrchestraError(
                        .unavailable, "The silo is full. See silo.disk.limit.bytes, and check the free disk space.")
                }
                return await silo.isReady
            },
            placement: { try await silos.placement(own: silo.partitionReports).json.jsonBytes })
        let client = OrchestraClient(
            handler: RetryingCallHandler(silo: silo), blobStore: configuration.blobStore)
        workflows.blobs.connect(client)
        let blobs = BlobService(context: context, cluster: client, silo: workflows.blobs)
        return Node(
            name: context.nodeID, client: client,
            // Services stop in reverse order. The silo first hands off its partitions, while it can still exchange
            // calls and gossip with the other silos. The node then leaves the cluster, and the listener closes last.
            services: [
                membership.network, calls, server, admin, silos, membership.service, silo, blobs,
                ObserverService(observer: observer, cluster: client),
            ],
            ready: {
                let port = try await server.boundPort()
                await silo.waitUntilReady()
                return [
                    "calls": "\(HostAndPort(host: address.host, port: port))",
                    "admin": "http://\(try await admin.address())",
                ]
            },
            close: {
                workflows.blobs.connect(nil)
                await http.close()
                extendLifetime(held)
            })
    }
}

extension TenantQuotas {
    fileprivate init(_ configuration: ResolvedConfiguration) {
        self.init()
        bytes = configuration.optional(ConfigurationKeys.tenantBytes) ?? PerTenant()
        schedules = configuration.optional(ConfigurationKeys.tenantSchedules) ?? PerTenant()
        tasks = configuration.optional(ConfigurationKeys.tenantTasks) ?? PerTenant()
        grainBytes = configuration.optional(ConfigurationKeys.tenantGrainBytes) ?? PerTenant()
        replyBytes = configuration.optional(ConfigurationKeys.tenantReplyBytes) ?? PerTenant()
        cachedSteps = configuration.optional(ConfigurationKeys.tenantCachedSteps) ?? PerTenant()
    }
}

extension AssembledApplication {
    /// The grains that only the nodes of a real cluster need.
    private static let nodeGrains: [any BuiltInGrain.Type] = [
        AccessKeys.self, BlobStoreRegistry.self, TaskStarts.self, CrashCounter.self,
    ]

    /// Returns all grain types that a silo runs for this application.
    func hostedGrains(with workflows: WorkflowCatalog) -> [HostedGrain] {
        workflows.hosting(AssembledApplication.nodeGrains.map { $0 as any Grain.Type } + grains)
    }
}
