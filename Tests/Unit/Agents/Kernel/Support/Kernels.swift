import Synchronization

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// A model that returns scripted responses and records its requests.
final class ScriptedChat: ChatCompletion {
    private struct State {
        var answers: [Result<ChatResponse, ModelError>]
        var requests: [ChatRequest] = []
    }

    private let state: Mutex<State>

    init(_ answers: [Result<ChatResponse, ModelError>]) {
        state = Mutex(State(answers: answers))
    }

    convenience init(_ answers: ChatResponse...) {
        self.init(answers.map { .success($0) })
    }

    let providerName = "scripted"
    let defaultModel = "script"

    var requests: [ChatRequest] { state.withLock { $0.requests } }

    func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
        let answer: Result<ChatResponse, ModelError>? = state.withLock { state in
            state.requests.append(request)
            return state.answers.isEmpty ? nil : state.answers.removeFirst()
        }
        guard let answer else { throw ModelError(.badResponse, "the script has ended") }
        return try answer.get()
    }
}

extension ChatResponse {
    static func text(_ text: String, tokens: Int? = nil) -> ChatResponse {
        ChatResponse(
            message: .assistant(text), finishReason: .stop, model: "script-1",
            usage: tokens.map { TokenUsage(inputTokens: $0, outputTokens: 1) })
    }

    static func calls(_ calls: (name: String, arguments: String)..., tokens: Int? = nil) -> ChatResponse {
        let toolCalls = calls.enumerated().map { index, call in
            ToolCall(id: "id\(index)", name: call.name, arguments: call.arguments)
        }
        return ChatResponse(
            message: ChatMessage(.assistant, "", toolCalls: toolCalls), finishReason: .toolCalls, model: "script-1",
            usage: tokens.map { TokenUsage(inputTokens: $0, outputTokens: 1) })
    }
}
