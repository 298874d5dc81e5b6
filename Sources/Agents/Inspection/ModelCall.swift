package import OrchestraCore
package import OrchestraGrains
import OrchestraKernel
package import OrchestraModels
import OrchestraWorkflows

/// The facts about a model request that the transcript's messages do not contain.
package struct ModelCall: Codable, Sendable {
    /// The parts of a request that rarely change.
    package struct Setup: Codable, Sendable, Equatable {
        private static let maximumInstructionBytes = 32 << 10
        private static let maximumTools = 200

        /// The agent's own instructions. They do not include the profile from its memory, which is private to a user.
        package var instructions: String
        /// The names of the tools that were offered.
        package var tools: [String]

        init(instructions: String, tools: [AgentTool]) {
            self.instructions = instructions.truncated(toBytes: Setup.maximumInstructionBytes)
            self.tools = tools.prefix(Setup.maximumTools).map { $0.name.truncated(toBytes: 100) }
        }
    }

    package var agent: String
    package var model: String?
    package var startedAt: Timestamp
    package var milliseconds: Int64
    /// The number of the attempt that succeeded, from 1.
    package var attempt: Int
    /// The setup, or `nil` if it is the same as in the conversation's previous request.
    package var setup: Setup?

    /// Describes a request whose response has just arrived.
    init(startedAt: Timestamp, _ setup: Setup?, _ context: AgentContext) {
        agent = context.agentName
        model = context.report.model
        attempt = context.attempt
        self.startedAt = startedAt
        self.setup = setup
        milliseconds = max(Timestamp.now.duration(since: startedAt).wholeMilliseconds, 0)
    }
}

/// A conversation's transcript, from which its model requests and its turns can be reconstructed.
package struct RecordedTranscript: Sendable {
    let entries: [ConversationEntry]

    /// The model requests in order. `index` is the position of the response in the transcript.
    package var calls: [(index: Int, call: ModelCall, usage: TokenUsage?)] {
        entries.indices.compactMap { index in
            guard let response = entries[index].original.response, let call = response.call else { return nil }
            return (index, call, response.usage)
        }
    }

    /// Returns the request that the entry at an index answers, or `nil` if that entry is not a response.
    ///
    /// The messages are those before the agent's middleware for model requests has run.
    package func exchange(at index: Int) -> (setup: ModelCall.Setup?, messages: [ChatMessage], response: ChatMessage)? {
        guard entries.indices.contains(index), let response = entries[index].original.response, response.call != nil
        else { return nil }
        return (
            ModelContext(Array(entries[...index])).latestSetup, ModelContext(Array(entries[..<index])).messages,
            response.body.message
        )
    }

    /// Returns the number of the turn to which an entry belongs, from 1.
    package func turn(of index: Int) -> Int { entries[..<index].count(where: \.endsTurn) + 1 }

    /// The ranges of the turns that have ended.
    var turns: [ClosedRange<Int>] {
        let ends = entries.indices.filter { entries[$0].endsTurn }
        return zip([-1] + ends, ends).map { $0 + 1...$1 }
    }
}

extension OrchestraClient {
    /// Reads the transcript of a conversation. It is empty for other workflows.
    ///
    /// - Parameters:
    ///   - turns: The number of turns to return. The default is all.
    ///   - largeMessageBytes: The maximum total size of the messages that are loaded from the blob store.
    /// - Throws: ``OrchestraError`` with `notFound` if the workflow does not exist or the caller may not read it.
    package func recordedTranscript(
        of id: String, turns: Int = .max, largeMessageBytes: Int = TenantBlobs.maximumSize
    ) async throws(OrchestraError) -> RecordedTranscript {
        let workflow = try grain(WorkflowGrain.self, key: id)
        // The transcript of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await workflow.query(GetRunID())
        let count = try await workflow.elements(of: ConversationEntry.list, limit: 1).page.count
        var entries = try await conversationEntries(count, in: id)
        if let next = RecordedTranscript(entries: entries).turns.dropFirst(max(turns, 0)).first {
            entries.removeSubrange(next.lowerBound...)
        }
        return RecordedTranscript(
            entries: try await blobs(of: workflow.id.key).loadingMessages(of: entries, limit: largeMessageBytes))
    }
}
