import OrchestraAgentFiles
public import OrchestraAgents
public import OrchestraCore
import OrchestraDiscord
import OrchestraEvaluations
public import OrchestraGateway
public import OrchestraGrains
public import OrchestraKnowledge
public import OrchestraModels
import OrchestraOperations
import OrchestraSessions
import OrchestraSilo
public import OrchestraWorkflows

/// An application whose nodes you can run inside your own program, alongside other services.
///
/// ```swift
/// let shop = Orchestra(grains: [Cart.self], workflows: [Order.self], agents: [packer])
/// let node = try shop.standalone()
/// let services: [any Service] = [node, MyWebServer(shop: node.client)]
/// try await ServiceGroup(services: services, gracefulShutdownSignals: [.sigterm], logger: logger).run()
/// ```
///
/// To build a complete command-line program from the same definitions, use `OrchestraApplication`.
public struct Orchestra: Sendable {
    /// The runtime's grain types that every application has in addition to the workflow grain.
    static let runtimeGrains =
        ConversationParts.grains + SessionParts.grains + ExtensionParts.grains + KnowledgeParts.grains

    package let grains: [any Grain.Type]
    package private(set) var workflows: [any Workflow.Type]
    package private(set) var agents: [Agent]
    let model: (any ChatCompletion)?
    let embeddingModel: (any EmbeddingModel)?
    let vectorStore: (any VectorStore)?
    let topics: [TopicRoute]
    let gatewayExtensions: [any GatewayExtension.Type]
    /// The grain types that callers of a gateway must not reach, because they belong to the runtime or an extension.
    let hiddenGrains: [any Grain.Type]
    /// The application's workflows, excluding the built-in ones.
    package let ownWorkflows: [any Workflow.Type]

    /// Creates an application from its grains, workflows, agents and activities.
    ///
    /// - Parameters:
    ///   - grains: The application's grain types. The runtime's own grains are always included.
    ///   - workflows: The application's workflow types, including older versions that still have unfinished runs. The
    ///     built-in workflows, such as `summarize` and `conversation`, are always included.
    ///   - agents: The application's agents. The built-in `summarizer` is always included.
    ///   - activities: The application's activities.
    ///   - topics: The external topics that the application consumes or publishes to.
    ///   - gatewayExtensions: The routes and services that the application adds to its gateways. The built-in
    ///     `discord` extension is always included.
    ///   - model: The default model. By default, the configuration and the environment select it.
    ///   - embeddingModel: The model for memory and knowledge. By default, `agent.embedding.model` selects it.
    ///   - vectorStore: The store for knowledge collections. The default is an `EmbeddedVectorStore`.
    public init(
        grains: [any Grain.Type] = [], workflows: [any Workflow.Type] = [], agents: [Agent] = [],
        activities: [any AnyActivity] = [], topics: [TopicRoute] = [],
        gatewayExtensions: [any GatewayExtension.Type] = [], model: (any ChatCompletion)? = nil,
        embeddingModel: (any EmbeddingModel)? = nil, vectorStore: (any VectorStore)? = nil
    ) {
        self.model = model
        self.topics = topics
        self.embeddingModel = embeddingModel
        self.vectorStore = vectorStore
        self.gatewayExtensions = [DiscordGateway.self] + gatewayExtensions
        hiddenGrains = Orchestra.runtimeGrains + self.gatewayExtensions.flatMap { $0.grains }
        self.grains = hiddenGrains + grains
        self.agents =
            [.summarizer] + agents.withHelpers
            + (activities + [WebhookSender.declaration] + KnowledgeParts.activities + OperationParts.activities
            + EvaluationParts.activities).map(
                Agent.init)
        self.workflows =
            WorkflowCatalog.builtIn + ConversationParts.workflows + SessionParts.workflows + KnowledgeParts.workflows
            + OperationParts.workflows + EvaluationParts.workflows
            + workflows + self.agents.workflows(besides: workflows)
        ownWorkflows = workflows
    }

    /// Returns the application with the agents that the YAML files in a folder define.
    ///
    /// The command-line program does this for the folder `agents` in its working directory.
    ///
    /// - Parameter folder: The path of the folder. If it does not exist, no agents are added.
    /// - Throws: `OrchestraError` with `badConfiguration` for a mistake in a file. The message names the file and line.
    public func addingAgents(inFolder folder: String) throws(OrchestraError) -> Orchestra {
        var application = self
        application.agents = try (agents + AgentFiles.load(from: folder, alongside: agents)).withHelpers
        application.workflows += application.agents.workflows(besides: workflows)
        return application
    }

    /// The pools that need workers, starting with the default pool.
    package var pools: [AgentPool] {
        [.default] + Set(agents.map(\.pool)).subtracting([.default]).sorted { $0.name < $1.name }
    }

    /// Returns whether one of the application's grains consumes a topic.
    func consumes(_ topic: String) -> Bool {
        func consumes<G: Grain>(_: G.Type) -> Bool {
            G.handlers.entries.contains {
                if case .turn(_, let stream, _, _) = $0.content { stream?.topic == topic } else { false }
            }
        }
        return grains.contains { consumes($0) }
    }

    /// Returns the agents that a pool's workers run.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the pool has no agents.
    func agents(of pool: AgentPool) throws(OrchestraError) -> [Agent] {
        let agents = agents.filter { $0.pool == pool }
        guard !agents.isEmpty else {
            throw OrchestraError(
                .badConfiguration, "This application has no agents or activities in the pool \"\(pool)\".",
                nextStep: "Set agent.pool to one of: \(pools.map(\.name).joined(separator: ", ")).")
        }
        return agents
    }
}
