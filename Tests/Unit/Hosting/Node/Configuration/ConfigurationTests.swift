import Foundation
import Orchestra
import OrchestraTestSupport
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests the precedence and the validation of the three configuration sources.
@Suite struct ConfigurationTests {
    private func load(
        flags: [ConfigurationFlag] = [], environment: [String: String] = [:], file: String? = nil
    ) throws -> ResolvedConfiguration {
        var layers = [ConfigurationLayer(flags: flags), ConfigurationLayer(environment: environment)]
        if let file { layers.append(try ConfigurationLayer(file: "orchestra.json", json: Data(file.utf8))) }
        return try ResolvedConfiguration(layers: layers, filePath: nil)
    }

    private func problems(
        flags: [ConfigurationFlag] = [], environment: [String: String] = [:], file: String? = nil
    ) -> [String] {
        do {
            _ = try load(flags: flags, environment: environment, file: file)
            return []
        } catch let problems as ConfigurationProblems {
            return problems.messages
        } catch {
            return ["\(error)"]
        }
    }

    // MARK: Precedence

    @Test func usesDefaultsWhenNothingIsSet() throws {
        let configuration = try load()
        #expect(configuration[ConfigurationKeys.siloPartitions] == 16)
        #expect(configuration[ConfigurationKeys.dataDirectory] == ".orchestra")
        #expect(configuration[ConfigurationKeys.siloRestoreRate] == 128 << 20)
        #expect(configuration.optional(ConfigurationKeys.kafkaBootstrapServers) == nil)
        #expect(configuration.source(of: ConfigurationKeys.siloPartitions) == "default")
    }

