import ArgumentParser
import Logging
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraNode
import OrchestraSilo

/// `orchestra recover`: lets a cluster serve again after a topic or the schema registry was damaged.
struct RecoverCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "recover",
        abstract: "Recover from a deleted, recreated or truncated topic, or from a replaced schema registry.",
        discussion: """
            Without options, it lists the damage and changes nothing. The exit status is 1 while damage remains.
            Kafka and the registry must be running. See "Recover from Kafka accidents" in docs/operations/running-a-cluster.md.

              \(commandName) recover
              \(commandName) recover --accept-loss workflow-start-events
              \(commandName) recover --restore-schemas
            """)

    @Option(
        name: .customLong("accept-loss"), parsing: .singleValue,
        help: ArgumentHelp(
            "Continue with what a damaged topic contains now, and create it if it is missing. The value `registry` "
                + "abandons the schemas that the registry has lost. May be repeated.", valueName: "topic"))
    var losses: [String] = []

    @Flag(help: "Import the cluster's schemas into the registry under their original IDs.")
    var restoreSchemas = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions

    func run() async throws {
        let configuration = try options.load()
        let damage = try await IntegrityMonitor.with(configuration, isWritable: true) { monitor in
            if restoreSchemas { Console.print("Restored \(try await monitor.restoreSchemas()) schemas.") }
            for name in losses { Console.print(try await accept(name, monitor: monitor, configuration: configuration)) }
            try await monitor.check()
            return monitor.status.damage
        }
        guard !damage.isEmpty else { return Console.print("The topics and the schema registry are intact.") }
        for item in damage { Console.print(item.error(configuration.clusterNames).consoleText) }
        throw CommandFailure()
    }

    private func accept(
        _ name: String, monitor: IntegrityMonitor, configuration: ResolvedConfiguration
    ) async throws -> String {
        guard name != "registry" else {
            return "Accepted the loss of \(try await monitor.acceptLossOfSchemas()) schemas."
        }
        let wasDamaged = try await monitor.acceptLoss(
            of: name, partitionCount: Int32(configuration[ConfigurationKeys.siloPartitions]),
            replicationFactor: Int16(configuration[ConfigurationKeys.topicReplication]))
        return wasDamaged ? "Accepted the loss in \(name)." : "No loss was found in \(name), so nothing was changed."
    }
}

extension IntegrityMonitor {
    /// Runs `body` with a monitor for the configured cluster, or for the cluster that runs on the data directory.
    static func with<Value>(
        _ configuration: ResolvedConfiguration, isWritable: Bool = false,
        _ body: (IntegrityMonitor) async throws -> Value
    ) async throws -> Value {
        let logger = Logger(label: "recover") { _ in SwiftLogNoOpLogHandler() }
        let context = NodeContext(role: "recover", configuration: configuration, logger: logger)
        let running = ClusterState.ifRunning(on: context.directory)
        var kafka = context.kafka
        if configuration.optional(ConfigurationKeys.kafkaBootstrapServers) == nil, let running {
            kafka.bootstrapServers = running.kafka
        }
        let http = HTTPClient()
        let url = configuration.optional(ConfigurationKeys.registryURL) ?? running?.registry
        var monitor: IntegrityMonitor?
        let result: Result<Value, any Error>
        do {
            let made = try IntegrityMonitor(
                kafka, registry: SchemaRegistryClient(configuration, http: http, url: url), isWritable: isWritable,
                logger: logger)
            monitor = made
            result = .success(try await body(made))
        } catch {
            result = .failure(error)
        }
        await monitor?.close()
        await http.close()
        return try result.get()
    }
}
