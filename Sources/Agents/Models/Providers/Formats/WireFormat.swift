import OrchestraCore

/// The encoding of requests and responses for one API. It performs no I/O.
protocol WireFormat: Sendable {
    /// The path that is appended to the base URL.
    static var path: String { get }

    /// Returns the body of a request whose messages have been normalized.
    static func body(of request: WireRequest) -> JSONValue

    /// Creates a decoder for one response.
    ///
    /// - Parameter provider: The identifier with which provider data is tagged.
    init(provider: String)

    /// Whether the stream's final event has arrived.
    var isDone: Bool { get }

    /// The approximate size of what the decoder has kept of a stream so far, in bytes.
    var size: Int { get }

    /// Decodes a response that was not streamed.
    mutating func receive(document: JSONValue) throws(ModelError)

    /// Decodes one event of a stream, and returns the text and reasoning that it adds.
    mutating func receive(event: JSONValue) throws(ModelError) -> [ResponseChunk]

    /// Returns what has been decoded.
    func finish() -> DecodedResponse
}

extension ProviderProfile.API {
    var format: any WireFormat.Type {
        switch self {
        case .chatCompletions: ChatCompletionsFormat.self
        case .responses: ResponsesFormat.self
        case .messages: MessagesFormat.self
        }
    }
}

/// A request together with the rules of the provider that receives it.
struct WireRequest {
    let profile: ProviderProfile
    let model: String
    let messages: [ChatMessage]
    let settings: ExecutionSettings
    let tools: [(definition: ToolDefinition, schema: ProviderSchema)]
    let toolChoice: ToolChoice
    let isStreamed: Bool

    init(_ request: ChatRequest, model: String, profile: ProviderProfile, provider: String, isStreamed: Bool) {
        self.profile = profile
        self.model = model
        self.isStreamed = isStreamed
        settings = request.settings
        toolChoice = request.toolChoice
        messages = HistoryNormalizer.normalize(request.messages, for: profile, provider: provider)
        tools = request.tools.map {
            ($0, ProviderSchema($0.parameters, allowsStrictMode: $0.allowsStrictMode, for: profile))
        }
    }

    /// The limit on output tokens, if the request has one.
    var maxTokens: Int? { settings.maxTokens.map { min($0, profile.maximumOutputTokens ?? .max) } }

    /// The response format of the Chat Completions API, with its schema adapted to the provider.
    var responseFormat: JSONValue? {
        guard var format = settings.responseFormat else { return nil }
        if let type = format.stringValue { return ["type": .string(type)] }
        guard var description = format["json_schema"], let original = description["schema"] else { return format }
        guard profile.acceptsOutputSchema else { return original["type"] == "object" ? ["type": "json_object"] : nil }
        // OpenAI accepts only an object at the root. The instructions still describe any other schema.
        guard original["type"] == "object" || !profile.usesStrictSchemas else { return nil }
        if description["strict"] == nil {
            let schema = ProviderSchema(original, allowsStrictMode: true, for: profile)
            description.set("schema", schema.json)
            if profile.usesStrictSchemas { description.set("strict", .bool(schema.isStrict)) }
        }
        format.set("json_schema", description)
        return format
    }

    /// Returns a body with the model, the sampling parameters and the given parameters. It omits those that are `nil`
    /// or unsupported, and uses the provider's names.
    func body(_ parameters: KeyValuePairs<String, JSONValue?>) -> JSONValue {
        var body: JSONValue = ["model": .string(model)]
        let common: KeyValuePairs<String, JSONValue?> = [
            "temperature": settings.temperature.map(JSONValue.number), "top_p": settings.topP.map(JSONValue.number),
            "stream": isStreamed ? .bool(true) : .none,
        ]
        for case (let name, let value?) in Array(common) + Array(parameters)
        where !profile.unsupportedParameters.contains(name) {
            body.set(profile.renamedParameters[name] ?? name, value)
        }
        for (name, value) in settings.other.sorted(by: { $0.key < $1.key }) where body[name] == nil {
            body.set(name, value)
        }
        return body
    }
}

/// A response before it has been checked.
struct DecodedResponse {
    var reasoning = ""
    var text = ""
    var toolCalls: [ToolCall] = []
    var providerData: ProviderData?
    /// The provider's finish reason, or `nil` if the response ended without one.
    var finishReason: String?
    var model: String?
    var usage: TokenUsage?

    /// The maximum number of tool calls in a response. Even a rejected call takes a task and a transcript entry.
    static let maximumToolCalls = 1_000
    static let tooManyToolCalls = bad("The response has more than \(maximumToolCalls) tool calls.")
    /// The maximum number of JSON values in the arguments of a response's tool calls.
    private static let maximumArgumentValues = 50_000
    /// The length in bytes to which the name of a called tool is cut. No tool has such a name, and errors repeat it.
    private static let maximumToolNameLength = 1_000

