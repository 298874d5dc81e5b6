import ArgumentParser
import OrchestraAssembly
import OrchestraNode

/// `orchestra silo`: a node that owns grains.
struct SiloCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "silo",
        abstract: "Run one silo, which owns a share of the partitions and runs their grains.",
        discussion: """
              \(commandName) silo --kafka kafka:9092 --registry http://registry:8081 --listen 0.0.0.0:7600
              \(commandName) silo --kafka kafka:9092 --registry http://registry:8081 --listen 0.0.0.0:7600 \\
                --seed silo-1:7600 --seed silo-2:7600
            """)

    @Option(help: ArgumentHelp("The address for calls from other nodes (silo.listen).", valueName: "host:port"))
    var listen: String?

    @OptionGroup(title: "Node") var node: NodeOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions
    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(visibility: .hidden) var supervision: SupervisionOptions

    func run(_ application: AssembledApplication) async throws {
        let flags =
            connections.flags + node.flags + [.init(ConfigurationKeys.siloListen, spelling: "--listen", value: listen)]
        try await NodeProcess.run(
            role: "silo", supervision: supervision, load: { try options.load(flags) },
            build: { try Node.silo(of: application, $0) })
    }
}
