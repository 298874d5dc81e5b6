import Testing

@testable import OrchestraAgents
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraModels

@Suite struct TranscriptCacheTests {
    @Test func everyFieldOfAMessageCountsTowardTheCapacity() throws {
        // A model's estimate of tokens ignores a name, but the cache keeps it.
        var message = ChatMessage(.user, "Hello.")
        message.name = String(repeating: "a", count: 30_000)
        var prefix = TranscriptCache.Prefix()
        let page = ListPage(elements: [ConversationEntry.correction(StoredMessage(message))], first: 0, count: 1)
        try prefix.append(page: MessageCoding.encode(page))

        let cache = TranscriptCache(capacity: 100_000)
        let workflow = try GrainID(type: "workflow", key: "chat")
        let runs = (0..<10).map { TranscriptCache.Run(workflow: workflow, id: "\($0)") }
        for run in runs { cache.store(prefix, of: run) }
        let cached = runs.filter { !cache.prefix(of: $0).entries.isEmpty }
        #expect(cached.count <= 3)
        #expect(cached.last == runs.last)
    }

    /// A task keeps the entries after the cache has evicted them, although they may not be in its prompt.
    @Test func aCachedTranscriptCountsTowardTheMemoryOfItsTask() async throws {
        var message = ChatMessage(.user, "")
        message.name = String(repeating: "a", count: 500_000)
        var prefix = TranscriptCache.Prefix()
        let page = ListPage(elements: [ConversationEntry.correction(StoredMessage(message))], first: 0, count: 1)
        try prefix.append(page: MessageCoding.encode(page))
        let cache = TranscriptCache()
        cache.store(prefix, of: TranscriptCache.Run(workflow: try GrainID(type: "workflow", key: "chat"), id: "run"))

        var client = OrchestraClient.unconnected
        client.blobAccount = BlobMemoryBudget.Account(
            in: BlobMemoryBudget(limit: 10 << 20), tenant: .none, caller: .anonymous)
        #expect(try await client.conversationEntries(1, in: "chat", cache: (cache, "run")).count == 1)
        #expect(client.blobAccount?.size == prefix.size)
    }
}
