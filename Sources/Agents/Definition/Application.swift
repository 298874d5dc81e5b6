public import OrchestraGrains
public import OrchestraModels
public import OrchestraWorkflows

/// The grains, workflows, agents and activities of an application, or of one of its features.
///
/// ```swift
/// let application = Application(
///     grains: [Stock.self], workflows: [AnswerMail.self], agents: [triage, desk], including: [billing])
/// ```
///
/// An application runs as a command-line program (`OrchestraApplication`), as nodes inside your own program
/// (`Application.standalone(_:)`), and in a `TestCluster`. All of them add Orchestra's built-in features, such as
/// conversations and memory, which are values of this type too.
public struct Application: Sendable {
    package var grains: [any Grain.Type]
    /// The grain types of built-in features.
    package var builtInGrains: [any BuiltInGrain.Type] = []
    /// The grain types of gateway extensions, which the endpoints for grains do not reach.
    package var extensionGrains: [any Grain.Type] = []
    package var workflows: [any Workflow.Type]
    package var agents: [Agent]
    /// The agents that only workflows and other agents may run.
    package var helperAgents: [Agent] = []
    package var activities: [any AnyActivity]
    package var topics: [TopicRoute]
    package var model: (any ChatCompletion)?
    package var embeddingModel: (any EmbeddingModel)?
    /// The parts whose types belong to higher modules.
    package var components: [any ApplicationComponent] = []

    /// Creates an application. Every list is empty by default.
    ///
    /// - Parameters:
    ///   - grains: The grain types.
    ///   - workflows: The workflow types, including older versions that still have unfinished runs.
    ///   - agents: The agents. An agent named `summarizer` replaces the built-in one.
    ///   - activities: The activities that the workflows run.
    ///   - topics: The external topics that the application consumes or publishes to.
    ///   - model: The model for agents and prompts that do not name one. By default, the environment and the setting
    ///     `agent.model` select it.
    ///   - embeddingModel: The model for memory and knowledge. By default, the setting `agent.embedding.model` selects
    ///     it.
    ///   - features: Other values whose contents are added. A model of this application takes precedence over theirs.
    public init(
        grains: [any Grain.Type] = [], workflows: [any Workflow.Type] = [], agents: [Agent] = [],
        activities: [any AnyActivity] = [], topics: [TopicRoute] = [], model: (any ChatCompletion)? = nil,
        embeddingModel: (any EmbeddingModel)? = nil, including features: [Application] = []
    ) {
        self.grains = grains
        self.workflows = workflows
        self.agents = agents
        self.activities = activities
        self.topics = topics
        self.model = model
        self.embeddingModel = embeddingModel
        for feature in features { include(feature) }
    }

    /// Creates a built-in feature.
    package init(
        builtInGrains: [any BuiltInGrain.Type], workflows: [any Workflow.Type] = [], activities: [any AnyActivity] = []
    ) {
        self.init(workflows: workflows, activities: activities)
        self.builtInGrains = builtInGrains
    }

    private mutating func include(_ feature: Application) {
        grains += feature.grains
        builtInGrains += feature.builtInGrains
        extensionGrains += feature.extensionGrains
        workflows += feature.workflows
        agents += feature.agents
        helperAgents += feature.helperAgents
        activities += feature.activities
        topics += feature.topics
        model = model ?? feature.model
        embeddingModel = embeddingModel ?? feature.embeddingModel
        components += feature.components
    }

    /// Returns the application with test doubles in place of some agents and activities.
    ///
    /// ```swift
    /// let cluster = try await TestCluster(Shop.application.replacing(agents: [Agent("desk") { _ in "Hello." }]))
    /// ```
    ///
    /// - Parameters:
    ///   - agents: The agents that replace those with the same names, including the members of teams.
    ///   - activities: The activities that replace those with the same names. A name that the application does not
    ///     have stops the program, because the test would otherwise run the real activity.
    public func replacing(agents: [Agent] = [], activities: [any AnyActivity] = []) -> Application {
        var application = self
        let known = Set((self.agents + helperAgents + [.summarizer]).flatMap(\.namesWithHelpers))
        for agent in agents {
            precondition(known.contains(agent.name), "The application has no agent \"\(agent.name)\" to replace.")
            application.agents.removeAll { $0.name == agent.name }
            application.agents.append(agent)
        }
        for activity in activities {
            let name = activity.definition.name
            guard let index = application.activities.firstIndex(where: { $0.definition.name == name }) else {
                preconditionFailure("The application has no activity \"\(name)\" to replace.")
            }
            application.activities[index] = activity
        }
        return application
    }

    /// Returns the components of one type, starting with the application's own.
    package func components<Component: ApplicationComponent>(ofType _: Component.Type) -> [Component] {
        components.compactMap { $0 as? Component }
    }
}

/// A part of an ``Application`` that a higher module defines, such as a gateway extension or a vector store.
package protocol ApplicationComponent: Sendable {}

extension Application {
    /// The built-in feature that every agent needs.
    package static let conversations = Application(
        builtInGrains: [
            EffectRecord.self, TokenStream.self, TokenSubscription.self, Quota.self, PausedTools.self,
            TaskStatistics.self,
        ],
        workflows: [Conversation.self, SubagentCall.self, ToolUse.self])
}

extension Agent {
    fileprivate var namesWithHelpers: [String] { [name] + helpers.flatMap(\.namesWithHelpers) }
}
