/// The API, the defaults and the quirks of a model provider.
///
/// ``all`` is the table of supported providers. To support another one, start from the closest profile and change what
/// differs:
///
/// ```swift
/// var profile = ProviderProfile.openAICompatible
/// profile.unsupportedParameters = ["seed"]
/// ```
///
/// A profile does not have to be complete. If a server rejects a request in a known way, ``ModelClient`` adjusts its
/// copy of the profile and sends the request again.
public struct ProviderProfile: Sendable, Hashable {
    /// An HTTP API for language models.
    public enum API: String, Sendable, Hashable, CaseIterable {
        /// OpenAI's Chat Completions API, which most other providers also offer.
        case chatCompletions = "chat"
        /// OpenAI's Responses API.
        case responses
        /// Anthropic's Messages API.
        case messages
    }

    /// The form that the ids of tool calls must have in a request. Other ids are replaced.
    public enum ToolCallIDs: Sendable, Hashable {
        /// Any text.
        case unrestricted
        /// At most 40 of the characters `A-Z a-z 0-9 _ -`.
        case short
        /// Exactly nine letters and digits.
        case nineCharacters
    }

    /// The name in the setting `model.NAME.provider`, and in metrics.
    public var name: String
    /// The API that requests use.
    public var api = API.chatCompletions
    /// The default base URL, or `nil` if it must be configured.
    public var baseURL: String?
    /// The end of the provider's host names, by which a configured URL is recognized.
    public var domain: String?
    /// The environment variable that holds the API key, or `nil` if the provider needs no key.
    public var keyVariable: String?
    /// The header that carries the API key. `Authorization` carries it as a bearer token.
    public var keyHeader = "Authorization"
    /// The assumed size of the context window in tokens, or `nil` if it varies too much between models.
    public var contextWindow: Int?
    /// The maximum time until the first token of a stream. The default is 2 minutes.
    public var firstTokenTimeout = Duration.seconds(120)
    /// The maximum time between two tokens. The default is 1 minute.
    public var idleTimeout = Duration.seconds(60)

    /// The request parameters that have another name at this provider, keyed by their usual name.
    public var renamedParameters: [String: String] = [:]
    /// The request parameters that are never sent.
    public var unsupportedParameters: Set<String> = []
    /// The largest allowed limit on output tokens, or `nil` if it is unknown.
    public var maximumOutputTokens: Int?
    /// The form that the ids of tool calls must have.
    public var toolCallIDs = ToolCallIDs.unrestricted
    /// Whether the first message must come from the user, and a tool result must be followed by an assistant message.
    public var requiresAlternatingRoles = false
    /// Whether a system message is allowed. Otherwise the instructions are prepended to the first user message.
    public var acceptsSystemMessage = true
    /// Whether the model accepts images. Otherwise it receives a note for each image.
    public var acceptsImages = true
    /// Whether the model accepts PDF documents. Otherwise it receives a note for each document.
    public var acceptsDocuments = false
    /// Whether image URLs are passed to the server. Keep this off for a server in your own network, because a caller
    /// could make it fetch internal addresses.
    public var acceptsImageURLs = false
    /// Whether the server's reasoning and signatures are sent back to it.
    public var acceptsProviderData = true
    /// Whether each earlier tool call needs `reasoning_content`, even if another provider made the call.
    public var requiresReasoningContent = false
    /// Whether each earlier tool call needs a thought signature, even if another provider made the call.
    public var requiresThoughtSignature = false
    /// Whether Anthropic's API expects adaptive thinking with an effort, instead of a budget of thinking tokens.
    public var usesAdaptiveThinking = false
    /// Whether tool schemas and output schemas use strict mode where they can.
    public var usesStrictSchemas = false
    /// The JSON Schema keywords that are removed from schemas. The description then states the constraints.
    public var unsupportedSchemaKeywords: Set<String> = []
    /// Whether `response_format` may contain a JSON schema. Otherwise the request only asks for a JSON object.
    public var acceptsOutputSchema = true
    /// Whether requests mark their prefix with `cache_control`. Most providers cache prompts without a mark.
    public var marksCachedPrefix = false

    /// Creates a profile for the Chat Completions API.
    ///
    /// - Parameters:
    ///   - name: The provider's name.
    ///   - configure: A closure that sets the properties that differ from the defaults.
    public init(_ name: String, configure: (inout ProviderProfile) -> Void = { _ in }) {
        self.name = name
        configure(&self)
    }
}

extension ProviderProfile {
    /// The sizes of context windows that are accepted from settings and error messages, in tokens.
    static let validContextWindows = 256...100_000_000

    /// All built-in profiles.
    public static let all = [
        openAI, azure, anthropic, gemini, deepSeek, mistral, groq, openRouter, ollama, vLLM, llamaCpp, openAICompatible,
    ]

    /// OpenAI, through the Responses API.
    public static let openAI = ProviderProfile("openai") {
        $0.setHost("https://api.openai.com/v1", domain: "api.openai.com", key: "OPENAI_API_KEY")
        $0.api = .responses
        $0.setOpenAIRules()
    }

    /// Azure OpenAI. The URL is `https://RESOURCE.openai.azure.com/openai/v1`, and the model is a deployment's name.
    public static let azure = ProviderProfile("azure") {
        $0.domain = ".azure.com"
        $0.keyVariable = "AZURE_OPENAI_API_KEY"
        $0.keyHeader = "api-key"
        $0.setOpenAIRules()
    }

