import ArgumentParser
import CoreFoundation
import Foundation
import Logging
import OrchestraCore
import OrchestraNode

/// The flags of every command that reads configuration.
struct ConfigurationOptions: ParsableArguments {
    @Option(
        name: .customLong("config"), help: ArgumentHelp("Read this file instead of orchestra.json.", valueName: "file"))
    var configurationFile: String?

    @Option(
        name: .customLong("set"), parsing: .singleValue,
        help: ArgumentHelp(
            "Set any key, for example --set silo.partitions=32. May be repeated.", valueName: "key=value"))
    var assignments: [String] = []

    @Option(help: ArgumentHelp("The directory of the local cluster (data.dir).", valueName: "directory"))
    var dataDir: String?

    @Option(
        help: ArgumentHelp("trace, debug, info, notice, warning, error or critical (log.level).", valueName: "level"))
    var logLevel: String?

    @Option(help: ArgumentHelp("human or json (log.format).", valueName: "format"))
    var logFormat: String?

    mutating func validate() throws {
        for assignment in assignments where !assignment.dropFirst().contains("=") || assignment.hasPrefix("=") {
            // Show only the key, because the rest may be a secret.
            let key = assignment.prefix { $0.isLetter || $0.isNumber || $0 == "." }
            throw ValidationError("--set \(key) is invalid. Use key=value, for example --set silo.partitions=32.")
        }
    }

    /// Loads the configuration.
    ///
    /// - Parameter flags: The command's own flags. Flags that were not passed are `nil`.
    func load(_ flags: [ConfigurationFlag?] = []) throws(ConfigurationProblems) -> ResolvedConfiguration {
        var all = assignments.map { assignment in
            let parts = assignment.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            return ConfigurationFlag(key: String(parts[0]), spelling: "--set", text: String(parts[1]))
        }
        all += [
            .init(ConfigurationKeys.dataDirectory, spelling: "--data-dir", value: dataDir),
            .init(ConfigurationKeys.logLevel, spelling: "--log-level", value: logLevel),
            .init(ConfigurationKeys.logFormat, spelling: "--log-format", value: logFormat),
        ].compactMap { $0 }
        all += flags.compactMap { $0 }
        return try ConfigurationLoader(flags: all, file: configurationFile).load()
    }

    /// The arguments that a child process needs, together with ``inheritedEnvironment``, to load the same
    /// configuration.
    var inheritedArguments: [String] { configurationFile.map { ["--config", $0] } ?? [] }

    /// The `--set` values as environment variables. They may be secrets, and other users of the machine can read
    /// command lines.
    var inheritedEnvironment: [String: String] {
        var variables: [String: String] = [:]
        for assignment in assignments {
            let parts = assignment.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            variables[ConfigurationKeyDescription.environmentName(of: String(parts[0]))] = String(parts[1])
        }
        return variables
    }
}

extension String {
    /// Checks that the string is valid JSON.
    ///
    /// - Parameter name: The argument's name in the error message.
    /// - Throws: A `ValidationError` with the position of the syntax error.
    func validateJSON(_ name: String) throws {
        do throws(JSONParseError) {
            _ = try JSONValue(parsing: self)
        } catch {
            throw ValidationError("\(name) is not valid JSON: \(error)")
        }
    }
}

extension ConfigurationFlag {
    /// Creates a flag for `key`, or returns `nil` if the flag was not passed.
    init?(_ key: ConfigurationKey<some Sendable>, spelling: String, value text: String?) {
        guard let text else { return nil }
        self.init(key: key.description.name, spelling: spelling, text: text)
    }
}

/// The addresses of Kafka and the schema registry.
struct ConnectionOptions: ParsableArguments {
    @Option(help: ArgumentHelp("The Kafka cluster, host:port,… (kafka.bootstrap.servers).", valueName: "servers"))
    var kafka: String?

    @Option(help: ArgumentHelp("The schema registry (registry.url).", valueName: "url"))
    var registry: String?

    var flags: [ConfigurationFlag?] {
        [
            .init(ConfigurationKeys.kafkaBootstrapServers, spelling: "--kafka", value: kafka),
            .init(ConfigurationKeys.registryURL, spelling: "--registry", value: registry),
        ]
    }
}

/// The hidden options with which `up` starts a node.
struct SupervisionOptions: ParsableArguments {
    @Flag(help: .hidden)
    var supervised = false

    /// Returns the link to the supervisor, or `nil` if the node is not supervised. Call this first, so that all later
    /// failures can be reported.
    ///
    /// - Throws: A `ValidationError` if `--supervised` was passed without a supervisor.
    func link() throws -> SupervisorLink? {
        guard supervised else { return nil }
        guard let link = SupervisorLink.takingStandardInput() else {
            throw ValidationError("--supervised is reserved for nodes that `up` starts. Omit it.")
        }
        return link
    }
}
