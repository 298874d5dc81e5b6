package import OrchestraAgents
package import OrchestraCore
import OrchestraEvaluations
package import OrchestraGrains
import OrchestraKnowledge
import OrchestraOperations
import OrchestraSessions
package import OrchestraWorkflows

/// An application together with the built-in features, checked for mistakes. Nodes and test clusters run this value.
package struct AssembledApplication: Sendable {
    /// The features that every cluster has.
    package static let builtIn = Application(
        workflows: [Summarize.self, Schedule.self],
        including: [.conversations, .sessions, .knowledge, .operations, .evaluations])

    /// The application without the built-in features.
    package let definition: Application
    /// All grain types except those of the workflow runtime, which ``WorkflowCatalog`` adds.
    package let grains: [any Grain.Type]
    /// The grain types that callers of a gateway must not reach, because they belong to the runtime or an extension.
    package let internalGrains: [any Grain.Type]
    /// The workflow types, including those with which agents answer.
    package let workflows: [any Workflow.Type]
    /// The agents that the application lists. Only these can be reached through a gateway.
    package let agents: [Agent]
    /// The agents that are registered only because workflows or other agents need them.
    package let helperAgents: [Agent]
    /// The handlers of all agents and activities, in all pools.
    package let taskHandlers: [TaskHandler]

    /// Adds the built-in features to an application.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if a name is invalid, reserved or used twice, or if a tool
    ///   or a workflow declares a setting that would be ignored.
    package init(_ application: Application) throws(OrchestraError) {
        let whole = Application(including: [AssembledApplication.builtIn, application])
        definition = application
        internalGrains = whole.builtInGrains.map { $0 as any Grain.Type } + whole.extensionGrains
        grains = internalGrains + whole.grains
        helperAgents = AssembledApplication.helpers(of: whole.agents, startingWith: whole.helperAgents)
        let replacesSummarizer = (whole.agents + helperAgents).contains { $0.name == Agent.summarizer.name }
        agents = replacesSummarizer ? whole.agents : [.summarizer] + whole.agents
        taskHandlers = (agents + helperAgents).flatMap(\.taskHandlers) + whole.activities.map(TaskHandler.init)
        var known = Set(whole.workflows.map { ObjectIdentifier($0) })
        workflows =
            whole.workflows
            + (agents + helperAgents).compactMap(\.workflow).filter { known.insert(ObjectIdentifier($0)).inserted }
        try check()
    }

    /// Returns the helpers that the listed agents need, at any depth. A listed agent replaces a helper with its name.
    private static func helpers(of listed: [Agent], startingWith given: [Agent]) -> [Agent] {
        let listedNames = Set(listed.map(\.name))
        var identities: Set<UInt64> = []
        var found: [Agent] = []
        var candidates = (given + listed.flatMap(\.helpers))[...]
        while let helper = candidates.popFirst() {
            guard !listedNames.contains(helper.name), identities.insert(helper.identity).inserted else { continue }
            found.append(helper)
            candidates += helper.helpers
        }
        return found
    }

    private func check() throws(OrchestraError) {
        var names: Set<String> = []
        for name in taskHandlers.map(\.name) {
            guard Agent.isValid(name) else {
                throw OrchestraError(
                    .badConfiguration, "\"\(name)\" is not a valid name for an agent or an activity.",
                    nextStep: "Use 1 to 100 of the characters A-Z a-z 0-9 . _ -")
            }
            guard names.insert(name).inserted else {
                throw OrchestraError(
                    .badConfiguration, "Two agents or activities have the name \"\(name)\".",
                    nextStep: "Give each a unique name.")
            }
        }
        for name in definition.workflows.map({ $0.name }) where name.hasPrefix(WorkflowGrain.internalPrefix) {
            throw OrchestraError(
                .badConfiguration, "The workflow name \"\(name)\" is reserved.",
                nextStep: "Use a name that does not start with \"\(WorkflowGrain.internalPrefix)\".")
        }
        for workflow in workflows { try workflow.checkSettings() }
        for agent in allAgents { try agent.checkTools() }
    }

    package var allAgents: [Agent] { agents + helperAgents }

    /// The routes with which workflows schedule tasks, by the name of the handler.
    package var routes: [String: TaskRoute] {
        var routes = Dictionary(uniqueKeysWithValues: taskHandlers.map { ($0.name, TaskRoute(pool: $0.pool)) })
        for agent in allAgents { routes[agent.name] = agent.route }
        return routes
    }

    /// The pools that need workers, starting with the default pool.
    package var pools: [AgentPool] {
        [.default] + Set(taskHandlers.map(\.pool)).subtracting([.default]).sorted { $0.name < $1.name }
    }
}
