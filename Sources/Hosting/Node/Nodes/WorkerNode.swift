import Foundation
import Logging
package import OrchestraAgents
package import OrchestraAssembly
package import OrchestraCore
import OrchestraGrains
package import OrchestraHTTPClient
import OrchestraKernel
import OrchestraKnowledge
package import OrchestraModels
import OrchestraSessions
import OrchestraSilo
import OrchestraTransport
import OrchestraWorker
import OrchestraWorkflows

extension Node {
    /// Creates a worker node, which runs the agents and activities that belong to its pool.
    package static func worker(of application: AssembledApplication, _ context: NodeContext) throws -> Node {
        let pool = context.configuration[ConfigurationKeys.agentPool]
        var handlers = try application.taskHandlers(of: pool)
        let concurrency = context.configuration.optional(ConfigurationKeys.agentConcurrency)
        // The agents' concurrency is the only limit on model calls. A task can make several requests at once.
        let slots = handlers.reduce(0) {
            $0 + AgentWorkerConfiguration.concurrency(of: $1, configured: concurrency)
        }
        let http = HTTPClient(HTTPClient.Configuration(maximumConcurrentRequests: 4 * slots + 1_024))
        let webhooks = TaskHandler(WebhookSender(policy: context.configuration.webhookPolicy).activity)
        handlers = handlers.map { $0.name == webhooks.name ? webhooks : $0 }
        let generation = try context.nextGeneration()
        let membership = try context.makeMembership(
            role: .agent, generation: generation,
            listen: context.configuration[ConfigurationKeys.clusterListen], defaultSeeds: [DefaultAddress.silo])
        let silos = try ClusterSilos(
            nodeID: context.nodeID, membership: membership.service,
            partitionCount: Int32(context.configuration[ConfigurationKeys.siloPartitions]))
        let calls = CallClient(network: membership.network)
        silos.use(calls)
        let owners = TaskOwners(handler: silos)
        let agents = application.allAgents.filter { $0.pool == pool }
        var kernel = try makeKernel(for: application, agents: agents, context: context, http: http)
        let internalHosts = context.configuration.optional(ConfigurationKeys.agentInternalHosts) ?? []
        let servers = context.configuration[ConfigurationKeys.mcpServers].map { name, place in
            (name, MCPServer(name, at: place, internalHosts: internalHosts, http: http, logger: context.logger("mcp")))
        }
        let prices = context.configuration.optional(ConfigurationKeys.agentPrices) ?? []
        kernel.prices = ModelPrices(prices) ?? ModelPrices()
        let rate = context.configuration[ConfigurationKeys.agentRate]
        kernel.usageLimiter.requestsPerMinute = rate > 0 ? rate : nil
        let tenantRate = context.configuration[ConfigurationKeys.agentTenantRate]
        kernel.usageLimiter.tenantRequestsPerMinute = tenantRate > 0 ? tenantRate : nil
        kernel.usageLimiter.tenantBudget = context.configuration.tenantBudget
        var configuration = AgentWorkerConfiguration(
            nodeID: context.nodeID, kafka: context.kafka, kernel: kernel,
            concurrency: concurrency)
        configuration.pool = pool
        configuration.servers = Dictionary(uniqueKeysWithValues: servers)
        var client = OrchestraClient(handler: silos, blobStore: context.configuration.makeBlobStore())
        // A task has no limit of its own, because an activity may process any number of blobs one after another.
        client.blobMemory = BlobMemoryBudget(
            limit: context.configuration[ConfigurationKeys.blobsMemoryBytes], accountLimit: .max)
        configuration.cluster = client
        configuration.isAwaited = { await owners.isAwaited($0) }
        let liveness = WorkerLiveness(membership.service)
        configuration.leases = TaskLeases(cluster: client, worker: context.nodeID, startTime: generation) {
            await liveness.isAlive($0, startTime: $1)
        }
        configuration.drainTimeout = context.drainTimeout
        configuration.mayAddPartitions = !application.consumes(pool.topic)
        if pool == .default { configuration.routes = application.definition.topics }
        configuration.serviceIdentity = context.serviceIdentity
        let worker = try AgentWorker(
            configuration, handlers: handlers, codec: context.makeCodec(http: http), logger: context.logger("agent"))
        let admin = context.makeAdminServer(membership, isReady: { worker.isReady })
        return Node(
            name: context.nodeID, client: client,
            // Services stop in reverse order. The worker drains before the node leaves, because its leases end then.
            services: [
                membership.network, calls, silos, admin, membership.service, worker,
                BlobService(context: context, cluster: client),
            ],
            ready: {
                while !worker.isReady { try await Task.sleep(for: .milliseconds(20)) }
                return ["admin": "http://\(try await admin.address())"]
            },
            close: {
                for (_, server) in servers { await server.close() }
                await http.close()
            })
    }

