import OrchestraCore

/// The settings `model.NAME.*` of one model.
package struct ModelSettings {
    /// The fields that may follow `model.NAME.`.
    package static let fields = [
        "provider", "id", "url", "key", "api", "window", "reasoning", "cache", "strict", "options", "timeout.first",
        "timeout.idle", "timeout.total",
    ]

    let name: String
    /// Returns the value of a field, or `nil` if it is not set.
    let value: (String) -> String?

    /// Returns the configuration of the model's client.
    ///
    /// - Throws: ``ModelError`` with `badConfiguration` if a field is missing or invalid.
    func configuration(_ environment: [String: String]) throws(ModelError) -> ModelClient.Configuration {
        let url = value("url")
        try ModelSettings.check(url: url, in: "model.\(name).url")
        let named = try choice("provider", ProviderProfile.all.map { ($0.name, $0) })
        guard var profile = named ?? url.map({ ProviderProfile.recognizing($0) ?? .openAICompatible }) else {
            throw missing("provider", "Set it to one of: \(ProviderProfile.all.map(\.name).joined(separator: ", ")).")
        }
        guard let id = value("id") else { throw missing("id", "Set it to the model's id at the provider.") }
        guard url ?? profile.baseURL != nil else { throw missing("url", "Set it to the base URL of the server.") }
        // A provider's key must not be sent to another server that merely has the same API.
        let isOfficial = url.map { ProviderProfile.recognizing($0)?.name == profile.name } ?? true
        let key = value("key") ?? (isOfficial ? profile.keyVariable.flatMap { environment[$0] } : nil)
        if key == nil, isOfficial, let variable = profile.keyVariable {
            throw ModelError(
                .badConfiguration, "The model \"\(id)\" of the provider \(profile.name) needs an API key.",
                nextStep: "Set \(variable) or model.\(name).key.")
        }
        let switches = [("on", true), ("off", false)]
        profile.api = try choice("api", ProviderProfile.API.allCases.map { ($0.rawValue, $0) }) ?? profile.api
        profile.marksCachedPrefix = try choice("cache", switches) ?? profile.marksCachedPrefix
        profile.usesStrictSchemas = try choice("strict", switches) ?? profile.usesStrictSchemas
        profile.firstTokenTimeout = try duration("timeout.first") ?? profile.firstTokenTimeout
        profile.idleTimeout = try duration("timeout.idle") ?? profile.idleTimeout
        profile.contextWindow =
            try parse("window", allowed: "a number of tokens, at least 256") {
                Int($0).flatMap { ProviderProfile.validContextWindows.contains($0) ? $0 : nil }
            } ?? profile.contextWindow
        var configuration = ModelClient.Configuration(provider: profile, model: id, baseURL: url, apiKey: key)
        configuration.timeout = try duration("timeout.total") ?? configuration.timeout
        configuration.reasoningEffort = try choice("reasoning", ReasoningEffort.allCases.map { ($0.rawValue, $0) })
        configuration.options =
            try parse("options", allowed: "a JSON object") { (try? JSONValue(parsing: $0))?.objectValue } ?? [:]
        return configuration
    }

    static func check(url: String?, in setting: String) throws(ModelError) {
        guard let url, !url.hasPrefix("http://"), !url.hasPrefix("https://") else { return }
        throw ModelError(
            .badConfiguration, "\(setting) is not a valid URL: \"\(Secrets.hidingCredentials(in: url))\".",
            nextStep: "Use a URL that starts with http:// or https://, such as http://127.0.0.1:8000/v1.")
    }

    private func parse<Value>(_ field: String, allowed: String, _ read: (String) -> Value?) throws(ModelError) -> Value?
    {
        guard let text = value(field) else { return nil }
        guard let parsed = read(text) else {
            throw ModelError(
                .badConfiguration, "model.\(name).\(field) has the invalid value \"\(text.prefix(100))\".",
                nextStep: "Use \(allowed).")
        }
        return parsed
    }

    private func choice<Value>(_ field: String, _ choices: [(name: String, value: Value)]) throws(ModelError) -> Value?
    {
        try parse(field, allowed: "one of: \(choices.map(\.name).joined(separator: ", "))") { text in
            choices.first { $0.name == text }?.value
        }
    }

    private func duration(_ field: String) throws(ModelError) -> Duration? {
        try parse(field, allowed: "a duration such as 30s or 5m, at most 1d") { text in
            Duration(configurationText: text).flatMap { $0 > .zero && $0 <= .days(1) ? $0 : nil }
        }
    }

    private func missing(_ field: String, _ nextStep: String) -> ModelError {
        ModelError(.badConfiguration, "model.\(name).\(field) is not set.", nextStep: nextStep)
    }
}
