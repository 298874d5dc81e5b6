import OrchestraTesting
import Testing

@testable import Article

@Suite struct ArticleTests {
    /// Starts the application with stub agents.
    private func makeCluster() async throws -> TestCluster {
        try await TestCluster(
            ArticleApp.application.replacing(agents: [
                Agent("researcher") { "Facts about \($0.input)." },
                Agent("lawyer") { "Risks of \($0.input)." },
                Agent("writer") { $0.input.contains("shorter") ? "Cats purr." : "Cats purr, and they scratch." },
                Agent("critic") { $0.input == "Cats purr." ? "fine" : "shorter" },
            ]))
    }

    @Test func archivesApprovedArticle() async throws {
        let cluster = try await makeCluster()
        let article = try await cluster.client.start(Article(topic: "cats"))
        try await article.submitApproval("approval", Approval(isApproved: true))
        #expect(try await article.result() == "Cats purr.")
        try await cluster.advance(by: .zero)
        #expect(try await cluster.client.grain(Archive.self, key: "cats").query(Archive.Read()).value == ["Cats purr."])
    }

    /// The approval's two-hour timeout passes in virtual time.
    @Test func publishesNothingWhenApprovalTimesOut() async throws {
        let cluster = try await makeCluster()
        let article = try await cluster.client.start(Article(topic: "cats"))
        await #expect(throws: OrchestraError.self) { try await article.result() }
        #expect(try await cluster.client.grain(Archive.self, key: "cats").query(Archive.Read()).value == [])
    }
}
