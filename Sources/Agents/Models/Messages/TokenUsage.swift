import OrchestraCore

/// The number of tokens that one or more model requests used, and their cost.
public struct TokenUsage: Codable, Sendable, Hashable {
    /// The number of tokens in the prompt, including those that were read from or written to the provider's cache.
    public var inputTokens: Int
    /// The number of tokens that the model generated, including its reasoning.
    public var outputTokens: Int
    /// The part of ``inputTokens`` that was read from the provider's prompt cache.
    public var cachedInputTokens: Int
    /// The part of ``inputTokens`` that was written to the provider's prompt cache.
    public var cacheWriteTokens: Int
    /// The part of ``outputTokens`` that the model used for reasoning.
    public var reasoningTokens: Int
    /// Whether a count is an estimate, because the server did not report it.
    public var isEstimated = false
    /// The cost of the tokens, or `nil` if the setting `agent.prices` has no price for the model.
    public var cost: Money?

    /// Creates a value. Each parameter sets the property of the same name. Omitted counts are 0.
    public init(
        inputTokens: Int, outputTokens: Int, cachedInputTokens: Int = 0, cacheWriteTokens: Int = 0,
        reasoningTokens: Int = 0, cost: Money? = nil
    ) {
        self.inputTokens = inputTokens
        self.outputTokens = outputTokens
        self.cachedInputTokens = cachedInputTokens
        self.cacheWriteTokens = cacheWriteTokens
        self.reasoningTokens = reasoningTokens
        self.cost = cost
    }

    /// The sum of the input and output tokens, or `Int.max` if the sum overflows.
    public var totalTokens: Int { inputTokens.addingClamped(outputTokens) }

    /// The stored form, which omits the details that most responses do not have.
    private struct Members: Codable {
        var inputTokens: Int
        var outputTokens: Int
        var cachedInputTokens: Int?
        var cacheWriteTokens: Int?
        var reasoningTokens: Int?
        var isEstimated: Bool?
        var cost: Money?
    }

    public init(from decoder: any Decoder) throws {
        let members = try Members(from: decoder)
        self.init(
            inputTokens: members.inputTokens, outputTokens: members.outputTokens,
            cachedInputTokens: members.cachedInputTokens ?? 0, cacheWriteTokens: members.cacheWriteTokens ?? 0,
            reasoningTokens: members.reasoningTokens ?? 0, cost: members.cost)
        isEstimated = members.isEstimated ?? false
    }

    public func encode(to encoder: any Encoder) throws {
        func nonzero(_ count: Int) -> Int? { count == 0 ? nil : count }
        try Members(
            inputTokens: inputTokens, outputTokens: outputTokens, cachedInputTokens: nonzero(cachedInputTokens),
            cacheWriteTokens: nonzero(cacheWriteTokens), reasoningTokens: nonzero(reasoningTokens),
            isEstimated: isEstimated ? true : nil, cost: cost
        ).encode(to: encoder)
    }
}

extension TokenUsage {
    /// Reads a usage object in the format of any supported provider. Returns `nil` if the value is not an object.
    init?(reported usage: JSONValue?) {
        guard let usage, case .object = usage else { return nil }
        /// Returns the first count that is present. It is clamped, so that sums cannot overflow.
        func count(_ values: JSONValue?...) -> Int {
            min(max(values.lazy.compactMap { $0?.integerValue }.first ?? 0, 0), 1 << 40)
        }
        let inputDetails = usage["prompt_tokens_details"] ?? usage["input_tokens_details"]
        let outputDetails = usage["completion_tokens_details"] ?? usage["output_tokens_details"]
        let read = count(
            usage["cache_read_input_tokens"], usage["prompt_cache_hit_tokens"], inputDetails?["cached_tokens"],
            usage["cached_tokens"])
        let written = count(usage["cache_creation_input_tokens"], inputDetails?["cache_write_tokens"])
        var input = count(usage["prompt_tokens"], usage["input_tokens"])
        // Only Anthropic's format leaves cached tokens out of the input count.
        if usage["prompt_tokens"] == nil, inputDetails == nil { input += read + written }
        let reasoning = count(outputDetails?["reasoning_tokens"], usage["reasoning_tokens"])
        var output = count(usage["completion_tokens"], usage["output_tokens"])
        // Gemini and xAI leave reasoning out of the output count, but include it in the total and charge for it.
        if reasoning > output { output += reasoning }
        if input > 0 { output = max(output, count(usage["total_tokens"]) - input) }
        self.init(
            inputTokens: input, outputTokens: output, cachedInputTokens: read, cacheWriteTokens: written,
            reasoningTokens: reasoning)
    }
}

extension TokenUsage? {
    package static func + (left: TokenUsage?, right: TokenUsage?) -> TokenUsage? {
        guard var sum = left, let right else { return left ?? right }
        let counts: [WritableKeyPath<TokenUsage, Int>] = [
            \.inputTokens, \.outputTokens, \.cachedInputTokens, \.cacheWriteTokens, \.reasoningTokens,
        ]
        for count in counts { sum[keyPath: count] = sum[keyPath: count].addingClamped(right[keyPath: count]) }
        sum.isEstimated = sum.isEstimated || right.isEstimated
        sum.cost = sum.cost.map { $0.adding(right.cost ?? .cents(0)) } ?? right.cost
        return sum
    }
}

extension Int {
    fileprivate func addingClamped(_ other: Int) -> Int {
        let (sum, overflow) = addingReportingOverflow(other)
        return overflow ? .max : sum
    }
}
