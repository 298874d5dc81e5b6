import OrchestraSummarizer

/// The fallback model that workers use if no language model is configured. It wraps an extractive summarizer.
///
/// It ignores instructions and never calls tools. It summarizes the prompt's `input` argument or, if there is none, the
/// last user message. The `max_tokens` setting limits the summary to four characters per token.
public struct ExtractiveSummaryModel: ChatCompletion {
    /// The name that selects this model in the `agent.model` setting.
    public static let name = "local"

    /// Creates the model.
    public init() {}

    /// The provider name `orchestra`.
    public var providerName: String { "orchestra" }
    /// The model name `local`.
    public var defaultModel: String { ExtractiveSummaryModel.name }

    /// Returns a summary of the request's input or last user message.
    ///
    /// - Throws: ``ModelError`` with `invalidRequest` if the request has neither.
    public func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
        guard let text = request.input ?? request.messages.last(where: { $0.role == .user })?.content else {
            throw ModelError(
                .invalidRequest, "The request to the local model has no text to summarize.",
                nextStep: "Add an input argument or a user message to the prompt.")
        }
        var summarizer = ExtractiveSummarizer()
        if let tokens = request.settings.maxTokens { summarizer.maximumLength = min(max(tokens, 20), 1000) * 4 }
        return ChatResponse(
            message: .assistant(summarizer.summarize(text)), finishReason: .stop, model: ExtractiveSummaryModel.name)
    }
}
