import OrchestraCore
package import OrchestraHTTPClient
import Synchronization

/// The models that a worker can use: the default model and those that the configuration names.
///
/// A model is referred to in one of three ways, which are tried in this order:
///
/// 1. A name from the settings `model.NAME.*`.
/// 2. `PROVIDER:MODEL`, such as `ollama:qwen3`. The provider's default URL and key variable are used.
/// 3. The id of a model on the default model's server.
package final class ModelCatalog: Sendable {
    /// The model for OpenAI if neither `agent.model` nor `OPENAI_MODEL` is set.
    private static let defaultOpenAIModel = "gpt-4o-mini"
    /// The maximum retry delay to spend in a worker's slot. If a server requests more, the workflow retries the task.
    private static let maximumWait = Duration.seconds(5)

    /// The environment variables that contain the keys of providers.
    package static let keyVariables = ProviderProfile.all.compactMap(\.keyVariable)

    /// The model for requests that do not name one.
    package let defaultModel: any ChatCompletion
    /// The names of the chat models in the configuration, sorted.
    package let names: [String]
    private let reason: String
    private let environment: [String: String]
    private let http: HTTPClient
    private let clients: Mutex<[String: ModelClient]>

    /// Creates the catalog.
    ///
    /// - Parameters:
    ///   - settings: The settings `model.NAME.FIELD`, keyed by `NAME.FIELD`.
    ///   - selected: The `agent.model` setting. The value `local` selects ``ExtractiveSummaryModel``.
    ///   - embedding: The `agent.embedding.model` setting. That model is never the default chat model.
    ///   - own: The application's own model, which takes precedence as the default model.
    ///   - environment: The process's environment. An empty value counts as unset.
    ///   - http: The client that sends the requests.
    /// - Throws: ``ModelError`` with `badConfiguration` if a setting is missing or invalid.
    package init(
        settings: [String: String] = [:], selected: String? = nil, embedding: String? = nil,
        own: (any ChatCompletion)? = nil,
        environment: [String: String], http: HTTPClient
    ) throws(ModelError) {
        let environment = environment.mapValues { $0.trimmingWhiteSpace() }.filter { !$0.value.isEmpty }
        var clients: [String: ModelClient] = [:]
        let configured = Set(settings.keys.map { String($0.prefix { $0 != "." }) }).sorted()
        names = configured.filter { $0 != embedding }
        for name in configured {
            let fields = ModelSettings(name: name) { settings["\(name).\($0)"] }
            clients[name] = ModelCatalog.client(try fields.configuration(environment), http)
        }
        // An API key alone does not choose a model, because the named model may need that key.
        let choosers = ["OPENAI_MODEL", "OPENAI_BASE_URL", "ANTHROPIC_MODEL", "ANTHROPIC_BASE_URL"]
        let onlyName = names.count == 1 && choosers.allSatisfy { environment[$0] == nil } ? names.first : nil
        let chosen = selected ?? (clients["default"] == nil ? onlyName : "default")
        if let own {
            defaultModel = own
            reason = "provided by the application"
        } else if let chosen, let client = clients[chosen] {
            defaultModel = client
            reason = "model.\(chosen)"
        } else if let chosen, let client = try ModelCatalog.shorthand(chosen, environment: environment, http: http) {
            defaultModel = client
            reason = "chosen by agent.model"
        } else {
            let selection = try ModelCatalog.fromEnvironment(environment, selected: selected, names: names, http: http)
            defaultModel = selection.model
            reason = selection.reason
        }
        self.environment = environment
        self.http = http
        self.clients = Mutex(clients)
    }

    /// Returns the client for a configured name or for `PROVIDER:MODEL`, or `nil` for any other reference.
    ///
    /// - Throws: ``ModelError`` with `badConfiguration` if the provider needs a URL or a key that is not set.
    package func client(for reference: String) throws(ModelError) -> ModelClient? {
        if let known = clients.withLock({ $0[reference] }) { return known }
        guard let client = try ModelCatalog.shorthand(reference, environment: environment, http: http) else {
            return nil
        }
        clients.withLock { $0[reference] = client }
        return client
    }

    /// Returns the embedding model that a reference names.
    ///
    /// - Throws: ``ModelError`` with `badConfiguration` if the model has no server.
    package func embeddingModel(_ reference: String) throws(ModelError) -> ModelClient {
        if let client = try client(for: reference) { return client }
        guard let server = defaultModel as? ModelClient else { throw ModelCatalog.noServer(for: reference, names) }
        var configuration = server.configuration
        configuration.model = reference
        configuration.options = [:]
        return ModelClient(configuration, http: http)
    }

    /// Checks that a reference names a model that this worker can reach.
    ///
    /// - Throws: ``ModelError`` with `badConfiguration` if it does not.
    package func check(_ reference: String) throws(ModelError) {
        guard try client(for: reference) == nil, defaultModel is ExtractiveSummaryModel,
            reference != ExtractiveSummaryModel.name
        else { return }
        throw ModelCatalog.noServer(for: reference, names)
    }

    /// A readable description of the default model, its server and the settings that selected it.
    package var summary: String { "\(ModelCatalog.describe(defaultModel)) (\(reason))" }

    /// Returns a readable description of a model and its server.
    package static func describe(_ model: any ChatCompletion) -> String {
        switch model {
        case let client as ModelClient:
            "\(client.defaultModel) at \(Secrets.hidingCredentials(in: client.configuration.url))"
        case is ExtractiveSummaryModel: "\(ExtractiveSummaryModel.name), the built-in summarizer"
        default: "\(model.defaultModel) of \(model.providerName)"
        }
    }

    private static func client(_ configuration: ModelClient.Configuration, _ http: HTTPClient) -> ModelClient {
        var configuration = configuration
        configuration.retryPolicy.maximumServerDelay = maximumWait
        return ModelClient(configuration, http: http)
    }

    private static func shorthand(
        _ reference: String, environment: [String: String], http: HTTPClient
    ) throws(ModelError) -> ModelClient? {
        let parts = reference.split(separator: ":", maxSplits: 1).map(String.init)
        guard parts.count == 2, ProviderProfile.all.contains(where: { $0.name == parts[0] }) else { return nil }
        let fields = ModelSettings(name: "NAME") { ["provider": parts[0], "id": parts[1]][$0] }
        do {
            return client(try fields.configuration(environment), http)
        } catch {
            let variable = ProviderProfile.all.first { $0.name == parts[0] && $0.baseURL != nil }?.keyVariable
            throw ModelError(
                .badConfiguration,
                "\"\(reference)\" is incomplete, because the provider needs \(variable == nil ? "a URL" : "an API key").",
                nextStep: variable.map { "Set \($0)." }
                    ?? "Define the model with model.NAME.provider, .id and .url, and refer to it as NAME.")
        }
    }

    /// Returns the prefix of the variables that configure the default server: `OPENAI`, `ANTHROPIC` or `nil`.
    private static func serverVariables(in environment: [String: String], model: String? = nil) -> String? {
        let configured = ["OPENAI", "ANTHROPIC"].filter {
            environment["\($0)_API_KEY"] != nil || environment["\($0)_BASE_URL"] != nil
        }
        return (model ?? environment["OPENAI_MODEL"])?.hasPrefix("claude") == true ? configured.last : configured.first
    }

    /// Selects the default model from the variables that the SDKs of OpenAI and Anthropic use.
    private static func fromEnvironment(
        _ environment: [String: String], selected: String?, names: [String], http: HTTPClient
    ) throws(ModelError) -> (model: any ChatCompletion, reason: String) {
        let prefix = serverVariables(in: environment, model: selected)
        let variable = ["\(prefix ?? "OPENAI")_MODEL", "OPENAI_MODEL"].first { environment[$0] != nil }
        let model = selected ?? variable.flatMap { environment[$0] }
        let source = selected == nil ? variable ?? "default" : "agent.model"
        if model == ExtractiveSummaryModel.name { return (ExtractiveSummaryModel(), "chosen by \(source)") }
        guard let prefix else {
            if let model { throw noServer(for: model, names) }
            return (ExtractiveSummaryModel(), names.isEmpty ? "no model is configured" : "agent.model is not set")
        }
        guard let id = model ?? (prefix == "OPENAI" ? defaultOpenAIModel : nil) else {
            throw ModelError(
                .badConfiguration, "ANTHROPIC_API_KEY or ANTHROPIC_BASE_URL is set, but no model is specified.",
                nextStep: "Set ANTHROPIC_MODEL or agent.model.")
        }
        let url = environment["\(prefix)_BASE_URL"]
        try ModelSettings.check(url: url, in: "\(prefix)_BASE_URL")
        // The variable determines the API, because some providers offer both under one host name.
        var profile = prefix == "ANTHROPIC" ? ProviderProfile.anthropic : .openAI
        if prefix == "OPENAI", let url {
            profile = ProviderProfile.recognizing(url).flatMap { $0.api == .messages ? nil : $0 } ?? .openAICompatible
        }
        var configuration = ModelClient.Configuration(
            provider: profile, model: id, baseURL: url, apiKey: environment["\(prefix)_API_KEY"])
        configuration.headers["OpenAI-Organization"] = prefix == "OPENAI" ? environment["OPENAI_ORG_ID"] : nil
        configuration.headers["OpenAI-Project"] = prefix == "OPENAI" ? environment["OPENAI_PROJECT_ID"] : nil
        let server = url == nil ? "\(prefix)_API_KEY is set" : "\(prefix)_BASE_URL"
        return (client(configuration, http), "server: \(server), model: \(source)")
    }

    private static func noServer(for model: String, _ names: [String]) -> ModelError {
        let configured = names.isEmpty ? "" : " The configured models are: \(names.joined(separator: ", "))."
        return ModelError(
            .badConfiguration, "The model \"\(model)\" is not configured.\(configured)",
            nextStep: "Write PROVIDER:MODEL, such as ollama:qwen3, or set model.NAME.provider and model.NAME.id.")
    }
}