    @Test func flagsOverrideEnvironmentWhichOverridesFile() throws {
        let flag = ConfigurationFlag(key: "log.level", spelling: "--log-level", text: "error")
        let environment = ["ORCHESTRA_LOG_LEVEL": "debug", "ORCHESTRA_SILO_PARTITIONS": "8", "PATH": "/bin"]
        let file = #"{"log": {"level": "trace", "format": "json"}, "silo": {"partitions": 4}}"#
        let configuration = try load(flags: [flag], environment: environment, file: file)
        #expect(configuration[ConfigurationKeys.logLevel] == "error")
        #expect(configuration.source(of: ConfigurationKeys.logLevel) == "flag --log-level")
        #expect(configuration[ConfigurationKeys.siloPartitions] == 8)
        #expect(
            configuration.source(of: ConfigurationKeys.siloPartitions)
                == "environment variable ORCHESTRA_SILO_PARTITIONS")
        #expect(configuration[ConfigurationKeys.logFormat] == "json")
        #expect(configuration.source(of: ConfigurationKeys.logFormat) == "orchestra.json")
    }

    @Test func readsModelSettingsFromEverySource() throws {
        let configuration = try load(
            environment: [
                "ORCHESTRA_MODEL_MY_MODEL_TIMEOUT_IDLE": "5s", "ORCHESTRA_MODEL_MY_MODEL_KEY": "model-secret",
            ],
            file: #"{"model": {"my-model": {"window": 8192, "options": {"top_k": 5}}}}"#)
        #expect(
            configuration[ConfigurationKeys.models] == [
                "my-model.timeout.idle": "5s", "my-model.key": "model-secret", "my-model.window": "8192",
                "my-model.options": #"{"top_k":5}"#,
            ])
        #expect(!configuration.settings.contains { $0.displayText == "model-secret" })
    }

    @Test func lastFlagWins() throws {
        let flags = ["1", "2"].map { ConfigurationFlag(key: "silo.partitions", spelling: "--set", text: $0) }
        #expect(try load(flags: flags)[ConfigurationKeys.siloPartitions] == 2)
    }

    @Test func dottedAndNestedKeysAreEquivalent() throws {
        for file in [#"{"kafka.bootstrap.servers": "a:1"}"#, #"{"kafka": {"bootstrap": {"servers": "a:1"}}}"#] {
            #expect(try load(file: file).optional(ConfigurationKeys.kafkaBootstrapServers) == "a:1")
        }
    }

    @Test func mergesKafkaPropertiesFromAllSources() throws {
        let configuration = try load(
            flags: [.init(key: "kafka.properties.client.rack", spelling: "--set", text: "r1")],
            environment: ["ORCHESTRA_KAFKA_PROPERTIES_SECURITY_PROTOCOL": "SASL_SSL"],
            file:
                #"{"kafka": {"properties": {"sasl.password": "hidden", "linger.ms": 5, "enable.metrics.push": false}}}"#
        )
        #expect(
            configuration[ConfigurationKeys.kafkaProperties] == [
                "client.rack": "r1", "security.protocol": "SASL_SSL", "sasl.password": "hidden", "linger.ms": "5",
                "enable.metrics.push": "false",
            ])
    }

    // MARK: Secrets

    @Test func redactsSecretsInDisplayedValues() throws {
        let configuration = try load(
            environment: [
                "ORCHESTRA_REGISTRY_PASSWORD": "hidden-1", "ORCHESTRA_REGISTRY_URL": "https://me:hidden-2@host:1/x@y",
                "ORCHESTRA_KAFKA_PROPERTIES_SASL_PASSWORD": "hidden-3",
            ])
        let shown = configuration.settings.compactMap(\.displayText)
        #expect(!shown.contains { $0.contains("hidden") })
        #expect(shown.contains("https://(secret)@y"), "A password can contain a slash, so the last @ counts.")
        #expect(configuration.optional(ConfigurationKeys.registryPassword) == "hidden-1")
    }

    @Test func omitsInvalidSecretFromError() {
        let messages = problems(file: #"{"registry": {"password": 12345}}"#)
        #expect(messages.count == 1)
        #expect(messages[0].contains("registry.password"))
        #expect(!messages[0].contains("12345"))
    }

    // MARK: Errors

    @Test func unknownKeyErrorNamesSourceAndSuggestion() {
        let inFile = problems(file: #"{"silo": {"partition": 3}}"#)
        let list = "Run `\(commandName) config --describe` to list the valid keys."
        #expect(
            inFile == [
                "Unknown key silo.partition (from orchestra.json). Did you mean silo.partitions? "
                    + list
            ])
        let inFlag = problems(flags: [.init(key: "log.levle", spelling: "--set", text: "info")])
        #expect(
            inFlag == [
                "Unknown key log.levle (from flag --set). Did you mean log.level? " + list
            ])
        let variable = problems(environment: ["ORCHESTRA_LOG_LEVELS": "info"])
        #expect(
            variable == [
                "Unknown environment variable ORCHESTRA_LOG_LEVELS. "
                    + "Did you mean ORCHESTRA_LOG_LEVEL? " + list
            ])
        let strange = problems(environment: ["ORCHESTRA_ZZZZZZZZZZZZZZZZ": "1"])
        #expect(
            strange == ["Unknown environment variable ORCHESTRA_ZZZZZZZZZZZZZZZZ. " + list])
        let secret = problems(environment: ["ORCHESTRA_REGISTRY_PASWORD": "hidden", "ORCHESTRA_API_TOKEN": "hidden"])
        #expect(secret.count == 2 && !secret.contains { $0.contains("hidden") }, "\(secret)")
    }

    @Test(arguments: [
        ("https://id.example.com/keys", true), ("http://127.0.0.1:8080/keys", true), ("http://localhost/keys", true),
        ("/etc/keys.json", true), ("http://id.example.com/keys", false), ("http://127.example.com/keys", false),
        ("http://127.0.0.1:80@example.com/keys", false), ("ftp://localhost/keys", false),
    ])
    func requiresHTTPSForRemoteJWKS(location: String, isAllowed: Bool) {
        #expect(problems(environment: ["ORCHESTRA_GATEWAY_JWT_KEYS": location]).isEmpty == isAllowed)
    }

    @Test func acceptsConfigFileVariable() {
        #expect(problems(environment: ["ORCHESTRA_CONFIG": "x.json"]) == [])
    }

    @Test(arguments: [
        ("silo.partitions", "0", "an integer from 1 to 1024"), ("silo.partitions", "many", "an integer"),
        ("silo.partitions", "", "an integer"), ("log.level", "loud", "one of trace, debug"),
        ("gateway.listen", "8080", "host:port"), ("gateway.listen", "localhost:70000", "host:port"),
        ("gateway.silos", "a:1,,b:2", "host:port, or several"), ("registry.url", "registry:8081", "a URL"),
        ("kafka.bootstrap.servers", "broker", "host:port"), ("node.id", "a b", "1 to 64"),
        ("data.dir", "", "a directory"), ("silo.idle.time", "5", "from 1s to 366d"),
    ])
    func invalidValueErrorListsAllowedValues(key: String, value: String, allowed: String) throws {
        let variable = "ORCHESTRA_" + key.uppercased().replacing(".", with: "_")
        let message = try #require(problems(environment: [variable: value]).first)
        #expect(message.hasPrefix("\(key) (from environment variable \(variable)) cannot be \"\(value)\". Expected "))
        #expect(message.contains(allowed))
        let flag = try #require(problems(flags: [.init(key: key, spelling: "--set", text: value)]).first)
        #expect(flag.contains("(from flag --set)"))
    }

    @Test(arguments: [
        (#"{"silo": {"partitions": "16"}}"#, "the text \"16\""),
        (#"{"silo": {"partitions": true}}"#, "the boolean true"),
        (#"{"silo": {"partitions": 1.5}}"#, "the number 1.5"), (#"{"log": {"level": 3}}"#, "the integer 3"),
        (#"{"gateway": {"silos": ["a:1"]}}"#, "the array"), (#"{"gateway": {"listen": null}}"#, "the null"),
    ])
    func rejectsWrongJSONTypeInFile(file: String, expected: String) throws {
        let message = try #require(problems(file: file).first)
        #expect(message.contains(expected))
        #expect(message.contains("(from orchestra.json)"))
    }

    @Test func reportsAllProblemsIncludingOverriddenValues() {
        // The valid flag overrides the variable. The invalid variable is still an error, because it would fail without
        // the flag.
        let messages = problems(
            flags: [.init(key: "log.level", spelling: "--log-level", text: "info")],
            environment: ["ORCHESTRA_LOG_LEVEL": "loud", "ORCHESTRA_NONSENSE": "1"], file: #"{"x": 1}"#)
        #expect(messages.count == 3)
    }

    @Test(arguments: ["", "[1]", "{", "{\"a\": }", "\u{0}"])
    func rejectsFileThatIsNotJSONObject(text: String) {
        let messages = problems(file: text)
        #expect(messages.count == 1)
        #expect(messages.first?.contains("orchestra.json is not a valid configuration file") == true)
    }

    @Test func requiresExplicitFileButNotDefaultFile() throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let directory = temporary.path
        let loader = ConfigurationLoader(environment: [:], workingDirectory: directory)
        #expect(try loader.load().filePath == nil)
        var named = loader
        named.file = "missing.json"
        let problems = #expect(throws: ConfigurationProblems.self) { try named.load() }
        #expect(problems?.messages.first?.contains("missing.json (from --config)") == true)
        try Data(#"{"log": {"level": "error"}}"#.utf8).write(to: URL(fileURLWithPath: directory + "/orchestra.json"))
        #expect(try loader.load()[ConfigurationKeys.logLevel] == "error")
    }

    // MARK: The table

    @Test func keysAreUniqueAndDefaultsAreValid() {
        let keys = ConfigurationKeys.all
        #expect(Set(keys.map(\.name)).count == keys.count)
        #expect(Set(keys.map(\.environmentName)).count == keys.count)
        for key in keys {
            if let text = key.defaultText { #expect(key.isAllowed(text), "\(key.name): the default \(text)") }
        }
    }

    @Test(arguments: [
        ("500ms", Duration.milliseconds(500)), ("30s", .seconds(30)), ("5m", .seconds(300)), ("2h", .seconds(7200)),
        ("1d", .seconds(86400)),
    ])
    func parsesDurationsWithUnits(text: String, duration: Duration) {
        #expect(Duration(configurationText: text) == duration)
    }

    @Test(arguments: ["", "5", "s", "-1s", "1.5s", "1w", "9223372036854775807d"])
    func rejectsInvalidDurations(text: String) {
        #expect(Duration(configurationText: text) == nil)
    }

    @Test func editDistanceCountsChanges() {
        #expect(editDistance("kitten", "sitting") == 3)
        #expect(editDistance("", "abc") == 3)
        #expect(editDistance("same", "same") == 0)
    }
}
