public import OrchestraAgents
public import OrchestraCore
public import OrchestraModels
public import OrchestraWorkflows

/// Several agents that work on a task together, in a durable workflow.
///
/// ```swift
/// let editors = Team("editors", .groupChat([writer, critic], answerFrom: writer), until: [.mentions("APPROVED")])
/// ```
///
/// List ``agent`` in the application's `agents`. The team can then be used wherever an agent can. Its members are
/// registered with it. While a team works, the signal `steer` passes it further instructions.
public struct Team: TeamMember {
    /// The agent that answers by running the team.
    public let agent: Agent

    /// The team's name.
    public var name: String { agent.name }
    /// The team's description.
    public var description: String { agent.description }

    /// Creates a team. An invalid definition, such as two members with the same name, is a precondition failure.
    ///
    /// - Parameters:
    ///   - name: The team's name, with 1 to 90 characters from `A-Z a-z 0-9 . _ -`.
    ///   - description: A description for people and models. The default is empty.
    ///   - pattern: The members and the way in which they collaborate.
    ///   - conditions: The team stops when any of these conditions holds. The default is none. A group chat without
    ///     ``TerminationCondition/maxMessages(_:)`` also stops after 20 messages.
    ///   - maxTokens: The maximum number of tokens that all members together may use for one task. The default is no
    ///     limit.
    ///   - maxCost: The maximum cost of all members' model requests for one task. The default is no limit.
    ///   - budget: A cluster-wide budget that is charged for all tasks, in addition to the members' own budgets. The
    ///     default is none.
    public init(
        _ name: String, description: String = "", _ pattern: TeamPattern, until conditions: [TerminationCondition] = [],
        maxTokens: Int? = nil, maxCost: Money? = nil, budget: Budget? = nil
    ) {
        if let problem = pattern.problem(ofTeam: name, until: conditions) { preconditionFailure(problem) }
        let definition = TeamDefinition(
            name: name, members: pattern.members.map(TeamDefinition.Member.init), flow: pattern.flow,
            conditions: conditions.map(\.condition), maxTokens: maxTokens, maxCost: maxCost, budget: budget)
        let rules = TeamRules.agent(for: definition, select: pattern.select, checks: conditions.compactMap(\.check))
        let helpers = pattern.everyone.compactMap { $0 as? Agent ?? ($0 as? Team)?.agent }
        agent = Agent(
            name, description: description, workflow: TeamRun.self,
            helpers: helpers + [rules, pattern.coordinator?(definition.coordinator)].compactMap(\.self)
        ) { TeamRun(team: definition, request: $0) }
    }
}

/// An `Agent`, a ``Team`` or a ``Team/Person`` that takes part in a team.
///
/// A value of any other type refers by its name to an agent that the application lists.
public protocol TeamMember: Sendable {
    /// The name under which the member speaks.
    var name: String { get }
    /// The member's skills. Planners and moderators choose members by this text.
    var description: String { get }
}

extension Agent: TeamMember {}

extension Team {
    /// A person who speaks in a team or reviews its plans.
    ///
    /// Each turn is an approval request, so it reaches the person in the web UI, in chat, in Discord and through
    /// notifications. The note of the decision is the person's message.
    public struct Person: TeamMember, Codable, Hashable {
        /// The name under which the person speaks.
        public var name: String
        /// The person's role, for planners and moderators.
        public var description: String
        /// The group whose members may answer, or `nil` for the user who gave the team its task.
        public var group: String?
        /// The time to wait for each answer.
        public var timeout: Duration {
            get { .seconds(timeoutSeconds) }
            set { timeoutSeconds = newValue / .seconds(1) }
        }
        /// The stored form of the timeout, which people can read in the step that describes the team.
        private var timeoutSeconds: Double

        /// Describes a person.
        ///
        /// - Parameters:
        ///   - name: The name under which the person speaks.
        ///   - description: The person's role. The default is empty.
        ///   - group: The group whose members may answer. The default is the user who gave the team its task.
        ///   - timeout: The time to wait for each answer. After it, a discussion continues without the person, and a
        ///     plan counts as rejected. The default is one day.
        public init(_ name: String, description: String = "", group: String? = nil, timeout: Duration = .days(1)) {
            self.name = name
            self.description = description
            self.group = group
            timeoutSeconds = timeout / .seconds(1)
        }
    }
}

extension WorkflowContext {
    /// Runs a team as a part of this workflow, and returns its answer.
    ///
    /// Unlike `runAgent(team.agent, …)`, this method starts no child workflow for the team. The team therefore receives
    /// this workflow's `steer` signals, sets its custom status, and has its transcript under this workflow's id.
    ///
    /// - Parameters:
    ///   - team: The team. The application must list its agent. Its definition is journaled, so a deployment that
    ///     changes the definition does not affect a run in progress.
    ///   - task: The text that the team works on.
    ///   - step: The prefix of the names of the team's steps.
    /// - Returns: The team's answer.
    /// - Throws: `OrchestraError` with `agentFailed` if the team cannot answer, or `CancellationError` if the workflow
    ///   is cancelled.
    public func runTeam(_ team: Team, _ task: String, step: String) async throws -> String {
        let definition: TeamDefinition = try await TeamRules.describe.evaluate(team: team.name, step: step, self)
        return try await TeamRun(team: definition, request: AgentRequest(task)).run(self, prefix: "\(step): ")
    }
}
