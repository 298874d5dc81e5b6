public import OrchestraCore

/// A language model that generates the next message of a conversation.
///
/// ``ModelClient`` implements this protocol for the common providers. To use a model with another API, implement the
/// protocol yourself and return the model from `OrchestraApplication.model`.
///
/// ```swift
/// struct EchoModel: ChatCompletion {
///     let providerName = "example"
///     let defaultModel = "echo"
///
///     func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
///         let text = request.messages.last?.content ?? ""
///         return ChatResponse(message: .assistant(text), finishReason: .stop, model: defaultModel)
///     }
/// }
/// ```
public protocol ChatCompletion: Sendable {
    /// The provider's name according to OpenTelemetry's conventions, such as `openai`.
    var providerName: String { get }
    /// The model to use if a request's settings do not specify one.
    var defaultModel: String { get }

    /// Sends a request and returns the complete response.
    ///
    /// - Parameter request: The messages, tools and settings.
    /// - Returns: The model's response.
    /// - Throws: ``ModelError``. Its `isRetriable` property indicates whether a retry may succeed.
    func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse

    /// Sends a request and streams the response's text and reasoning.
    ///
    /// - Parameters:
    ///   - request: The messages, tools and settings.
    ///   - receive: A closure that receives each chunk in order. The next chunk is read after the closure
    ///     returns. If the closure throws an error, the request is aborted.
    /// - Returns: The complete response.
    /// - Throws: ``ModelError``. An interrupted stream is an error even if some text has arrived.
    func stream(
        _ request: ChatRequest, receive: @escaping @Sendable (ResponseChunk) async throws -> Void
    ) async throws(ModelError) -> ChatResponse

    /// Returns the size of a model's context window in tokens, or `nil` if it is unknown.
    ///
    /// Conversations are compacted before they fill the window. If the size is unknown, they are compacted after the
    /// model has thrown `contextLengthExceeded`.
    func contextWindow(of model: String) -> Int?
}

/// A piece of a response that is being streamed.
public enum ResponseChunk: Sendable, Hashable {
    /// The next piece of the answer.
    case text(String)
    /// The next piece of the model's reasoning, which is not part of the answer.
    case reasoning(String)
}

extension ChatCompletion {
    /// Returns `nil`, which is the default.
    public func contextWindow(of model: String) -> Int? { nil }

    /// Delivers the response when it is complete. This is the default for models that cannot stream.
    public func stream(
        _ request: ChatRequest, receive: @escaping @Sendable (ResponseChunk) async throws -> Void
    ) async throws(ModelError) -> ChatResponse {
        let response = try await complete(request)
        do {
            for chunk in response.message.chunks { try await receive(chunk) }
        } catch {
            throw ModelError.wrapping(error, in: "The receiver of the stream")
        }
        return response
    }
}

/// The description of a tool that a model may call.
public struct ToolDefinition: Sendable, Hashable {
    /// The name by which the model calls the tool.
    public var name: String
    /// A description that helps the model decide when to call the tool.
    public var description: String
    /// A JSON schema of the arguments object.
    public var parameters: JSONValue
    /// Whether the provider may enforce the schema in its strict mode. The model then sends `null` for an optional
    /// argument instead of omitting it, so the tool must accept both.
    public var allowsStrictMode: Bool

    /// Creates a definition. Each parameter sets the property of the same name. Strict mode is off by default.
    public init(name: String, description: String, parameters: JSONValue, allowsStrictMode: Bool = false) {
        self.allowsStrictMode = allowsStrictMode
        self.name = name
        self.description = description
        self.parameters = parameters
    }
}

/// A setting that controls whether a model calls tools.
public enum ToolChoice: String, Codable, Sendable, Hashable {
    /// The model decides whether to call tools.
    case auto
    /// The model must call at least one tool.
    case required
    /// The model must not call tools.
    case none
}

/// A request to a language model.
public struct ChatRequest: Sendable {
    /// The conversation so far, oldest message first.
    public var messages: [ChatMessage]
    /// The model and its parameters.
    public var settings: ExecutionSettings
    /// The tools that the model may call.
    public var tools: [ToolDefinition]
    /// Whether the model may, must or must not call tools.
    public var toolChoice: ToolChoice
    /// The `input` argument of the prompt that produced this request, if the messages contain it unchanged.
    ///
    /// A model that cannot follow instructions, such as ``ExtractiveSummaryModel``, processes this text directly.
    public var input: String?
    /// The time limit for the request including retries, or `nil` to use only the client's own timeout.
    public var timeLeft: Duration?
    /// Whether automatic retries are disabled for this request.
    package var isSentOnce = false
    /// An upper bound on the number of input tokens, if one is known.
    package var tokensRead: Int?
    /// Whether a limit depends on the usage. Counts that the server does not report are then estimated at their
    /// maximum.
    package var isLimited = false

    /// Creates a request.
    ///
    /// - Parameters:
    ///   - messages: The conversation so far.
    ///   - settings: The model and its parameters. By default, the server chooses the parameters.
    ///   - tools: The tools that the model may call. The default is none.
    ///   - toolChoice: Whether the model calls tools. The default is `.auto`.
    ///   - input: The `input` argument of the prompt. The default is none.
    ///   - timeLeft: The time limit including retries. The default is none.
    public init(
        messages: [ChatMessage], settings: ExecutionSettings = ExecutionSettings(), tools: [ToolDefinition] = [],
        toolChoice: ToolChoice = .auto, input: String? = nil, timeLeft: Duration? = nil
    ) {
        self.messages = messages
        self.settings = settings
        self.tools = tools
        self.toolChoice = toolChoice
        self.input = input
        self.timeLeft = timeLeft
    }
}

/// A response from a language model.
public struct ChatResponse: Sendable, Hashable {
    /// The reason why a model stopped generating.
    public struct FinishReason: RawRepresentable, Sendable, Hashable {
        /// The reason as it appears in OpenAI's API, or a provider-specific value.
        public var rawValue: String

        /// Creates a reason from its name.
        public init(rawValue: String) { self.rawValue = rawValue }

        /// The model completed its response or reached a stop sequence.
        public static let stop = FinishReason(rawValue: "stop")
        /// The model reached the token limit, so the response is truncated.
        public static let length = FinishReason(rawValue: "length")
        /// The model requested tool calls.
        public static let toolCalls = FinishReason(rawValue: "tool_calls")
        /// The server's content filter withheld text.
        public static let contentFilter = FinishReason(rawValue: "content_filter")
    }

    /// The generated message.
    public var message: ChatMessage
    /// The reason why the model stopped.
    public var finishReason: FinishReason
    /// The name of the model that responded, as reported by the server.
    public var model: String
    /// The token usage, or `nil` if the server did not report it.
    public var usage: TokenUsage?

    /// Creates a response. Omit `usage` if the server did not report it.
    public init(message: ChatMessage, finishReason: FinishReason, model: String, usage: TokenUsage? = nil) {
        self.message = message
        self.finishReason = finishReason
        self.model = model
        self.usage = usage
    }
}
