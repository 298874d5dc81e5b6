import Foundation
public import OrchestraAgents
import OrchestraCore
public import OrchestraGateway
public import OrchestraGrains
public import OrchestraKnowledge
public import OrchestraModels
import OrchestraNode
import OrchestraSilo
import OrchestraTLS
public import OrchestraWorkflows

/// An application of grains, workflows and agents, with the complete Orchestra command-line interface.
///
/// ```swift
/// @main
/// struct Shop: OrchestraApplication {
///     static let grains: [any Grain.Type] = [Cart.self]
///     static let workflows: [any Workflow.Type] = [Review.self]
///     static let agents = [reviewer]
/// }
/// ```
///
/// The executable can run a local cluster (`shop up`), run individual nodes (`shop silo`, `shop agent`, `shop
/// gateway`), and act as a client (`shop run`, `shop call`). All nodes of a cluster must run the same executable.
///
/// The types of ``grains``, ``workflows`` and ``model`` are inferred, so these properties need no type annotation. If
/// one has an unsuitable type, the program exits at startup with a configuration error.
public protocol OrchestraApplication {
    /// The type of ``grains``: an array of grain types.
    associatedtype GrainTypes = [any Grain.Type]
    /// The type of ``workflows``: an array of workflow types.
    associatedtype WorkflowTypes = [any Workflow.Type]
    /// The type of ``activities``: an array of activities.
    associatedtype Activities = [any AnyActivity]
    /// The type of ``gatewayExtensions``: an array of extension types.
    associatedtype GatewayExtensions = [any GatewayExtension.Type]
    /// The type of ``model``: a `ChatCompletion`, or an optional one.
    associatedtype Model = (any ChatCompletion)?
    /// The type of ``embeddingModel``: an `EmbeddingModel`, or an optional one.
    associatedtype Embedder = (any EmbeddingModel)?
    /// The type of ``vectorStore``: a `VectorStore`, or an optional one.
    associatedtype Store = (any VectorStore)?

    /// The application's grain types. The runtime's own grains are always included.
    static var grains: GrainTypes { get }
    /// The application's workflow types. The built-in workflows, such as `summarize`, are always included.
    ///
    /// Keep an older version in this list until all of its runs have finished. See `Workflow.version`.
    static var workflows: WorkflowTypes { get }
    /// The application's agents. The built-in `summarizer` is always included.
    static var agents: [Agent] { get }
    /// The activities that the application's workflows run. The default is none.
    static var activities: Activities { get }
    /// The external topics that the application consumes or publishes to. The default is none.
    static var topics: [TopicRoute] { get }

    /// The routes and services that the application adds to its gateways. The default is none.
    static var gatewayExtensions: GatewayExtensions { get }
    /// The model for agents and prompts that do not name one from the configuration.
    ///
    /// The default is `nil`, in which case the environment and `agent.model` select the model.
    ///
    /// ```swift
    /// static let model = OwnModel()
    /// ```
    static var model: Model { get }
    /// The model that embeds memories and documents.
    ///
    /// The default is `nil`, in which case the setting `agent.embedding.model` selects the model.
    static var embeddingModel: Embedder { get }
    /// The store for knowledge collections. The default is `nil`, which selects an `EmbeddedVectorStore`.
    static var vectorStore: Store { get }
}

extension OrchestraApplication {
    /// The default grain types, which are none.
    public static var grains: [any Grain.Type] { [] }
    /// The default workflow types, which are none.
    public static var workflows: [any Workflow.Type] { [] }
    /// The default agents, which are none.
    public static var agents: [Agent] { [] }
    /// The default activities, which are none.
    public static var activities: [any AnyActivity] { [] }
    /// The default external topics, which are none.
    public static var topics: [TopicRoute] { [] }
    /// The default gateway extensions, which are none.
    public static var gatewayExtensions: [any GatewayExtension.Type] { [] }
    /// The default model, which is `nil`, so that the configuration selects the model.
    public static var model: (any ChatCompletion)? { nil }
    /// The default embedding model, which is `nil`, so that the configuration selects the model.
    public static var embeddingModel: (any EmbeddingModel)? { nil }
    /// The default vector store, which is `nil`, so that the cluster stores the vectors itself.
    public static var vectorStore: (any VectorStore)? { nil }

    /// Runs the command in the process's arguments, and then exits.
    ///
    /// The exit status is 0 for success, 1 for a failure, 2 for an invalid configuration, and 64 for a usage error.
    @concurrent public static func main() async {
        TLSContext.prepareLibrary()
        let application: Orchestra
        do throws(OrchestraError) {
            application = try Orchestra(Self.self)
        } catch {
            Console.printError("error: \(error.consoleText)")
            exit(ExitStatus.badConfiguration)
        }
        exit(await RootCommand.run(arguments: Array(CommandLine.arguments.dropFirst()), of: application))
    }
}

extension Orchestra {
    /// Collects the parts that an application declares.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if a property has an unsuitable type.
    init<Application: OrchestraApplication>(_: Application.Type) throws(OrchestraError) {
        func part<Part>(_ name: String, _ value: some Any, as _: Part.Type) throws(OrchestraError) -> Part {
            guard let part = value as? Part else {
                throw OrchestraError(
                    .badConfiguration, "\(Application.self).\(name) has the type \(type(of: value)).",
                    nextStep: "Declare it as \(Part.self), or give the property another name.")
            }
            return part
        }
        self.init(
            grains: try part("grains", Application.grains, as: [any Grain.Type].self),
            workflows: try part("workflows", Application.workflows, as: [any Workflow.Type].self),
            agents: Application.agents,
            activities: try part("activities", Application.activities, as: [any AnyActivity].self),
            topics: Application.topics,
            gatewayExtensions: try part(
                "gatewayExtensions", Application.gatewayExtensions, as: [any GatewayExtension.Type].self),
            model: try part("model", Application.model, as: (any ChatCompletion)?.self),
            embeddingModel: try part("embeddingModel", Application.embeddingModel, as: (any EmbeddingModel)?.self),
            vectorStore: try part("vectorStore", Application.vectorStore, as: (any VectorStore)?.self))
    }
}
