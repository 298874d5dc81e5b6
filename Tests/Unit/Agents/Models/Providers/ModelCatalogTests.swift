import OrchestraHTTPClient
import Testing

@testable import OrchestraModels

/// Tests how the configuration and the environment select models.
@Suite struct ModelCatalogTests {
    private let http = HTTPClient()

    @Test(
        arguments: [
            ([:], nil, "local, the built-in summarizer (no model is configured)"),
            (["OPENAI_API_KEY": " "], nil, "local, the built-in summarizer (no model is configured)"),
            (
                ["OPENAI_API_KEY": "secret"], nil,
                "gpt-4o-mini at https://api.openai.com/v1 (server: OPENAI_API_KEY is set, model: default)"
            ),
            (
                ["OPENAI_BASE_URL": "http://me:secret@host/v1", "OPENAI_MODEL": "mistral:7b"], nil,
                "mistral:7b at http://(secret)@host/v1 (server: OPENAI_BASE_URL, model: OPENAI_MODEL)"
            ),
            (["ANTHROPIC_API_KEY": "secret"], "local", "local, the built-in summarizer (chosen by agent.model)"),
            (
                ["OPENAI_API_KEY": "secret", "ANTHROPIC_API_KEY": "secret"], "claude-x",
                "claude-x at https://api.anthropic.com (server: ANTHROPIC_API_KEY is set, model: agent.model)"
            ),
            ([:], "ollama:qwen3:8b", "qwen3:8b at http://127.0.0.1:11434/v1 (chosen by agent.model)"),
        ] as [([String: String], String?, String)])
    func selectsTheDefaultModel(environment: [String: String], selected: String?, summary: String) throws {
        #expect(try ModelCatalog(selected: selected, environment: environment, http: http).summary == summary)
    }

    @Test(arguments: [
        ("https://api.openai.com/v1", "openai"), ("https://api.deepseek.com", "deepseek"),
        ("https://shop.openai.azure.com/openai/v1", "azure"), ("http://gpu:11434/v1", "ollama"),
        ("http://127.0.0.1:9/v1", "openai-compatible"),
    ])
    func recognizesAProviderByItsURL(_ url: String, _ provider: String) throws {
        #expect(
            try ModelCatalog(environment: ["OPENAI_BASE_URL": url], http: http).defaultModel.providerName == provider)
    }

    @Test func readsNamedModels() throws {
        let catalog = try ModelCatalog(
            settings: [
                "fast.provider": "groq", "fast.id": "llama", "fast.window": "8192", "fast.timeout.idle": "5s",
                "proxy.provider": "groq", "proxy.id": "llama", "proxy.url": "http://proxy/v1",
            ], selected: "fast", environment: ["GROQ_API_KEY": "groq-secret"], http: http)
        let fast = try #require(try catalog.client(for: "fast")).configuration
        #expect(
            (fast.apiKey, fast.provider.contextWindow, fast.provider.idleTimeout) == ("groq-secret", 8_192, .seconds(5))
        )
        #expect(try catalog.client(for: "proxy")?.configuration.apiKey == nil, "The key is only for Groq's own server.")
        #expect(try catalog.client(for: "other") == nil)
    }

    @Test(arguments: [
        (["a.id": "m"], "model.a.provider"), (["a.provider": "ollama"], "model.a.id"),
        (["a.provider": "olama", "a.id": "m"], "ollama"), (["a.provider": "azure", "a.id": "m"], "model.a.url"),
        (["a.provider": "groq", "a.id": "m"], "GROQ_API_KEY"), (["a.url": "localhost", "a.id": "m"], "http://"),
        (["a.provider": "vllm", "a.id": "m", "a.timeout.first": "5"], "30s"),
    ])
    func explainsInvalidSettings(_ settings: [String: String], _ hint: String) {
        let error = #expect(throws: ModelError.self) {
            try ModelCatalog(settings: settings, environment: [:], http: http)
        }
        #expect(error?.code == .badConfiguration && error?.description.contains(hint) == true)
    }

    @Test func prefersTheOnlyNamedModelToAnAPIKey() throws {
        let catalog = try ModelCatalog(
            settings: ["a.provider": "openai", "a.id": "m"], environment: ["OPENAI_API_KEY": "secret"], http: http)
        #expect(catalog.defaultModel.defaultModel == "m")
    }

    @Test func rejectsAModelWithoutAServer() throws {
        #expect(throws: ModelError.self) { try ModelCatalog(environment: ["OPENAI_BASE_URL": "localhost"], http: http) }
        #expect(throws: ModelError.self) { try ModelCatalog(selected: "m", environment: [:], http: http) }
        #expect(throws: ModelError.self) { try ModelCatalog(environment: [:], http: http).check("m") }
    }
}
