import OrchestraAgents

/// A model for tests whose responses come from a closure.
///
/// ```swift
/// let model = ScriptedModel { request in
///     request.messages.last?.content.contains("cats") == true ? "Cats purr." : "I do not know."
/// }
/// ```
///
/// Each word and each generated tool call counts as one token. In a ``TestCluster``, a million tokens cost 10 currency
/// units, so you can test budgets and limits.
public struct ScriptedModel: ChatCompletion {
    /// The provider name, which is `test`.
    public let providerName = "test"
    /// The model name, which is `scripted`.
    public let defaultModel = "scripted"
    private let answer: @Sendable (ChatRequest) async throws -> ChatMessage

    /// Creates a model that responds with text.
    ///
    /// - Parameter answer: A closure that returns the response. If it throws, the request fails and is retried, unless
    ///   the error is a `ModelError` that is not retryable.
    public init(_ answer: @escaping @Sendable (ChatRequest) async throws -> String) {
        self.answer = { .assistant(try await answer($0)) }
    }

    /// Creates a model that responds with complete messages, which can include tool calls.
    ///
    /// - Parameter answer: A closure that returns the message, such as `.calling("refund", #"{"order":"17"}"#)`.
    public init(answering answer: @escaping @Sendable (ChatRequest) async throws -> ChatMessage) {
        self.answer = answer
    }

    /// Calls the closure and returns its message, with word counts as the token usage.
    public func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
        do {
            let message = try await answer(request)
            func words(_ message: ChatMessage) -> Int { message.content.split(whereSeparator: \.isWhitespace).count }
            let usage = TokenUsage(
                inputTokens: request.messages.reduce(0) { $0 + words($1) },
                outputTokens: words(message) + message.toolCalls.count)
            return ChatResponse(
                message: message, finishReason: message.toolCalls.isEmpty ? .stop : .toolCalls, model: defaultModel,
                usage: usage)
        } catch {
            throw ModelError.wrapping(error, in: "the test's model")
        }
    }
}

extension ChatMessage {
    /// Returns an assistant message that calls one tool.
    ///
    /// - Parameters:
    ///   - tool: The name of the tool.
    ///   - arguments: The arguments as JSON.
    ///   - id: The id of the tool call. The default is `call`.
    public static func calling(_ tool: String, _ arguments: String, id: String = "call") -> ChatMessage {
        ChatMessage(.assistant, "", toolCalls: [ToolCall(id: id, name: tool, arguments: arguments)])
    }
}
