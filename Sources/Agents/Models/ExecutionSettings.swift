public import OrchestraCore

/// The model and the parameters for a request. The server uses its own default for each parameter that is `nil`.
///
/// ```swift
/// let settings = ExecutionSettings(model: "gpt-4o-mini", temperature: 0.2, maxTokens: 500)
/// ```
public struct ExecutionSettings: Sendable, Hashable {
    /// The model, or `nil` for the default model.
    ///
    /// Use a name from the configuration (`model.NAME.*`), `PROVIDER:MODEL` such as `ollama:qwen3`, or the id of a
    /// model on the default model's server.
    public var model: String?
    /// The sampling temperature, from 0 to 2. At 0, the model always chooses the most likely token.
    public var temperature: Double?
    /// The probability mass for nucleus sampling, from 0 to 1.
    public var topP: Double?
    /// The maximum number of output tokens. It must be at least 1.
    public var maxTokens: Int?
    /// How much a reasoning model thinks before it answers.
    public var reasoningEffort: ReasoningEffort?
    /// The strings at which the model stops generating.
    public var stopSequences: [String]
    /// A seed that asks the server to return the same response for the same request.
    public var seed: Int64?
    /// The response format: the string `text` or `json_object`, or a provider-specific object with a JSON schema.
    public var responseFormat: JSONValue?
    /// The kernel functions that the model may call, or `nil` for none.
    public var functionChoice: FunctionChoice?
    /// Additional fields of the request body, which are sent to the server unchanged.
    public var other: [String: JSONValue]

    /// Creates settings. Each parameter sets the property of the same name, and all are unset by default.
    public init(
        model: String? = nil, temperature: Double? = nil, topP: Double? = nil, maxTokens: Int? = nil,
        reasoningEffort: ReasoningEffort? = nil, stopSequences: [String] = [], seed: Int64? = nil,
        responseFormat: JSONValue? = nil,
        functionChoice: FunctionChoice? = nil, other: [String: JSONValue] = [:]
    ) {
        self.model = model
        self.temperature = temperature
        self.topP = topP
        self.maxTokens = maxTokens
        self.reasoningEffort = reasoningEffort
        self.stopSequences = stopSequences
        self.seed = seed
        self.responseFormat = responseFormat
        self.functionChoice = functionChoice
        self.other = other
    }
}

/// How much a reasoning model thinks before it answers. More effort costs more time and tokens.
public enum ReasoningEffort: String, Sendable, Hashable, CaseIterable {
    /// Brief reasoning.
    case low
    /// Moderate reasoning.
    case medium
    /// Extensive reasoning.
    case high
}

/// The kernel functions that a model may call, and the limits on those calls.
public struct FunctionChoice: Sendable, Hashable {
    /// Whether the model calls functions. `required` applies only to the first request, so that the model can answer
    /// later.
    public var choice: ToolChoice
    /// The allowed functions in the form `plugin.function`, or `nil` for all of the kernel's functions.
    public var functions: [String]?
    /// The maximum number of responses with function calls. After that, the model must answer.
    public var maximumRounds: Int
    /// The maximum total number of function calls.
    public var maximumCalls: Int
    /// The maximum total number of tokens for all requests, or `nil` for no limit.
    public var maxTokens: Int?

    /// Creates a function choice.
    ///
    /// - Parameters:
    ///   - choice: Whether the model may, must or must not call functions.
    ///   - functions: The allowed functions in the form `plugin.function`. The default is all functions.
    ///   - maximumRounds: The maximum number of responses with function calls. The default is 10.
    ///   - maximumCalls: The maximum total number of function calls. The default is 50.
    ///   - maxTokens: The maximum total number of tokens. The default is no limit.
    public init(
        _ choice: ToolChoice, functions: [String]? = nil, maximumRounds: Int = 10, maximumCalls: Int = 50,
        maxTokens: Int? = nil
    ) {
        self.choice = choice
        self.functions = functions
        self.maximumRounds = maximumRounds
        self.maximumCalls = maximumCalls
        self.maxTokens = maxTokens
    }
}
