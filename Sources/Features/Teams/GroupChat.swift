import OrchestraAgents
import OrchestraCore
import OrchestraModels

/// A discussion in which the members take turns.
struct GroupChat {
    static let moderatorInstructions =
        "You moderate a discussion. Choose the participant who can best move the task forward. Reply only with that "
        + "participant's name, or with \(endWord) if the task is complete."

    private static let endWord = "FINISHED"
    /// The number of messages after which a discussion ends, unless a termination condition sets another.
    private static let defaultMaximumMessages = 20
    /// The number of Unicode scalars of the moderator's reply that are read. The words of a long reply would take many
    /// times its size in the silo's memory.
    private static let maximumChoiceLength = 2_000

    let method: SpeakerSelection.Method
    let answerFrom: String?

    func run(_ discussion: inout Discussion) async throws -> String {
        let team = discussion.team
        let hasMaximum = team.conditions.contains { if case .maxMessages = $0 { true } else { false } }
        repeat {
            _ = try await discussion.receiveSteering()
            guard let speaker = try await nextSpeaker(&discussion) else { break }
            var request = discussion.request(for: speaker.name)
            if speaker.person == nil {
                let introduction =
                    "You are \(speaker.name) in a discussion between these participants:\n\(team.roster)\nThe messages "
                    + "of the others start with their names. Write only your own next message, without your name."
                request.history.insert(.user(introduction), at: 0)
            }
            _ = try await discussion.ask(speaker, request)
        } while try await !discussion.isOver()
            && (hasMaximum || discussion.memberMessageCount < GroupChat.defaultMaximumMessages)
        let reply = discussion.replies.last { $0.name == answerFrom } ?? discussion.replies.last
        guard let answer = reply ?? discussion.messages.last(where: { $0.role == .assistant }) else {
            throw OrchestraError(
                .agentFailed, "The group chat \"\(team.name)\" ended before any member spoke.",
                nextStep: "Return a member's name from the speaker function for the first turn.")
        }
        return answer.content
    }

    /// Returns the next speaker, or `nil` if the discussion is over.
    private func nextSpeaker(_ discussion: inout Discussion) async throws -> TeamDefinition.Member? {
        let members = discussion.team.members
        let turn = discussion.memberMessageCount + 1
        let previous = discussion.messages.last { $0.role == .assistant }?.name
        let successor = members[((members.firstIndex { $0.name == previous } ?? -1) + 1) % members.count]
        switch method {
        case .roundRobin: return successor
        case .function:
            let names: [String] = try await TeamRules.select(messages: discussion.messages).evaluate(
                team: discussion.team.name, step: discussion.step("speaker #\(turn)"), discussion.context)
            guard let name = names.first else { return nil }
            guard let member = members.first(where: { $0.name == name }) else {
                throw OrchestraError(
                    .agentFailed, "The speaker function returned \"\(name.prefix(100))\", which is not a member.",
                    nextStep: "Return one of: \(members.map(\.name).joined(separator: ", ")).")
            }
            return member
        case .model:
            var request = discussion.request(
                for: nil, followedBy: "The participants are:\n\(discussion.team.roster)\nWho speaks next?")
            for attempt in 1...2 {
                let reply = try await discussion.askCoordinator(request, step: "speaker #\(turn).\(attempt)")
                let text = String(reply.text.unicodeScalars.prefix(GroupChat.maximumChoiceLength))
                let words = text.split { !$0.isLetter && !$0.isNumber && !"._-".contains($0) }
                    .map { $0.hasSuffix(".") ? $0.dropLast() : $0 }
                let named = members.filter { member in
                    words.contains { $0.lowercased() == member.name.lowercased() } || text == member.name
                }
                if named.count == 1 { return named[0] }
                if turn > 1, words.contains(GroupChat.endWord[...]) { return nil }
                request.history += [.user(request.input), .assistant(text)]
                request.input = "Reply with exactly one of these names: \(members.map(\.name).joined(separator: ", "))."
            }
            // A model that cannot choose must not stop the discussion.
            return successor
        }
    }
}
