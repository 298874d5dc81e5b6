/// The behavior that every `VectorStore` must have, as checks that work with any test framework.
///
/// ```swift
/// @Test(arguments: VectorStoreConformance.allCases)
/// func conforms(_ check: VectorStoreConformance) async throws { try await check.run(MyStore()) }
/// ```
///
/// Each check uses collections with random names, and deletes them afterward.
public enum VectorStoreConformance: String, CaseIterable, Sendable {
    /// A collection that was never written is empty, and can be deleted.
    case emptyCollection
    /// Documents are returned as they were written, whatever characters they contain.
    case roundTrip
    /// A write replaces all chunks of a document, and a deletion removes them. Both can be repeated.
    case replacement
    /// A vector search ranks by cosine similarity.
    case vectorRanking
    /// A keyword search computes the scores that `BM25` defines.
    case keywordRanking
    /// A filter requires all its values, and applies before the limit.
    case filters
    /// Collections with other names or tenants do not affect each other.
    case isolation
    /// The pages of a listing contain each document once.
    case listing
    /// A deleted collection can be used with another number of dimensions.
    case changedDimensions
    /// Concurrent writes leave one complete version of each document.
    case concurrentWrites

    /// The description of a check that has failed.
    public struct Failure: Error, CustomStringConvertible {
        /// The behavior that was expected.
        public let description: String
    }

    /// Runs the check.
    ///
    /// - Throws: ``Failure`` if the store behaves incorrectly, or an error of the store.
    public func run(_ store: some VectorStore) async throws {
        let cluster = try await TestCluster().client
        let name = "conformance-\(UInt64.random(in: 0 ... .max))"
        let places = [(nil, name), ("acme", name), (nil, "\(name).2")].map {
            Checker(store: store, place: VectorCollection(tenant: $0, name: $1, dimensions: 3, cluster: cluster))
        }
        var failure: (any Error)?
        do { try await run(places[0], others: places.dropFirst()) } catch { failure = error }
        for checker in places { try await store.deleteAll(in: checker.place) }
        if let failure { throw failure }
    }

    private func run(_ checker: Checker, others: ArraySlice<Checker>) async throws {
        switch self {
        case .emptyCollection: try await checker.checkEmpty()
        case .roundTrip: try await checker.checkRoundTrip()
        case .replacement: try await checker.checkReplacement()
        case .vectorRanking: try await checker.checkVectorRanking()
        case .keywordRanking: try await checker.checkKeywordRanking()
        case .filters: try await checker.checkFilters()
        case .isolation: try await checker.checkIsolation(from: others)
        case .listing: try await checker.checkListing()
        case .changedDimensions: try await checker.checkChangedDimensions()
        case .concurrentWrites: try await checker.checkConcurrentWrites()
        }
    }
}

private struct Checker: Sendable {
    let store: any VectorStore
    var place: VectorCollection

    private func expect<Value: Equatable>(_ actual: Value, equals expected: Value, rule: String) throws {
        guard actual != expected else { return }
        throw VectorStoreConformance.Failure(description: "\(rule) Expected \(expected), but got \(actual).")
    }

    private func document(
        _ id: String, _ texts: String..., vector: [Float] = [1, 0, 0], metadata: [String: String] = [:]
    ) -> VectorDocument {
        VectorDocument(
            id: id, version: texts.first ?? "", metadata: metadata,
            chunks: texts.map { .init(text: $0, vector: vector) })
    }

    private func search(
        _ criterion: VectorQuery.Criterion, filter: [String: String] = [:], limit: Int = 10
    ) async throws -> [VectorMatch] {
        try await store.search(VectorQuery(criterion, filter: filter, limit: limit), in: place)
    }

    private func entries() async throws -> [VectorListing.Entry] {
        var page = try await store.list(place, after: nil)
        var entries = page.entries
        while let cursor = page.next {
            page = try await store.list(place, after: cursor)
            entries += page.entries
        }
        return entries
    }

    func checkEmpty() async throws {
        try await expect(
            search(.keywords("cat")) + search(.vector([1, 0, 0])), equals: [],
            rule: "An empty collection has no matches.")
        try await expect(entries(), equals: [], rule: "An empty collection has no documents.")
        try await expect(store.read("a", from: place), equals: nil, rule: "An unknown document is nil.")
        try await expect(store.versions(of: ["a"], in: place), equals: [:], rule: "An unknown document has no version.")
        try await store.delete(["a"], from: place)
        try await store.write([], to: place)
    }

    func checkRoundTrip() async throws {
        let text = "It's \"quoted\", {braced}, back\\slashed; --\n\t100% 猫 🐈"
        var written = VectorDocument(
            id: text, version: text, metadata: [text: text],
            chunks: [.init(title: text, text: text, line: 7, vector: [0, 0, 0])])
        try await store.write([written, document("empty")], to: place)
        written.chunks[0].vector = []
        try await expect(store.read(text, from: place), equals: written, rule: "A document is read as it was written.")
        try await expect(store.read("empty", from: place)?.chunks, equals: [], rule: "A document may have no chunks.")
        try await expect(
            store.versions(of: [text, "other"], in: place), equals: [text: text], rule: "Versions are stored.")
        let matches = try await search(.keywords("猫"), filter: [text: text])
        try expect(matches.map(\.chunk), equals: written.chunks, rule: "A match has its chunk.")
        try expect(matches.map(\.metadata), equals: [written.metadata], rule: "A match has its metadata.")
        try await expect(
            search(.vector([0, 0, 0])).allSatisfy(\.score.isFinite), equals: true,
            rule: "A zero vector has a finite score.")
    }

