import OrchestraCore
public import OrchestraModels
import Tracing

extension Kernel {
    /// The number of texts in one request. Text Embeddings Inference has this limit, and other servers allow more.
    private static let embeddingBatchSize = 32
    /// The total size of the texts in one request, in bytes, unless a single text is larger.
    private static let embeddingBatchBytes = 100_000

    /// Returns a vector for each text, using the kernel's ``embeddingModel``.
    ///
    /// The texts are sent in batches of up to 32. Each request is traced and priced like a chat request.
    ///
    /// ```swift
    /// let vectors = try await context.kernel.embed(["a cat", "a kitten"]).vectors
    /// ```
    ///
    /// - Parameters:
    ///   - texts: The texts. Servers truncate or reject a text that exceeds the model's context window.
    ///   - budget: A budget to charge. In a tool, the budgets of the agent and its team are charged too. The default is
    ///     none.
    /// - Returns: The vectors in the order of the texts, and the total usage.
    /// - Throws: `ModelError` with `badConfiguration` if no embedding model is configured, with `limitReached` if a
    ///   budget is used up, or with the failure of a request.
    public func embed(_ texts: [String], budget: Budget? = nil) async throws(ModelError) -> Embeddings {
        guard let embeddingModel else {
            throw ModelError(
                .badConfiguration, "No embedding model is configured.",
                nextStep: "Set agent.embedding.model, for example to openai:text-embedding-3-small.")
        }
        var result = Embeddings(vectors: [])
        var rest = texts[...]
        while !rest.isEmpty {
            var size = 0
            let fitting = rest.prefix(Kernel.embeddingBatchSize).prefix { text in
                size += text.utf8.count
                return size <= Kernel.embeddingBatchBytes
            }
            // OpenAI rejects an empty string.
            let batch = rest.prefix(max(fitting.count, 1)).map { $0.isEmpty ? " " : $0 }
            let response = try await send(batch, to: embeddingModel, budget)
            result = Embeddings(vectors: result.vectors + response.vectors, usage: result.usage + response.usage)
            rest = rest.dropFirst(batch.count)
        }
        if !texts.isEmpty { try result.validate(count: texts.count) }
        return result
    }

    private func send(
        _ texts: [String], to model: any EmbeddingModel, _ budget: Budget?
    ) async throws(ModelError) -> Embeddings {
        var request = EmbeddingRequest(texts, timeLeft: deadline.map { $0 - .now })
        let pricedName = prices.name(forPriceOf: embeddingReference, or: model.defaultModel)
        let settle = try await limiter?.admit(&request, budget: budget, model: pricedName, prices: prices)
        let operation = AgentTelemetry.ModelOperation(
            name: "embeddings", provider: model.providerName, requestModel: model.defaultModel)
        let started = ContinuousClock.now
        do throws(ModelError) {
            let response = try await traced(operation.spanName, ofKind: .client) { span throws(ModelError) in
                var response = try await model.embed(request)
                try response.validate(count: texts.count)
                // Some servers report zero tokens, which must not count as a free request.
                response.usage = response.usage.flatMap {
                    $0.inputTokens > 0 ? prices.priced($0, of: pricedName) : nil
                }
                operation.describe(model: model.defaultModel, response.usage, in: span)
                return response
            }
            operation.record(model: model.defaultModel, response.usage, duration: started.duration(to: .now))
            await settle?(response.usage)
            return response
        } catch {
            operation.record(error, duration: started.duration(to: .now))
            await settle?(error.usage(sentBytes: texts.reduce(0) { $0 + $1.utf8.count }, outputTokens: 0))
            throw error
        }
    }
}
