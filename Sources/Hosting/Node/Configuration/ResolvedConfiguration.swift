import Configuration
import Foundation
import OrchestraAgents
import OrchestraCore

/// The effective configuration, with the value and the source of every key.
///
/// Flags have the highest precedence, followed by `ORCHESTRA_*` variables, the file and the defaults. Loading validates
/// every value in every source, including overridden values, and reports all problems together.
package struct ResolvedConfiguration: Sendable {
    /// One key with its value.
    package struct Setting: Sendable {
        package var description: ConfigurationKeyDescription
        /// The value in text form, or `nil` if the key is not set.
        var text: String?
        /// The value's source, such as "default", "flag --kafka" or "orchestra.json".
        package var source: String

        /// The value with secrets redacted, for display and logs.
        package var displayText: String? {
            text.map { ResolvedConfiguration.display($0, of: description) }
        }
    }

    /// The fixed keys in table order, followed by the family keys sorted by name.
    package private(set) var settings: [Setting]
    /// The configuration file that was read, if there is one.
    let filePath: String?

    /// Merges `layers`, which are ordered from highest to lowest precedence.
    ///
    /// - Throws: ``ConfigurationProblems`` with every unknown key and every invalid value.
    init(layers: [ConfigurationLayer], filePath: String?) throws(ConfigurationProblems) {
        var problems = layers.flatMap(Self.unknownEntries(in:))
        settings = []
        self.filePath = filePath
        let names = Set(layers.flatMap(\.entries).map(\.key)).sorted()
        for description in ConfigurationKeys.all + names.compactMap({ Self.family(of: $0)?.description(of: $0) }) {
            var setting = Setting(description: description, text: description.defaultText, source: "default")
            // Start with the lowest precedence, so that the highest is applied last.
            for layer in layers.reversed() {
                guard let entry = layer.entries.last(where: { $0.key == description.name }) else { continue }
                do {
                    setting.text = try layer.text(of: entry, as: description)
                    setting.source = layer.sourceName(of: entry)
                } catch {
                    problems.append(error)
                }
            }
            settings.append(setting)
        }
        guard problems.isEmpty else { throw ConfigurationProblems(messages: problems.map(\.message)) }
    }

    /// The value of a key that has a default.
    package subscript<Value>(key: ConfigurationKey<Value>) -> Value {
        guard let value = optional(key) else {
            preconditionFailure("\(key.description.name) has no default. Read it with optional(_:).")
        }
        return value
    }

    /// Returns the value of a key, or `nil` if it is not set.
    package func optional<Value>(_ key: ConfigurationKey<Value>) -> Value? {
        guard let setting = settings.first(where: { $0.description.name == key.description.name }) else {
            preconditionFailure("\(key.description.name) is not a property of ConfigurationKeys.")
        }
        return setting.text.map { text in
            guard let value = key.parse(text) else {
                preconditionFailure("\(key.description.name)=\(text) passed validation but cannot be parsed.")
            }
            return value
        }
    }

    package func source(of key: ConfigurationKey<some Sendable>) -> String {
        settings.first { $0.description.name == key.description.name }?.source ?? "default"
    }

    /// The values that are set for a family, keyed by name without the family's prefix.
    subscript(family: ConfigurationKeys.Family) -> [String: String] {
        var values: [String: String] = [:]
        for setting in settings where family.contains(setting.description.name) {
            values[String(setting.description.name.dropFirst(family.prefix.count))] = setting.text
        }
        return values
    }

    private static func family(of key: String) -> ConfigurationKeys.Family? {
        ConfigurationKeys.families.first { $0.contains(key) }
    }

    private static func unknownEntries(in layer: ConfigurationLayer) -> [ConfigurationProblem] {
        let known = Set(ConfigurationKeys.all.map(\.name))
        return layer.entries.filter { !known.contains($0.key) && family(of: $0.key) == nil }.map { entry in
            ConfigurationProblem(unknown: entry, in: layer)
        }
    }

    /// Returns a value with all of its secrets redacted.
    static func display(_ text: String, of key: ConfigurationKeyDescription) -> String {
        if ConfigurationKeys.mcpServers.contains(key.name), !key.isSecret { return MCPServer.displayName(of: text) }
        return key.isSecret ? Secrets.placeholder : Secrets.shared.redacting(Secrets.hidingCredentials(in: text))
    }

    /// Registers the secrets in the settings and in the environment, so that errors and log lines do not repeat them.
    func registerSecrets(environment: [String: String]) {
        for setting in settings {
            guard let text = setting.text else { continue }
            if setting.description.isSecret { Secrets.shared.register(text) }
            if ConfigurationKeys.mcpServers.contains(setting.description.name) { MCPServer.registerSecrets(in: text) }
            Secrets.shared.registerCredentials(inURLs: text)
        }
        // An application's tools have credentials of their own. A variable that names a file or a URL is not itself a
        // secret.
        for (name, value) in environment where !name.hasPrefix("ORCHESTRA_") {
            Secrets.shared.registerCredentials(inURLs: value)
            guard Secrets.isSecretName(name), value.utf8.count >= 8, !value.hasPrefix("/"), !value.contains("://")
            else {
                continue
            }
            Secrets.shared.register(value)
        }
    }
}

extension ConfigurationLayer {
    /// Validates an entry's value and returns its text form.
    fileprivate func text(
        of entry: Entry, as description: ConfigurationKeyDescription
    ) throws(ConfigurationProblem) -> String {
        let isProperty = [ConfigurationKeys.kafkaProperties, ConfigurationKeys.extensions].contains {
            $0.contains(description.name)
        }
        if let fileType = entry.fileType, fileType != description.fileType.rawValue {
            // librdkafka expects strings, but users naturally write 10 or true in JSON.
            let isCount = ["quota.", "model."].contains(where: description.name.hasPrefix) && fileType == "integer"
            guard isCount || fileType == "object" || isProperty && ["integer", "number", "boolean"].contains(fileType)
            else {
                throw ConfigurationProblem(bad: entry, in: self, description)
            }
            return entry.text
        }
        let type: ConfigType = entry.fileType != nil && description.fileType == .integer ? .int : .string
        let found = try? snapshot.value(forKey: AbsoluteConfigKey(description.name.components), type: type)
        let text: String
        switch found?.value?.content {
        case .string(let value): text = value
        case .int(let value): text = "\(value)"
        default: throw ConfigurationProblem(bad: entry, in: self, description)
        }
        guard description.isAllowed(text) else { throw ConfigurationProblem(bad: entry, in: self, description) }
        return text
    }
}
