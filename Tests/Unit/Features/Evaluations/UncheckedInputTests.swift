import OrchestraTesting
import Testing

@testable import OrchestraAgents

@Suite(.timeLimit(.minutes(5))) struct UncheckedInputTests {
    @Test func aCaseOmitsAMessageThatInputMiddlewareHasNotChecked() async throws {
        let client = try await Shop.cluster().client
        let chat = try await client.conversation("chat", with: "desk")
        for _ in 0..<2 { _ = try await chat.send("hello") }
        var entries = try await client.recordedTranscript(of: "chat").entries
        #expect(RecordedTranscript(entries: entries).evaluationCase(2, of: "chat")?.history?.count == 2)

        entries[1] = .failure(
            ConversationEntry.Failure(
                replyTo: "1", reason: "", cause: .interrupted, disclosure: .dependsOnMiddleware(agent: "desk")))
        let afterInterruption = try #require(RecordedTranscript(entries: entries).evaluationCase(2, of: "chat"))
        #expect(afterInterruption.history == nil)
    }
}
