import OrchestraCore
import OrchestraModels

/// The format of `POST /v1/responses`. The output is one message, because the agent runs its tools itself.
struct ResponsesAPI: CompletionAPI {
    /// The author's name of the user message that holds a request's instructions.
    static let instructionsAuthor = "instructions"
    static let eventTypes: [any APIEvent.Type] = [API.ResponseEvent.self]

    private let id: String
    private let request: CompletionRequest
    private let created: Timestamp
    /// The text that has been streamed so far.
    private var text = ""
    private var sequenceNumber = 0

    init(id: String, request: CompletionRequest, created: Timestamp) {
        self.id = id
        self.request = request
        self.created = created
    }

    static func request(from body: API.ResponseRequest) throws(Problem) -> CompletionRequest {
        let unsupported = [
            ("background", body.background == true), ("conversation", body.conversation != nil),
            ("prompt", body.prompt != nil),
        ]
        for (name, isPresent) in unsupported where isPresent {
            throw .invalid("\"\(name)\" is not supported.", "Remove it. To continue a chat, send previous_response_id.")
        }
        try CompletionRequest.check(toolChoice: body.toolChoice, named: "tool_choice")
        let items =
            switch body.input {
            case .string(let text): [API.InputMessage(role: "user", content: .string(text))]
            case .other(let items): items
            }
        var request = try CompletionRequest(model: body.model, items: items, format: body.text?.format)
        if let instructions = body.instructions, !instructions.isEmpty {
            request.messages.insert(ChatMessage(.user, instructions, name: instructionsAuthor), at: 0)
        }
        request.isStreamed = body.stream ?? false
        request.previousResponse = body.previousResponseID
        request.isStored = body.store ?? true
        return request
    }

    func document(text: String, reasoning: String, _ usage: TokenUsage) -> API.ModelResponse {
        var response = response(.completed, output: [message(text)])
        response.usage = API.ModelResponse.Usage(
            inputTokens: usage.inputTokens,
            inputDetails: API.InputTokenDetails(
                cachedTokens: usage.cachedInputTokens, cacheWriteTokens: usage.cacheWriteTokens),
            outputTokens: usage.outputTokens,
            outputDetails: API.OutputTokenDetails(reasoningTokens: usage.reasoningTokens),
            totalTokens: usage.totalTokens)
        return response
    }

    mutating func events(for update: CompletionUpdate) -> [CompletionEvent] {
        if case .chunk(.text(let piece)) = update { text += piece }
        var encoded: [CompletionEvent] = []
        for var event in unnumberedEvents(for: update) {
            event.sequenceNumber = sequenceNumber
            sequenceNumber += 1
            encoded.append(CompletionEvent(name: event.type.rawValue, data: event.json.jsonText))
        }
        return encoded
    }

    private func unnumberedEvents(for update: CompletionUpdate) -> [API.ResponseEvent] {
        switch update {
        case .start:
            let response = response(.inProgress, output: [])
            return [
                API.ResponseEvent(type: .created, response: response),
                API.ResponseEvent(type: .inProgress, response: response),
                API.ResponseEvent(type: .outputItemAdded, outputIndex: 0, item: message(nil)),
                partEvent(.contentPartAdded, text: ""),
            ]
        case .chunk(.reasoning): return []
        case .chunk(.text(let piece)): return [textEvent(.outputTextDelta, delta: piece)]
        case .end(let usage):
            return [
                textEvent(.outputTextDone, text: text),
                partEvent(.contentPartDone, text: text),
                API.ResponseEvent(type: .outputItemDone, outputIndex: 0, item: message(text)),
                API.ResponseEvent(type: .completed, response: document(text: text, reasoning: "", usage)),
            ]
        case .failure(let problem):
            let error = problem.asOpenAIError
            var response = response(.failed, output: [])
            response.error = API.ModelResponse.Failure(message: error.message)
            // OpenAI's clients raise an exception only for an event that has an `error` member.
            return [API.ResponseEvent(type: .failed, response: response, error: error)]
        }
    }

    private var messageID: String { "msg_\(id)" }

    private func partEvent(_ type: API.ResponseEvent.Kind, text: String) -> API.ResponseEvent {
        API.ResponseEvent(
            type: type, itemID: messageID, outputIndex: 0, contentIndex: 0, part: API.ModelResponse.Text(text: text))
    }

    private func textEvent(_ type: API.ResponseEvent.Kind, delta: String? = nil, text: String? = nil)
        -> API.ResponseEvent
    {
        API.ResponseEvent(
            type: type, itemID: messageID, outputIndex: 0, contentIndex: 0, delta: delta, text: text, logprobs: [])
    }

    private func response(_ status: API.ModelResponse.Status, output: [API.ModelResponse.Message]) -> API.ModelResponse
    {
        API.ModelResponse(
            id: id, createdAt: Int(created.millisecondsSinceEpoch / 1_000), status: status, model: request.model,
            output: output, previousResponseID: request.previousResponse)
    }

    /// Returns the output message. Pass `nil` for a message that has just started.
    private func message(_ text: String?) -> API.ModelResponse.Message {
        API.ModelResponse.Message(
            id: messageID, status: text == nil ? .inProgress : .completed,
            content: text.map { [API.ModelResponse.Text(text: $0)] } ?? [])
    }
}