    func checkReplacement() async throws {
        try await store.write([document("a", "cat", "dog"), document("b", "bird")], to: place)
        try await expect(search(.keywords("dog")).map(\.index), equals: [1], rule: "A match has its position.")
        for _ in 0..<2 { try await store.write([document("a", "fish")], to: place) }
        try await expect(
            search(.keywords("cat dog fish")).map(\.chunk.text), equals: ["fish"], rule: "Old chunks are replaced.")
        for _ in 0..<2 { try await store.delete(["a"], from: place) }
        let matches = try await search(.vector([1, 0, 0])) + search(.keywords("fish"))
        try expect(matches.map(\.documentID), equals: ["b"], rule: "A deleted document is not found.")
    }

    func checkVectorRanking() async throws {
        let vectors: [(String, [Float])] = [
            ("opposite", [-1, 0, 0]), ("near", [40, 30, 0]), ("same", [0.1, 0, 0]), ("far", [0, 0, 1]),
        ]
        try await store.write(vectors.map { document($0, "text", vector: $1) }, to: place)
        let matches = try await search(.vector([2, 0, 0]))
        try expect(
            matches.map(\.documentID), equals: ["same", "near", "far", "opposite"],
            rule: "The most similar vector is first.")
        try expect(
            matches.map { ($0.score * 20).rounded() / 20 }, equals: [1, 0.8, 0, -1],
            rule: "The score is the cosine similarity.")
        try await expect(search(.vector([2, 0, 0]), limit: 1).count, equals: 1, rule: "The limit applies.")
    }

    func checkKeywordRanking() async throws {
        try await store.write([document("a", "old text"), document("gone", "cat cat")], to: place)
        try await store.write(
            [document("a", "Cats chase cats"), document("b", "cat dog"), document("c", "bird")], to: place)
        try await store.delete(["gone"], from: place)
        func score(matching: Int, frequency: Int, length: Int) -> Double {
            BM25.weight(matching: matching, among: 3)
                * BM25.saturation(frequency: frequency, length: length, averageLength: 2)
        }
        let expected = [
            score(matching: 2, frequency: 1, length: 2) + score(matching: 1, frequency: 1, length: 2),
            score(matching: 2, frequency: 2, length: 3),
        ]
        let matches = try await search(.keywords("the cat, the dog and the cat"))
        try expect(
            matches.map(\.documentID), equals: ["b", "a"],
            rule: "Only chunks with a term match, and rare terms count more.")
        try expect(
            matches.map { ($0.score * 1e4).rounded() }, equals: expected.map { ($0 * 1e4).rounded() },
            rule: "The score is BM25.")
        try await expect(search(.keywords("the")), equals: [], rule: "A query without terms has no matches.")
    }

    func checkFilters() async throws {
        let wanted = ["team": "db", "level": "1"]
        let others = (0..<200).map {
            document("other \($0)", "cat", vector: [1, Float($0) / 1_000, 0], metadata: ["team": "db"])
        }
        try await store.write(
            others + [document("wanted", "cat and many more words", vector: [0, 0, 1], metadata: wanted)], to: place)
        for criterion in [VectorQuery.Criterion.keywords("cat"), .vector([1, 0, 0])] {
            try await expect(
                search(criterion, filter: wanted, limit: 1).map(\.documentID), equals: ["wanted"],
                rule: "The filter comes first.")
            try await expect(
                search(criterion, filter: ["team": "web"]), equals: [], rule: "A filter needs equal values.")
            try await expect(search(criterion, limit: 100).count, equals: 100, rule: "A search can return 100 matches.")
        }
    }

    func checkIsolation(from others: ArraySlice<Checker>) async throws {
        try await store.write([document("a", "cat")], to: place)
        for other in others {
            try await other.checkEmpty()
            try await store.write([document("a", "dog")], to: other.place)
            try await store.deleteAll(in: other.place)
        }
        try await expect(
            search(.keywords("cat dog")).map(\.chunk.text), equals: ["cat"], rule: "Other collections have no effect.")
    }

    func checkListing() async throws {
        let documents = (1_000..<1_600).map { document("\($0)", "one", "two") }
        try await store.write(documents, to: place)
        let expected = documents.map { VectorListing.Entry(id: $0.id, version: "one", chunkCount: 2) }
        try await expect(
            entries().sorted { $0.id < $1.id } == expected, equals: true, rule: "Each document is listed once.")
    }

    func checkChangedDimensions() async throws {
        var checker = self
        for dimensions in [3, 0, 3_072, 2] {
            checker.place.dimensions = dimensions
            let vector = [Float](repeating: 1, count: dimensions)
            try await store.write([document("\(dimensions)", "cat", vector: vector)], to: checker.place)
            let matches = try await checker.search(dimensions == 0 ? .keywords("cat") : .vector(vector))
            try expect(matches.map(\.documentID), equals: ["\(dimensions)"], rule: "A deleted collection starts empty.")
            try await store.deleteAll(in: checker.place)
        }
    }

    func checkConcurrentWrites() async throws {
        try await withThrowingDiscardingTaskGroup { group in
            for writer in 0..<8 {
                let documents = ["a", "b"].map { document($0, "cat \(writer)", "cat \(writer)") }
                group.addTask { try await store.write(writer % 2 == 0 ? documents : documents.reversed(), to: place) }
            }
        }
        let matches = try await search(.keywords("cat"))
        let versions = try await store.versions(of: ["a", "b"], in: place)
        try expect(matches.count, equals: 4, rule: "Each document has one set of chunks.")
        try expect(
            matches.allSatisfy { $0.chunk.text == versions[$0.documentID] }, equals: true,
            rule: "A document is replaced atomically.")
    }
}
