import Foundation
import OrchestraPostgres
import OrchestraTesting
import Testing

@testable import OrchestraKnowledge

@Suite struct VectorStoreTests {
    private static let postgres = ProcessInfo.processInfo.environment["POSTGRES_URL"]

    @Test(arguments: VectorStoreConformance.allCases)
    func embeddedStoreConforms(_ check: VectorStoreConformance) async throws {
        try await check.run(EmbeddedVectorStore())
    }

    @Test func embeddedStoreWorksWithoutCache() async throws {
        try await VectorStoreConformance.replacement.run(EmbeddedVectorStore(cacheSize: 0))
    }

    @Test func aTenantCannotSearchACollectionThatExceedsTheCache() async throws {
        let cluster = try await TestCluster()
        let store = EmbeddedVectorStore(cacheSize: 100_000)
        let client = try cluster.client.restricted(to: "acme")
        let collection = VectorCollection(tenant: "acme", name: "c", dimensions: 0, cluster: client)
        func add(_ numbers: Range<Int>) async throws {
            let chunk = VectorDocument.Chunk(text: String(repeating: "word ", count: 200))
            try await store.write(numbers.map { .init(id: "\($0)", version: "", chunks: [chunk]) }, to: collection)
        }
        let query = VectorQuery(.keywords("word"), limit: 1)
        try await add(0..<10)
        #expect(try await store.search(query, in: collection).count == 1)
        try await add(10..<100)
        let error = await #expect(throws: OrchestraError.self) { try await store.search(query, in: collection) }
        #expect(error?.code == .tooLarge)
    }

    /// `make test-postgres` runs this test, because Debian 12 has no pgvector.
    @Test(.enabled(if: postgres != nil), arguments: VectorStoreConformance.allCases)
    func postgresStoreConforms(_ check: VectorStoreConformance) async throws {
        try await check.run(PostgresVectorStore(url: VectorStoreTests.postgres ?? "", schema: "Conformance \"tests\""))
    }

    @Test func unreachablePostgresIsAnOutageAndHidesThePassword() async throws {
        let error = await #expect(throws: OrchestraError.self) {
            try await VectorStoreConformance.emptyCollection.run(
                PostgresVectorStore(url: "postgresql://u:hunter2hunter2@127.0.0.1:1/d"))
        }
        #expect(error?.code == .unavailable)
        #expect(error?.description.contains("hunter2") == false)
    }

    @Test func workerSeesTheChangesOfAnotherWorkerAcrossCompaction() async throws {
        let cluster = try await TestCluster()
        let writer = EmbeddedVectorStore()
        let reader = EmbeddedVectorStore()
        let place = VectorCollection(tenant: nil, name: "c", dimensions: 0, cluster: cluster.client)
        func found() async throws -> [String] {
            try await reader.search(VectorQuery(.keywords("old new"), limit: 100), in: place).map(\.chunk.text)
        }
        try await writer.write(
            (0..<300).map { .init(id: "\($0)", version: "", chunks: [.init(text: $0 < 2 ? "old" : "other")]) },
            to: place)
        #expect(try await found() == ["old", "old"])
        try await writer.write([.init(id: "0", version: "", chunks: [.init(text: "new")])], to: place)
        #expect(try await found() == ["new", "old"])
        try await writer.delete((1..<200).map(String.init), from: place)
        try await cluster.advance(by: .seconds(61))
        try await cluster.restart(with: Application())
        #expect(try await found() == ["new"])
        #expect(try await reader.versions(of: (0..<300).map(String.init), in: place).count == 101)
        #expect(try await reader.read("299", from: place)?.chunks.map(\.text) == ["other"])
    }

    @Test(arguments: [
        ("Retries", "retry"), ("running", "run"), ("timed", "time"), ("stopped", "stops"), ("classes", "class"),
        ("Café", "cafe\u{301}"), ("ÜBER", "über"),
    ])
    func inflectionsAreOneTerm(_ first: String, _ second: String) {
        #expect(BM25.terms(in: first) == BM25.terms(in: second))
        #expect(BM25.terms(in: first).count == 1)
    }

    @Test func aLoneAccentIsNoTerm() { #expect(BM25.terms(in: "\u{301} \u{301}") == []) }
}
