import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// A message in a transcript. If it is too large for a record, it is in the blob store.
struct StoredMessage: Codable, Sendable {
    /// The message. If it is in the blob store and has not been loaded, this is a note that names the blob.
    var message: ChatMessage
    /// The reference to the message's JSON in the blob store.
    var blob: String?

    init(_ message: ChatMessage) { self.message = message }
}

extension ConversationEntry {
    /// Returns the entry in the form in which it is written. A message that is too large moves to the blob store.
    func offloaded(_ context: WorkflowContext) throws -> ConversationEntry {
        guard let message = body?.message else { return self }
        let stored = try context.offload(MessageCoding.text(message))
        guard let blob = BlobReference(stored) else { return self }
        let note = "(This message has \(blob.size) bytes, and is in \(blob.id).)"
        var body = StoredMessage(ChatMessage(message.role, note, name: message.name, toolCallID: message.toolCallID))
        body.blob = stored
        return replacingBody(with: body)
    }
}

/// Writes the entries of one turn.
struct TranscriptWriter {
    /// Whether the conversation may have earlier turns.
    private let hasEarlierTurns: Bool
    /// The number of entries in the conversation.
    private(set) var count = 0
    /// Identifies the messages that were written in this turn. It is `nil` before the first.
    private(set) var digest: String?

    init(hasEarlierTurns: Bool) { self.hasEarlierTurns = hasEarlierTurns }

    /// Appends entries. After a reset, it also marks the entries of the abandoned attempt as discarded.
    mutating func append(_ new: [ConversationEntry], step: String, context: WorkflowContext) async throws {
        let entries = try new.map { try $0.offloaded(context) }
        count = try await context.write(
            entries, after: digest == nil ? nil : count,
            following: { [hasEarlierTurns] in hasEarlierTurns && $0.endsTurn },
            discarding: { .reset(discarded: $0) }, step: step)
        let bodies = try CanonicalJSON.encode(entries.compactMap(\.body))
        digest = StepRequest.digest(of: Array((digest ?? "").utf8) + bodies)
    }
}

extension ChatMessage {
    var withoutProviderData: ChatMessage {
        var message = self
        message.providerData = nil
        message.toolCalls = toolCalls.map { ToolCall(id: $0.id, name: $0.name, arguments: $0.arguments) }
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
    ///   - cache: The worker's cache, and the id of this run of the workflow.
    func conversationEntries(
        _ count: Int, in id: String, cache: (transcripts: TranscriptCache, run: String)? = nil
    ) async throws(OrchestraError) -> [ConversationEntry] {
        let workflow = try countingLargeReplies().grain(WorkflowGrain.self, key: id)
        let run = TranscriptCache.Run(workflow: workflow.id, id: cache?.run ?? "")
        // The cache can evict the entries while the caller still has them, so they count as if they had been fetched.
        try await countLargeValue(size: cache?.transcripts.prefix(of: run).size ?? 0)
        var prefix = cache?.transcripts.prefix(of: run) ?? TranscriptCache.Prefix()
        var version: UInt64?
        while case let first = prefix.entries.count, first < count {
            let reply = try await workflow.encodedPage(
                ofList: ConversationEntry.list.name, from: first, limit: count - first, newerThan: version)
            try prefix.append(page: reply.payload)
            version = prefix.entries.count == first ? reply.version : nil
        }
        cache?.transcripts.store(prefix, of: run)
        var found = Array(prefix.entries.prefix(count))
        for case .reset(let discarded) in found {
            for index in discarded.clamped(to: found.indices) { found[index] = .discarded(found[index].original) }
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
            guard let reference = entries[index].original.body?.blob.flatMap(BlobReference.init),
                reference.size <= remaining
            else { continue }
            remaining -= reference.size
            let message = try await MessageCoding.decode(ChatMessage.self, from: Bytes(read(reference.id)))
            entries[index] = entries[index].replacingBody(with: StoredMessage(message))
        }
        return entries
    }
}