    /// The known finish reasons of all providers, in lowercase. Any other reason is an error.
    private static let finishReasons: [ChatResponse.FinishReason: Set<String>] = [
        .stop: [
            "stop", "tool_calls", "function_call", "end_turn", "stop_sequence", "tool_use", "completed", "eos",
            "eos_token",
        ],
        .length: ["length", "max_tokens", "max_output_tokens", "model_length"],
        .contentFilter: [
            "content_filter", "refusal", "safety", "recitation", "prohibited_content", "blocklist", "spii",
        ],
    ]

    /// Returns the response if it ended in a known way and is not empty.
    ///
    /// - Throws: A retriable ``ModelError`` for an interrupted, failed or empty response, or `contextLengthExceeded`.
    func checked(requestedModel: String) throws(ModelError) -> ChatResponse {
        guard let reason = finishReason?.lowercased() else {
            throw ModelError(
                .connectionFailed, "The stream was interrupted after \(text.utf8.count) bytes of text.",
                isRetriable: true)
        }
        guard toolCalls.count <= DecodedResponse.maximumToolCalls else { throw DecodedResponse.tooManyToolCalls }
        let valueCount = toolCalls.reduce(0) { $0 + JSONMeasurement(text: $1.arguments).valueCount }
        guard valueCount <= DecodedResponse.maximumArgumentValues else {
            throw DecodedResponse.bad(
                "The tool calls have more than \(DecodedResponse.maximumArgumentValues) JSON values.")
        }
        guard reason != "model_context_window_exceeded" else {
            throw ModelError(.contextLengthExceeded, "The context window filled up during the response.")
        }
        // Gemini appends a detail, as in "content_filter: SAFETY".
        let name = String(reason.prefix { $0 != ":" })
        guard let known = DecodedResponse.finishReasons.first(where: { $0.value.contains(name) })?.key else {
            throw DecodedResponse.bad("The response ended with the finish reason \"\(reason.prefix(100))\".")
        }
        let parts = (reasoning.isEmpty ? [] : [ContentPart.reasoning(reasoning)]) + MessageContent(text).parts
        var message = ChatMessage(.assistant, parts: parts, toolCalls: toolCalls)
        message.providerData = providerData
        for (index, call) in toolCalls.enumerated() {
            if call.id.isEmpty { message.toolCalls[index].id = "call_\(index)" }
            message.toolCalls[index].name = call.name.truncated(toBytes: DecodedResponse.maximumToolNameLength)
        }
        if known == .stop {
            if message.isBlank { throw DecodedResponse.bad("The response has neither text nor a tool call.") }
            if toolCalls.contains(where: \.name.isEmpty) { throw DecodedResponse.bad("A tool call has no name.") }
            if toolCalls.isEmpty, ["tool_calls", "tool_use"].contains(name) {
                throw DecodedResponse.bad("The response announces a tool call, but contains none.")
            }
        }
        return ChatResponse(
            message: message, finishReason: known == .stop && !toolCalls.isEmpty ? .toolCalls : known,
            model: model.flatMap { $0.isEmpty ? nil : $0.truncated(toBytes: 200) } ?? requestedModel, usage: usage)
    }

    static func bad(_ message: String) -> ModelError { ModelError(.badResponse, message, isRetriable: true) }
}

extension ChatMessage {
    /// Returns the items of the provider's original response, so that signed reasoning keeps its place among them.
    ///
    /// The items are unchanged unless the message's text or tool calls were changed after the response.
    ///
    /// - Parameters:
    ///   - textOf: Returns the text of an item, or `nil` if it is not a text item.
    ///   - isCall: Returns whether an item is a tool call.
    ///   - text: Creates a text item.
    ///   - call: Creates the item of a tool call from the original item, if there is one.
    func replayedItems(
        textOf: (JSONValue) -> String?, isCall: (JSONValue) -> Bool, text: (String) -> JSONValue,
        call: (ToolCall, JSONValue?) -> JSONValue
    ) -> [JSONValue] {
        var original = providerData?.value?.arrayValue ?? []
        if original.compactMap(textOf).joined() != content {
            let place = original.firstIndex { textOf($0) != nil || isCall($0) } ?? original.endIndex
            original.removeAll { textOf($0) != nil }
            original.insert(text(content), at: place)
        }
        var calls = toolCalls[...]
        let items = original.compactMap { item in
            // Providers reject text that is only white space, even if they generated it.
            if textOf(item)?.allSatisfy(\.isWhitespace) == true { return JSONValue?.none }
            return isCall(item) ? calls.popFirst().map { call($0, item) } : .some(item)
        }
        return items + calls.map { call($0, .none) }
    }
}
