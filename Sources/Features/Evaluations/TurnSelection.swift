import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The activity that finds the turns which an agent has answered in some conversations.
struct TurnSelection: Codable, Sendable {
    static let batchSize = 200

    struct Turn: Codable, Sendable {
        var conversation: String
        var number: Int
    }

    var agent: String
    /// The ids of the conversations, each optionally followed by `#TURN`.
    var conversations: [String]

    static let activity = Activity("orchestra.evaluation.select") { (selection: TurnSelection, context) -> [Turn] in
        var turns: [Turn] = []
        for name in selection.conversations {
            let parts = name.split(atLast: "#")
            let wanted = parts.flatMap { UInt32($0.tail) }.map(Int.init)
            let id = wanted == nil ? name : parts?.head ?? name
            do throws(OrchestraError) {
                let key = try context.cluster.grain(WorkflowGrain.self, key: id).id.key
                let answered = try await context.cluster.recordedTranscript(of: key, largeMessageBytes: 0).answeredTurns
                turns += answered.filter { $0.agent == selection.agent && $0.number == wanted ?? $0.number }
                    .map { Turn(conversation: key, number: $0.number) }
            } catch {
                throw error.retryableIfTimedOut
            }
        }
        return turns
    }
}
