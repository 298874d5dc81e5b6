import OrchestraAgents
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// The workflow in which a team works on one task.
struct TeamRun: Workflow {
    static let name = "team-run"
    static let isPublic = false

    var team: TeamDefinition
    var request: AgentRequest

    func run(_ context: WorkflowContext) async throws -> String { try await run(context, prefix: "") }

    /// Runs the team with a prefix in the names of all steps.
    func run(_ context: WorkflowContext, prefix: String) async throws -> String {
        var discussion = try Discussion(team: team, request: request, prefix: prefix, context: context)
        switch team.flow {
        case .sequential: return try await runInOrder(&discussion)
        case .concurrent(let summarizer): return try await runConcurrently(&discussion, summarizer)
        case .groupChat(let method, let source):
            return try await GroupChat(method: method, answerFrom: source).run(&discussion)
        case .planAndExecute(let options):
            var planner = PlanAndExecute(options, discussion)
            return try await planner.run()
        }
    }

    private func runInOrder(_ discussion: inout Discussion) async throws -> String {
        var answer: String?
        for member in team.members {
            let isSteered = try await discussion.receiveSteering() != nil
            var request = discussion.request(for: member.name)
            if let answer, !isSteered { request.input = answer }
            answer = try await discussion.ask(member, request)
            if try await discussion.isOver() { break }
        }
        return answer ?? ""
    }

    private func runConcurrently(_ discussion: inout Discussion, _ summarizer: TeamDefinition.Member?) async throws
        -> String
    {
        let limits = discussion.limits(sharedAmong: team.members.count + (summarizer == nil ? 0 : 1))
        let contributions = try await discussion.context.map(team.members) { [discussion] _, member in
            try await discussion.contribution(
                of: member, discussion.request(for: member.name), limits: limits, step: member.name)
        }
        // The messages are added in the members' order, so that the transcript does not depend on timing.
        for contribution in contributions {
            discussion.charge(contribution)
            try await discussion.add(contribution)
        }
        if contributions.allSatisfy(\.isFailure) { try contributions[0].check() }
        guard let summarizer else {
            return contributions.map { "\($0.speaker): \($0.message)" }.joined(separator: "\n\n")
        }
        _ = try await discussion.receiveSteering()
        let request = discussion.request(for: nil, followedBy: "Combine these answers into one answer to the task.")
        return try await discussion.ask(summarizer, request)
    }
}
