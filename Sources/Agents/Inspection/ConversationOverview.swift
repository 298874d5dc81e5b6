import OrchestraCore
package import OrchestraGrains
package import OrchestraModels
package import OrchestraWorkflows

/// A conversation's entry in a list. The conversation keeps it as a query value, so that a list does not have to
/// read transcripts.
package struct ConversationOverview: Codable, Sendable {
    static let queryName = "orchestra.summary"
    /// The search attribute that has the name of a conversation's agent.
    package static let agentAttribute = "agent"
    /// The names of the workflows in which an agent answers a user, and in which it answers a team or another agent.
    package static let workflowNames = [Conversation.name, SubagentCall.name]

    /// The first 200 bytes of the first message.
    package var firstMessage = ""
    /// The number of messages that the agent has received.
    package var turns = 0
    package var usage: TokenUsage?

    mutating func begin(with message: String) {
        if turns == 0 { firstMessage = message.truncated(toBytes: 200) }
        if turns < .max { turns += 1 }
    }
}

extension OrchestraClient {
    /// Returns the summaries of conversations in the same order. A conversation without messages has none.
    package func summaries(of conversations: [WorkflowSnapshot]) async throws -> [ConversationOverview?] {
        try await conversations.fanOut(for: caller.homeTenant) { conversation in
            do throws(OrchestraError) {
                let handle = try workflow(Conversation.self, id: conversation.workflowID)
                return try await handle.query(ConversationOverview.queryName, as: ConversationOverview.self)
            } catch {
                // The conversation may have been deleted since it was listed.
                guard error.code == .notFound else { throw error }
                return nil
            }
        }
    }
}
