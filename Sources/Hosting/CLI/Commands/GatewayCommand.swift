import ArgumentParser
import OrchestraAssembly
import OrchestraNode

/// `orchestra gateway`: runs a node that serves the HTTP API.
struct GatewayCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "gateway",
        abstract: "Run one gateway, which serves the HTTP API and the web UI.",
        discussion: """
              \(commandName) gateway --listen 0.0.0.0:8080 --seed silo-1:7600 --listen-node 0.0.0.0:0 \\
                --kafka kafka:9092 --registry http://registry:8081
            """)

    @Option(help: ArgumentHelp("The address of the HTTP API (gateway.listen).", valueName: "host:port"))
    var listen: String?

    @Option(
        help: ArgumentHelp(
            "The silos to use as seeds, separated by commas. Equivalent to --seed (gateway.silos).",
            valueName: "host:port,…"))
    var silos: String?

    @OptionGroup(title: "Node") var node: NodeOptions
    @OptionGroup(title: "Node") var client: ClientNodeOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions
    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(visibility: .hidden) var supervision: SupervisionOptions

    func run(_ application: AssembledApplication) async throws {
        let flags =
            connections.flags + node.flags + client.flags + [
                .init(ConfigurationKeys.gatewayListen, spelling: "--listen", value: listen),
                .init(ConfigurationKeys.gatewaySilos, spelling: "--silos", value: silos),
            ]
        try await NodeProcess.run(
            role: "gateway", supervision: supervision, load: { try options.load(flags) },
            build: { try Node.gateway(of: application, $0) })
    }
}
