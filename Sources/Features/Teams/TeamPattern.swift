import OrchestraAgents
public import OrchestraModels

/// The members of a ``Team``, and the way in which they collaborate.
public struct TeamPattern: Sendable {
    let members: [any TeamMember]
    let flow: TeamDefinition.Flow
    /// The agent that combines the answers of a concurrent team.
    private(set) var summarizer: (any TeamMember)?
    /// Returns the manager or the moderator with a given name, if the pattern has one.
    private(set) var coordinator: (@Sendable (String) -> Agent)?
    private(set) var select: TeamRules.Selector?

    var everyone: [any TeamMember] { members + [summarizer].compactMap(\.self) }

    /// Runs the members one after another. The last member's answer is the team's answer.
    ///
    /// Each member receives the previous answer as its input, with the task and the earlier answers as its history.
    public static func sequential(_ members: [any TeamMember]) -> TeamPattern {
        TeamPattern(members: members, flow: .sequential)
    }

    /// Gives the same task to all members at the same time. The team fails only if all of them do.
    ///
    /// - Parameters:
    ///   - members: The members, who do not see each other's answers.
    ///   - summarizer: The member who receives all answers and writes the team's answer. By default, the team's answer
    ///     lists them under the members' names.
    public static func concurrent(_ members: [any TeamMember], summarizer: (any TeamMember)? = nil) -> TeamPattern {
        TeamPattern(
            members: members, flow: .concurrent(summarizer: summarizer.map(TeamDefinition.Member.init)),
            summarizer: summarizer)
    }

    /// Lets the members take turns in one discussion. Each sees all earlier messages with their speakers' names.
    ///
    /// - Parameters:
    ///   - members: The members.
    ///   - speaker: The way in which the next speaker is chosen. The default is ``SpeakerSelection/roundRobin``.
    ///   - answerFrom: The member whose latest message is the team's answer. The default is the last speaker.
    public static func groupChat(
        _ members: [any TeamMember], speaker: SpeakerSelection = .roundRobin, answerFrom: (any TeamMember)? = nil
    ) -> TeamPattern {
        TeamPattern(
            members: members, flow: .groupChat(selection: speaker.method, answerFrom: answerFrom?.name),
            coordinator: speaker.moderator, select: speaker.select)
    }

    /// Lets a manager split the task into a ``Team/Plan``, run its independent tasks in parallel, and write the answer.
    ///
    /// When the tasks are done or a failure blocks them, the manager either answers or writes a new plan.
    ///
    /// - Parameters:
    ///   - members: The members that the manager assigns tasks to. Give each a description.
    ///   - instructions: Further instructions for the manager. The default is none.
    ///   - model: The manager's model. The default is the worker's default model.
    ///   - reviewer: The person who must approve each plan. The default is none.
    ///   - maxReplans: The number of further plans after the first. The manager must then answer. The default is 3.
    ///   - concurrency: The maximum number of tasks that run at the same time. The default is 8.
    public static func planAndExecute(
        _ members: [any TeamMember], instructions: String = "", model: String? = nil, reviewer: Team.Person? = nil,
        maxReplans: Int = 3, concurrency: Int = 8
    ) -> TeamPattern {
        let options = PlanAndExecute.Options(
            reviewer: reviewer, maxReplans: maxReplans, concurrency: max(concurrency, 1))
        return TeamPattern(
            members: members, flow: .planAndExecute(options: options),
            coordinator: { name in
                Agent(
                    name, instructions: "\(PlanAndExecute.instructions)\n\n\(instructions)", model: model,
                    output: .json(Team.Plan.self))
            })
    }

    /// Returns the reason why a team with this pattern would be invalid, or `nil` if it is valid.
    ///
    /// Call this method before you create a team from a file or from other input.
    ///
    /// - Parameters:
    ///   - name: The team's name.
    ///   - conditions: The team's termination conditions.
    public func problem(ofTeam name: String, until conditions: [TerminationCondition] = []) -> String? {
        let names = members.map(\.name)
        var speakers = conditions.compactMap { if case .mentions(_, let from) = $0.condition { from } else { nil } }
        if case .groupChat(_, let from?) = flow { speakers.append(from) }
        if name.utf8.count > 90 { return "The name of the team \"\(name)\" has more than 90 characters." }
        if names.isEmpty { return "The team \"\(name)\" has no members." }
        if Set(names + [name]).count <= names.count {
            return "The team \"\(name)\" and its members must all have different names."
        }
        if case .concurrent = flow, !conditions.isEmpty {
            return
                "The team \"\(name)\" is concurrent and has only one round, so it cannot have termination conditions."
        }
        return speakers.first { !names.contains($0) }.map { "\"\($0)\" is not a member of the team \"\(name)\"." }
    }
}

/// The way in which a group chat chooses its next speaker.
public struct SpeakerSelection: Sendable {
    enum Method: String, Codable, Sendable {
        case roundRobin, model, function
    }

    let method: Method
    private(set) var moderator: (@Sendable (String) -> Agent)?
    private(set) var select: TeamRules.Selector?

    /// The members speak in the order in which they are listed, and then start again.
    public static let roundRobin = SpeakerSelection(method: .roundRobin)

    /// A model reads the discussion and the members' descriptions. It names the next speaker or ends the discussion.
    ///
    /// - Parameters:
    ///   - model: The model's name. The default is the worker's default model.
    ///   - instructions: Further instructions for the model. The default is none.
    public static func model(_ model: String? = nil, instructions: String = "") -> SpeakerSelection {
        SpeakerSelection(
            method: .model,
            moderator: {
                Agent($0, instructions: "\(GroupChat.moderatorInstructions)\n\n\(instructions)", model: model)
            })
    }

    /// A function chooses the next speaker. It runs on a worker, so it does not have to be deterministic.
    ///
    /// - Parameter select: A closure that receives the task and the messages so far. It returns a member's name, or
    ///   `nil` to end the discussion.
    public static func function(
        _ select: @escaping @Sendable ([ChatMessage]) async throws -> String?
    ) -> SpeakerSelection {
        SpeakerSelection(method: .function, select: select)
    }
}

/// A condition that stops a ``Team``. It is checked after each message, so a member that is working can finish.
public struct TerminationCondition: Sendable {
    enum Condition: Codable, Sendable {
        case maxMessages(count: Int)
        case mentions(text: String, from: String?)
        case timeout(seconds: Double)
        case function
    }

    let condition: Condition
    private(set) var check: TeamRules.Check?

    /// Stops after the members have written this many messages.
    public static func maxMessages(_ count: Int) -> TerminationCondition {
        TerminationCondition(condition: .maxMessages(count: count))
    }

    /// Stops when a member's message contains a text. The comparison is case-sensitive.
    ///
    /// - Parameters:
    ///   - text: The text, such as `APPROVED`.
    ///   - member: The only member whose messages count. The default is any member.
    public static func mentions(_ text: String, from member: (any TeamMember)? = nil) -> TerminationCondition {
        TerminationCondition(condition: .mentions(text: text, from: member?.name))
    }

    /// Stops when the team has worked for this long.
    public static func timeout(_ duration: Duration) -> TerminationCondition {
        TerminationCondition(condition: .timeout(seconds: duration / .seconds(1)))
    }

    /// Stops when a function returns `true` for the task and the messages so far. The function runs on a worker.
    public static func when(_ check: @escaping @Sendable ([ChatMessage]) async throws -> Bool) -> TerminationCondition {
        TerminationCondition(condition: .function, check: check)
    }
}
