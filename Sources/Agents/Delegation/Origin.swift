import OrchestraCore
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// The message that a conversation works on, which may belong to a conversation further up the chain of parents.
///
/// It contains no workflow id, so that a fork can inherit the results of steps whose input includes it.
struct Origin: Codable, Sendable, Hashable {
    private static let maximumDepth = 16

    /// The number of child workflows between the outermost conversation and this one, or `nil` for none.
    var depth: Int?
    /// The id of the user's message, or `nil` if it is the input of the outermost conversation.
    var messageID: String?
    /// The budgets of the teams that the agent works for.
    var budgets: [Budget]?
    /// Whether listeners of the outermost conversation follow this one.
    var isFollowed: Bool?

    /// Stops agents and teams that call each other in a cycle. Each level has new limits, so nothing else would.
    func checkDepth() throws(OrchestraError) {
        guard let depth, depth > Origin.maximumDepth else { return }
        throw OrchestraError(
            .agentFailed, "Agents and teams are nested more than \(Origin.maximumDepth) levels deep.",
            nextStep: "Check whether a member calls its own team, or hands off to it.",
            causeCode: ModelError.Code.limitReached.rawValue)
    }

    /// Returns the origin of a child workflow.
    func child(budget: Budget? = nil, isFollowed followsChild: Bool = false) -> Origin {
        Origin(
            depth: (depth ?? 0) + 1, messageID: messageID, budgets: budget.map { (budgets ?? []) + [$0] } ?? budgets,
            isFollowed: followsChild && (depth == nil || isFollowed == true) ? true : nil)
    }
}

extension AgentContext {
    /// The id of the outermost conversation.
    package var conversationID: String {
        var id = workflowID
        for _ in 0..<(origin.depth ?? 0) { id = StepID(child: id)?.workflow ?? id }
        return id
    }

    /// The id of the user's message that led to the task. A conversation with an input uses its own id.
    package var messageID: String { origin.messageID ?? conversationID }

    /// Returns the context of a conversation's task, whose kernel charges the budgets of the agent's teams.
    func working(for origin: Origin?) -> AgentContext {
        var context = self
        context.origin = origin ?? Origin()
        context.kernel.usageLimiter.budgets = origin?.budgets ?? []
        return context
    }
}
