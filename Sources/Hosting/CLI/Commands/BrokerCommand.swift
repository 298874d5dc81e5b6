import ArgumentParser
import OrchestraAssembly
import OrchestraNode

/// `orchestra broker`: runs the local Kafka-compatible broker and schema registry.
struct BrokerCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "broker",
        abstract: "Run a durable, single-node broker and schema registry for development.",
        discussion: """
            The broker implements the Kafka protocol, so kcat and other Kafka clients can connect to it. In production,
            use Apache Kafka and a production schema registry.

              \(commandName) broker --data-dir .orchestra --listen 127.0.0.1:9092
              kcat -b 127.0.0.1:9092 -L

            Acknowledged writes survive a process crash. With --fsync, they also survive a power failure.
            """,
        subcommands: [BrokerCheckCommand.self])

    @Option(help: ArgumentHelp("The address for Kafka connections (broker.listen).", valueName: "host:port"))
    var listen: String?

    @Option(help: ArgumentHelp("The schema registry's address (registry.listen).", valueName: "host:port"))
    var registryListen: String?

    @Option(help: ArgumentHelp("The address that serves GET /metrics (admin.listen).", valueName: "host:port"))
    var adminListen: String?

    @Flag(help: "Flush each commit to disk before it is acknowledged (broker.fsync).")
    var fsync = false

    @Flag(name: .customLong("no-kafka"), help: "Run only the schema registry, for use with your own Kafka.")
    var withoutKafka = false

    @Flag(name: .customLong("no-registry"), help: "Run only the broker.")
    var withoutRegistry = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(visibility: .hidden) var supervision: SupervisionOptions

    mutating func validate() throws {
        guard !withoutKafka || !withoutRegistry else {
            throw ValidationError("With both --no-kafka and --no-registry, there is nothing to run.")
        }
    }

    func run(_ application: AssembledApplication) async throws {
        let flags: [ConfigurationFlag?] = [
            .init(ConfigurationKeys.brokerListen, spelling: "--listen", value: listen),
            .init(ConfigurationKeys.brokerFsync, spelling: "--fsync", value: fsync ? "on" : nil),
            .init(ConfigurationKeys.registryListen, spelling: "--registry-listen", value: registryListen),
            .init(ConfigurationKeys.adminListen, spelling: "--admin-listen", value: adminListen),
        ]
        try await NodeProcess.run(
            role: "broker", supervision: supervision, load: { try options.load(flags) },
            build: { try Node.broker(of: application, $0, runsKafka: !withoutKafka, runsRegistry: !withoutRegistry) })
    }
}