    /// Anthropic, through the Messages API.
    public static let anthropic = ProviderProfile("anthropic") {
        $0.setHost("https://api.anthropic.com", domain: "api.anthropic.com", key: "ANTHROPIC_API_KEY")
        $0.api = .messages
        $0.keyHeader = "x-api-key"
        $0.contextWindow = 200_000
        $0.toolCallIDs = .short
        $0.acceptsDocuments = true
        $0.acceptsImageURLs = true
        $0.marksCachedPrefix = true
        // The server can hold back the arguments of a tool call until they are complete.
        $0.idleTimeout = .seconds(120)
    }

    /// Google Gemini, through its OpenAI-compatible endpoint.
    public static let gemini = ProviderProfile("gemini") {
        $0.setHost(
            "https://generativelanguage.googleapis.com/v1beta/openai", domain: ".googleapis.com", key: "GEMINI_API_KEY")
        $0.contextWindow = 1_000_000
        $0.requiresThoughtSignature = true
        $0.firstTokenTimeout = .seconds(300)
        $0.unsupportedParameters = ["seed"]
        $0.unsupportedSchemaKeywords = [
            "$schema", "additionalProperties", "exclusiveMinimum", "exclusiveMaximum", "propertyNames",
        ]
    }

    /// DeepSeek.
    public static let deepSeek = ProviderProfile("deepseek") {
        $0.setHost("https://api.deepseek.com/v1", domain: "api.deepseek.com", key: "DEEPSEEK_API_KEY")
        $0.contextWindow = 128_000
        $0.requiresReasoningContent = true
        $0.acceptsImages = false
        $0.acceptsOutputSchema = false
    }

    /// Mistral.
    public static let mistral = ProviderProfile("mistral") {
        $0.setHost("https://api.mistral.ai/v1", domain: ".mistral.ai", key: "MISTRAL_API_KEY")
        $0.contextWindow = 128_000
        $0.toolCallIDs = .nineCharacters
        $0.requiresAlternatingRoles = true
        $0.acceptsImageURLs = true
        $0.renamedParameters = ["seed": "random_seed"]
        $0.unsupportedParameters = ["stream_options"]
    }

    /// Groq.
    public static let groq = ProviderProfile("groq") {
        $0.setHost("https://api.groq.com/openai/v1", domain: "api.groq.com", key: "GROQ_API_KEY")
        $0.contextWindow = 128_000
        $0.acceptsProviderData = false
        $0.acceptsImageURLs = true
        $0.renamedParameters = ["max_tokens": "max_completion_tokens"]
    }

    /// OpenRouter.
    public static let openRouter = ProviderProfile("openrouter") {
        $0.setHost("https://openrouter.ai/api/v1", domain: "openrouter.ai", key: "OPENROUTER_API_KEY")
        $0.toolCallIDs = .short
        $0.firstTokenTimeout = .seconds(300)
        $0.acceptsDocuments = true
        $0.acceptsImageURLs = true
        $0.marksCachedPrefix = true
    }

    /// Ollama.
    public static let ollama = ProviderProfile("ollama") {
        $0.setLocalServer("http://127.0.0.1:11434/v1")
        // Ollama silently drops the start of a prompt that exceeds its window, so assume its smallest default.
        $0.contextWindow = 4_096
        // Ollama holds back a tool call until it is complete.
        $0.idleTimeout = .seconds(300)
    }

    /// vLLM.
    public static let vLLM = ProviderProfile("vllm") { $0.setLocalServer("http://127.0.0.1:8000/v1") }

    /// The server of llama.cpp. Its URL must be configured, because its default port is also the gateway's.
    public static let llamaCpp = ProviderProfile("llama.cpp") { $0.setLocalServer(nil) }

    /// Any other server that implements the Chat Completions API.
    public static let openAICompatible = ProviderProfile("openai-compatible") { $0.requiresAlternatingRoles = true }

    private mutating func setHost(_ url: String, domain: String, key: String) {
        baseURL = url
        self.domain = domain
        keyVariable = key
    }

    private mutating func setOpenAIRules() {
        contextWindow = 128_000
        toolCallIDs = .short
        usesStrictSchemas = true
        acceptsDocuments = true
        acceptsImageURLs = true
        renamedParameters = ["max_tokens": "max_completion_tokens"]
        // These models send nothing while they reason.
        firstTokenTimeout = .seconds(300)
        idleTimeout = .seconds(300)
    }

    /// A local server may have to load the model and read the prompt on a CPU, and many chat templates are strict.
    private mutating func setLocalServer(_ url: String?) {
        baseURL = url
        firstTokenTimeout = .seconds(300)
        requiresAlternatingRoles = true
    }

    /// Returns the profile of the provider that a URL belongs to, or `nil` if the host is unknown.
    static func recognizing(_ url: String) -> ProviderProfile? {
        let authority = url.split(separator: "/").dropFirst().first?.split(separator: "@").last?.lowercased() ?? ""
        if authority.hasSuffix(":11434") { return ollama }
        return all.first { $0.domain.map(authority.hasSuffix) ?? false }
    }
}
