import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests how streamed text and transcript entries are merged into events.
@Suite struct EventMergerTests {
    private func entry(_ message: ChatMessage) -> ConversationEntry {
        let body = StoredMessage(message)
        return message.role == .user ? .input(.init(body: body)) : .toolRequest(.init(body: body))
    }

    private func chunk(_ text: String, entryIndex: Int, attempt: Int64 = 1) -> TokenStream.Chunk {
        TokenStream.Chunk(entryIndex: entryIndex, attempt: attempt, text: text)
    }

    @Test func emitsMissingTextWithTranscriptEntry() {
        var merger = EventMerger(next: 0)
        #expect(merger.apply(entry(.user("hello"))) == [.message(.user("hello"))])
        #expect(merger.apply(chunk("Good ", entryIndex: 1)) == [.text("Good ")])
        #expect(merger.apply(chunk("mor", entryIndex: 1)) == [.text("mor")])
        let answer = ChatMessage.assistant("Good morning")
        #expect(merger.apply(entry(answer)) == [.text("ning"), .message(answer)])
        #expect(merger.apply(chunk("ning", entryIndex: 1)) == [], "The entry is already in the transcript.")
        #expect(merger.apply(chunk("Next", entryIndex: 2)) == [.text("Next")])
    }

    @Test func leavesALargeEarlyResponseToTheTranscript() {
        var merger = EventMerger(next: 0)
        let start = String(repeating: "a", count: 100_000)
        #expect(merger.apply(chunk(start, entryIndex: 1)).isEmpty)
        #expect(merger.apply(entry(.user("hello"))).count == 1)
        #expect(merger.apply(chunk("b", entryIndex: 1)).isEmpty, "The text would have a gap.")
        let answer = ChatMessage.assistant(start + "b")
        #expect(merger.apply(entry(answer)) == [.text(start + "b"), .message(answer)])
        #expect(merger.apply(chunk("Next", entryIndex: 2)) == [.text("Next")])
    }

    /// A chunk can arrive before the transcript entries that precede it.
    @Test func buffersChunksUntilEarlierEntriesArrive() {
        var merger = EventMerger(next: 0)
        #expect(merger.apply(chunk("Let me see.", entryIndex: 0)) == [.text("Let me see.")])
        #expect(merger.apply(chunk("The", entryIndex: 2)) == [])
        #expect(merger.apply(chunk(" tool", entryIndex: 2)) == [])
        let first = ChatMessage.assistant("Let me see.")
        #expect(merger.apply(entry(first)) == [.message(first)])
        let result = ConversationEntry.CallResult(.succeeded("7"), of: ToolCall(id: "1", name: "look", arguments: "{}"))
        let message = result.result.message(answering: "1")
        #expect(merger.apply(.toolResult(result)) == [.message(message), .text("The"), .text(" tool")])
        let second = ChatMessage.assistant("The tool says 7.")
        #expect(merger.apply(entry(second)) == [.text(" says 7."), .message(second)])
    }

    @Test func newAttemptRestartsResponse() {
        var merger = EventMerger(next: 0)
        #expect(merger.apply(chunk("One", entryIndex: 0)) == [.text("One")])
        #expect(merger.apply(chunk("Two", entryIndex: 0, attempt: 2)) == [.restarted, .text("Two")])
        // The third attempt was not streamed.
        let answer = ChatMessage.assistant("Three")
        #expect(merger.apply(entry(answer)) == [.restarted, .text("Three"), .message(answer)])
    }

    @Test func reportsToolCallsImmediately() {
        var merger = EventMerger(next: 0)
        let calls = [ToolCall(id: "1", name: "look", arguments: "{}")]
        let finalChunk = TokenStream.Chunk(entryIndex: 0, attempt: 1, text: " me see", calls: calls)
        #expect(merger.apply(chunk("Let", entryIndex: 0)) == [.text("Let")])
        #expect(merger.apply(finalChunk) == [.text(" me see"), .calling(calls)])
        let message = ChatMessage(.assistant, "Let me see", toolCalls: calls)
        #expect(merger.apply(entry(message)) == [.message(message)])
        // A retry on another worker produces a different call.
        let other = ChatMessage(.assistant, "", toolCalls: [ToolCall(id: "2", name: "look", arguments: "{}")])
        #expect(merger.apply(TokenStream.Chunk(entryIndex: 1, attempt: 2, text: "", calls: calls)) == [.calling(calls)])
        #expect(merger.apply(entry(other)) == [.restarted, .calling(other.toolCalls), .message(other)])
    }

    @Test func failureEntriesProduceNoEvents() {
        var merger = EventMerger(next: 0)
        #expect(merger.apply(.failure(.init(replyTo: "m", reason: "away", disclosure: .allowed))) == [])
        #expect(merger.apply(chunk("Now", entryIndex: 1)) == [.text("Now")])
    }
}
