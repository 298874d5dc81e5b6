/// The way in which a search ranks passages.
///
/// Every mode searches by keywords if the collection has no embeddings, or while the embedding server is unavailable.
public enum SearchMode: String, Codable, Sendable, Hashable, CaseIterable {
    /// Ranks by the words of the query, with BM25. It needs no embedding model, and is best for names and error codes.
    case keyword
    /// Ranks by the cosine similarity of embeddings, which also finds passages that use other words.
    case vector
    /// Combines both rankings with reciprocal rank fusion (Cormack, Clarke and Büttcher, 2009), with k = 60.
    case hybrid
}

extension SearchMode {
    /// The number of matches that each ranking contributes to a hybrid search, unless the limit is higher.
    private static let candidateCount = 20
    /// The constant of Cormack, Clarke and Büttcher, *Reciprocal Rank Fusion Outperforms Condorcet and Individual Rank
    /// Learning Methods* (2009).
    private static let fusionConstant = 60.0

    /// Runs the searches of this mode.
    ///
    /// - Parameter vector: The embedding of `text`, or `nil` to search by keywords only.
    func search(
        _ text: String, vector: [Float]?, filter: [String: String], limit: Int,
        with run: @escaping @Sendable (VectorQuery) async throws -> [VectorMatch]
    ) async throws -> [VectorMatch] {
        guard let vector, self != .keyword else {
            return try await run(VectorQuery(.keywords(text), filter: filter, limit: limit))
        }
        guard self == .hybrid else { return try await run(VectorQuery(.vector(vector), filter: filter, limit: limit)) }
        let count = max(limit, SearchMode.candidateCount)
        async let byKeywords = run(VectorQuery(.keywords(text), filter: filter, limit: count))
        async let byVector = run(VectorQuery(.vector(vector), filter: filter, limit: count))
        var fused: [VectorMatch] = []
        for ranking in try await [byKeywords, byVector] {
            for (rank, var match) in ranking.enumerated() {
                match.score = 1 / (SearchMode.fusionConstant + Double(rank + 1))
                if let known = fused.firstIndex(where: { ($0.documentID, $0.index) == (match.documentID, match.index) })
                {
                    fused[known].score += match.score
                } else {
                    fused.append(match)
                }
            }
        }
        return Array(fused.sorted { $0.ranks(before: $1) }.prefix(limit))
    }
}
