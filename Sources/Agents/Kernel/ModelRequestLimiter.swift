package import OrchestraModels

/// Decides whether and when a kernel may send a request to a model.
package protocol ModelRequestLimiter: Sendable {
    /// Reports the actual usage of a request, or `nil` if the server did not report it.
    typealias Settlement = @Sendable (TokenUsage?) async -> Void

    /// Waits until the request may be sent, and limits the length of its response.
    ///
    /// - Returns: A closure that the kernel calls when the request has ended.
    /// - Throws: ``ModelError`` with `limitReached` if a budget is used up, or with `rateLimited` if the request may be
    ///   sent later.
    func admit(_ request: inout ChatRequest, model: String, prices: ModelPrices) async throws(ModelError) -> Settlement

    /// Reserves the maximum cost of an embedding request in the task's budgets, and in `budget` if it is given.
    ///
    /// - Returns: A closure that the kernel calls when the request has ended.
    /// - Throws: ``ModelError`` with `limitReached` if a budget is used up.
    func admit(
        _ request: inout EmbeddingRequest, budget: Budget?, model: String, prices: ModelPrices
    ) async throws(ModelError) -> Settlement
}