    private static func makeKernel(
        for application: AssembledApplication, agents: [Agent], context: NodeContext, http: HTTPClient
    ) throws(OrchestraError) -> Kernel {
        let models = try context.configuration.models(of: application, http: http)
        context.logger.info("Using model \(models.summary)")
        let embeddingModel = try context.configuration.embeddingModel(of: application, among: models)
        for problem in models.problems(of: agents) { context.logger.warning("\(problem)") }
        do throws(KernelError) {
            var kernel = try Kernel.standard(
                model: models.defaultModel,
                promptFolder: context.configuration.optional(ConfigurationKeys.agentPrompts),
                logger: context.logger("kernel"))
            kernel.catalog = models
            kernel.embeddingModel = embeddingModel
            kernel.embeddingReference = context.configuration.optional(ConfigurationKeys.agentEmbeddingModel)
            kernel.use(application.definition.vectorStore)
            return kernel
        } catch {
            throw OrchestraError(.badConfiguration, error.message, nextStep: error.nextStep)
        }
    }
}

extension ResolvedConfiguration {
    /// Returns the models that the application, the configuration and the environment provide.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the settings of a model are invalid.
    package func models(of application: AssembledApplication, http: HTTPClient) throws(OrchestraError) -> ModelCatalog {
        do throws(ModelError) {
            return try ModelCatalog(
                settings: self[ConfigurationKeys.models], selected: optional(ConfigurationKeys.agentModel),
                embedding: optional(ConfigurationKeys.agentEmbeddingModel), own: application.definition.model,
                environment: ProcessInfo.processInfo.environment, http: http)
        } catch {
            throw OrchestraError(.badConfiguration, error.message, nextStep: error.nextStep)
        }
    }

    /// Returns the embedding model of the application or of the configuration, or `nil` if neither has one.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if `agent.embedding.model` names no reachable model.
    package func embeddingModel(
        of application: AssembledApplication, among models: ModelCatalog
    ) throws(OrchestraError) -> (any EmbeddingModel)? {
        guard application.definition.embeddingModel == nil,
            let reference = optional(ConfigurationKeys.agentEmbeddingModel)
        else {
            return application.definition.embeddingModel
        }
        do throws(ModelError) {
            return try models.embeddingModel(reference)
        } catch {
            throw OrchestraError(.badConfiguration, "agent.embedding.model: \(error.message)", nextStep: error.nextStep)
        }
    }

    /// The names of the configured MCP servers.
    package var mcpServerNames: Set<String> { Set(self[ConfigurationKeys.mcpServers].keys) }

    /// Whether the price of at least one model is configured.
    package var hasModelPrices: Bool { optional(ConfigurationKeys.agentPrices)?.isEmpty == false }
}

extension ModelCatalog {
    /// Returns a sentence for each model that one of the agents names but cannot use.
    package func problems(of agents: [Agent]) -> [String] {
        agents.flatMap { agent in
            agent.modelReferences.compactMap { reference in
                do throws(ModelError) {
                    try check(reference)
                    return nil
                } catch {
                    return "The agent \(agent.name) cannot use \(reference). \(error.message) \(error.nextStep ?? "")"
                }
            }
        }
    }
}

extension ResolvedConfiguration {
    /// Returns the budget for all model requests of a tenant, if the operator has set one.
    fileprivate var tenantBudget: @Sendable (Tenant) -> Budget? {
        let limits = optional(ConfigurationKeys.agentTenantBudget)
        let period = self[ConfigurationKeys.agentTenantBudgetPeriod]
        return { tenant in
            guard let limit = limits?.byName[tenant.name] ?? limits?.standard else { return nil }
            return Budget(
                name: UsageLimiter.tenantBudgetName, limit: .units(Double(limit)), period: period, perTenant: true)
        }
    }
}
