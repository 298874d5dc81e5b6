import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// One message in a conversation's transcript.
///
/// The workflow writes each entry once. Workers query the entries, unless the transcript is short enough to be part of
/// the task. ``ModelContext`` selects the entries that a model receives.
struct ConversationEntry: Codable, Sendable {
    static let list = DurableList<ConversationEntry>.written

    var message: ChatMessage
    /// The tokens that the model used to produce the message.
    var usage: TokenUsage?
    /// The id of the user message for which this entry is the final answer or the failure.
    var replyTo: String?
    /// The reason why there is no answer. An entry with a failure is never sent to a model.
    var failure: String?
    /// For a failure, the code of its cause, such as `rejected` or `contentFiltered`.
    var failureCause: String?
    /// For a failure, whether the messages that led to it must not be sent to a model again.
    var omitsTurn: Bool?
    /// For an interruption, the agent whose input middleware may not have seen the caller's messages.
    var unreviewedBy: String?
    /// Whether only the model sees the entry, such as an invalid response and the request to correct it.
    var isModelOnly: Bool?
    /// Whether callers must not see the message's reasoning, because the output middleware has not checked it.
    var hidesReasoning: Bool?
    /// For a summary, the number of entries at the start of the transcript that it replaces for the model.
    var summarizedCount: Int?
    /// Whether the caller supplied the message, as the input or as its history.
    var isInput: Bool?
    /// For a user's message to a long-running conversation, the id that ``replyTo`` refers to.
    var messageID: String?
    /// For input that a middleware has changed, the position of the original among the caller's messages of this turn.
    var replacedInput: Int?
    /// The decisions that middleware has made since the previous entry.
    var decisions: [MiddlewareDecision]?
    /// The indices of earlier entries that a reset of the workflow has discarded.
    var discardedRange: Range<Int>?
    /// A reference to the message's JSON, if the message is too large for a record. ``message`` is then a note that
    /// names the blob.
    var storedMessage: String?
    /// For a response of the model, the request that it answers.
    var call: ModelCall?
    /// For the result of a tool call, the side effect that the model requested.
    var effect: Effect?
    /// The member of a team that the entry is about.
    var member: Member?

    struct Member: Codable, Sendable {
        enum Stage: Codable, Sendable, Equatable {
            /// The member has started. Its own entries begin at this index of its transcript.
            case started(firstEntry: Int)
            /// The member's workflow has ended. The entry has its token usage.
            case ended
            /// The entry is the member's message.
            case answered
        }

        var name: String
        var workflowID: String
        var stage: Stage
    }

    /// Whether the entry is a real user message, rather than a summary or a correction request.
    var isUserMessage: Bool { message.role == .user && summarizedCount == nil && isModelOnly == nil }

    /// Whether the entry is a failure other than an interruption.
    var failedWithoutInterruption: Bool { failure != nil && failureCause != OrchestraError.Code.interrupted.rawValue }

    /// Whether callers see the entry as a message.
    var isVisible: Bool {
        failure == nil && summarizedCount == nil && isModelOnly == nil && (member?.stage ?? .answered) == .answered
    }

    /// Moves a message that is too large for a record to the blob store.
    ///
    /// - Returns: The message's JSON, or the reference to it.
    mutating func offloadMessage(_ context: WorkflowContext) throws -> String {
        let stored = try context.offload(MessageCoding.text(message))
        guard let blob = BlobReference(stored) else { return stored }
        let note = "(This message has \(blob.size) bytes, and is in \(blob.id).)"
        message = ChatMessage(message.role, note, name: message.name, toolCallID: message.toolCallID)
        storedMessage = stored
        return stored
    }

    /// Returns the message as a caller receives it, without provider data.
    func visibleMessage(includesReasoning: Bool) -> ChatMessage {
        var message = message.withoutProviderData
        if !includesReasoning || hidesReasoning == true {
            message.parts.removeAll { if case .reasoning = $0 { true } else { false } }
        }
        return message
    }
}

extension ChatMessage {
    var withoutProviderData: ChatMessage {
        let calls = toolCalls.map { ToolCall(id: $0.id, name: $0.name, arguments: $0.arguments) }
        var message = ChatMessage(role, parts: parts, name: name, toolCalls: calls, toolCallID: toolCallID)
        message.citations = citations
        return message
    }
}

extension OrchestraClient {
    /// Returns the first entries of a conversation's transcript, without loading large messages.
    ///
    /// A task can reach a worker before the silo learns that the task and the last entry have committed. In that case,
    /// this method waits for the missing entries.
    ///
    /// - Parameters:
    ///   - count: The number of entries to return.
    ///   - cache: The worker's cache, and a key that identifies this run of the workflow.
    func conversationEntries(
        _ count: Int, in id: String, cache: (transcripts: TranscriptCache, run: String)? = nil
    ) async throws(OrchestraError) -> [ConversationEntry] {
        let workflow = try grain(WorkflowGrain.self, key: id)
        var found = cache.map { Array($0.transcripts.entries(of: $0.run).prefix(count)) } ?? []
        var version: UInt64?
        while found.count < count {
            let (page, present) = try await workflow.elements(
                of: ConversationEntry.list, from: found.count, limit: count - found.count, newerThan: version)
            found += page.elements
            version = page.elements.isEmpty ? present : nil
        }
        if let cache { cache.transcripts.store(found, of: cache.run) }
        for discardedRange in found.compactMap(\.discardedRange) {
            for index in discardedRange.clamped(to: found.indices) {
                found[index].replyTo = nil
                found[index].messageID = nil
                found[index].failure = "Discarded by a reset."
            }
        }
        return found
    }
}

extension TenantBlobs {
    /// Returns the entries with the messages that were too large for a record.
    ///
    /// - Parameters:
    ///   - indices: The entries to load. The default is all.
    ///   - limit: The maximum total size to load, in bytes. The latest messages take precedence, and the others remain
    ///     notes.
    func loadingMessages(
        of entries: [ConversationEntry], at indices: [Int]? = nil, limit: Int = TenantBlobs.maximumSize
    ) async throws(OrchestraError) -> [ConversationEntry] {
        var entries = entries
        var remaining = limit
        for index in (indices ?? Array(entries.indices)).reversed() {
            guard let reference = entries[index].storedMessage.flatMap(BlobReference.init), reference.size <= remaining
            else { continue }
            remaining -= reference.size
            entries[index].message = try await MessageCoding.decode(ChatMessage.self, from: Bytes(read(reference.id)))
        }
        return entries
    }
}
