// The code of docs/guides/models.md. Keep the two in sync; scripts/check-docs compares them.

import Foundation
import Orchestra

let analyst = Agent("analyst", instructions: "Explain the sales figures.", model: "smart")

let advisor = Agent(
    "advisor", instructions: "Recommend a product.", model: "smart", fallbacks: ["default", "ollama:qwen3"])

let planner = Agent(
    "planner", instructions: "Plan the delivery route.", settings: ExecutionSettings(reasoningEffort: .high))

func listenToReasoning(_ chat: ConversationReference) async throws {
    let answer = try await chat.send("Which route is fastest?", includesReasoning: true) { event in
        if case .reasoning(let fragment) = event { print(fragment, terminator: "") }
    }
    _ = answer
}

let acme = ProviderProfile("acme") { profile in
    profile.baseURL = "https://llm.example.com/v1"
    profile.contextWindow = 64_000
    profile.unsupportedParameters = ["seed"]
}

struct AcmeApp: OrchestraApplication {
    static let application = Application(
        model: ModelClient(
            .init(provider: acme, model: "acme-large", apiKey: ProcessInfo.processInfo.environment["ACME_API_KEY"])))
}

struct EchoModel: ChatCompletion {
    let providerName = "echo"
    let defaultModel = "echo-1"

    func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
        let text = request.messages.last?.content ?? ""
        return ChatResponse(message: .assistant(text), finishReason: .stop, model: defaultModel)
    }
}

struct EchoApp: OrchestraApplication {
    static let application = Application(model: EchoModel())
}
