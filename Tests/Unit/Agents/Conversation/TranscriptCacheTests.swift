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
}
