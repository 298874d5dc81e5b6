import Foundation
import OrchestraAgents
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// A team without its closures. Each run journals it, so that a deployment does not affect the runs in progress.
struct TeamDefinition: Codable, Sendable {
    struct Member: Codable, Sendable {
        var name: String
        var description: String
        /// The person, or `nil` if the member is an agent or a team.
        var person: Team.Person?

        init(_ member: any TeamMember) {
            name = member.name
            description = member.description
            person = member as? Team.Person
        }
    }

    enum Flow: Codable, Sendable {
        case sequential
        case concurrent(summarizer: Member?)
        case groupChat(selection: SpeakerSelection.Method, answerFrom: String?)
        case planAndExecute(options: PlanAndExecute.Options)
    }

    var name: String
    var members: [Member]
    var flow: Flow
    var conditions: [TerminationCondition.Condition]
    var maxTokens: Int?
    var maxCost: Money?
    var budget: Budget?

    /// The name of the agent that plans or moderates.
    var coordinator: String { "\(name).manager" }

    /// The members and their descriptions, as a list for a prompt.
    var roster: String {
        members.map { "- \($0.name)" + ($0.description.isEmpty ? "" : ": \($0.description)") }.joined(separator: "\n")
    }
}

/// A request to the helper agent that has a team's definition and closures.
enum TeamRules: Codable, Sendable {
    typealias Selector = @Sendable ([ChatMessage]) async throws -> String?
    typealias Check = @Sendable ([ChatMessage]) async throws -> Bool

    /// Returns the ``TeamDefinition``.
    case describe
    /// Returns the next speaker's name in an array, which is empty if the discussion is over.
    case select(messages: [ChatMessage])
    /// Returns whether the team must stop.
    case check(messages: [ChatMessage])

    static func agent(for team: TeamDefinition, select: Selector?, checks: [Check]) -> Agent {
        Agent("\(team.name).rules") { context in
            switch try JSONDecoder().decode(TeamRules.self, from: Data(context.input.utf8)) {
            case .describe: return try team.json()
            case .select(let messages): return try [await select?(messages)].compactMap(\.self).json()
            case .check(let messages):
                for check in checks where try await check(messages) { return "true" }
                return "false"
            }
        }
    }

    /// Runs the request on a worker, as one step.
    func evaluate<Reply: Decodable>(team: String, step: String, _ context: WorkflowContext) async throws -> Reply {
        let reply = try await context.runAgent(named: "\(team).rules", json(), step: step, timeout: .hours(1))
        return try JSONDecoder().decode(Reply.self, from: Data(reply.utf8))
    }
}

extension Encodable {
    /// Returns the value as JSON. The keys are sorted, so that a replay produces the same text.
    func json(isIndented: Bool = false) throws -> String {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes, isIndented ? .prettyPrinted : []]
        return String(decoding: try encoder.encode(self), as: UTF8.self)
    }
}
