import ArgumentParser
import Foundation
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraHTTPClient
import OrchestraModels
import OrchestraNode

/// `orchestra up`: runs a complete cluster on this machine.
struct UpCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "up",
        abstract: "Run a complete cluster on this machine: broker, registry, silos, workers and gateways.",
        discussion: """
            Each node is a separate process and is restarted if it crashes. Ctrl-C stops the nodes gracefully, and a
            second Ctrl-C kills them. Data is kept in the data directory, so the next `up` resumes where this one
            stopped. If kafka.bootstrap.servers or registry.url is set, the local broker or registry is not started.

              \(commandName) up
              \(commandName) up --silos 5 --agents 4 --gateways 1
              \(commandName) up --ports auto --data-dir /tmp/try
              \(commandName) up --kafka kafka:9092 --registry http://registry:8081
            """)

    enum Ports: String, ExpressibleByArgument, CaseIterable {
        case configured, auto
    }

    @Option(help: "Whether to use the configured ports or to pick free ports automatically.")
    var ports = Ports.configured

    @Option(help: "The number of silos.")
    var silos = 3

    @Option(help: "The number of workers in each of the application's pools.")
    var agents = 2

    @Option(help: "The number of gateways.")
    var gateways = 2

    @Flag(help: "Print only one line of JSON on standard output, when the cluster is ready.")
    var json = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions

    mutating func validate() throws {
        guard (1...16).contains(silos) else { throw ValidationError("--silos must be from 1 to 16.") }
        guard (0...64).contains(agents) else { throw ValidationError("--agents must be from 0 to 64.") }
        guard (1...16).contains(gateways) else { throw ValidationError("--gateways must be from 1 to 16.") }
    }

    func run(_ application: AssembledApplication) async throws {
        // The process that reads the output can exit first, as when Ctrl-C interrupts `up | tee log`. The cluster must
        // still shut down gracefully.
        signal(SIGPIPE, SIG_IGN)
        let configuration = try options.load(connections.flags)
        let model = try configuration.models(of: application, http: HTTPClient()).summary
        let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
        try directory.make()
        let lock = try directory.lock()
        defer { withExtendedLifetime(lock) {} }
        // Remove the stale state file that a killed `up` may have left behind.
        try? FileManager.default.removeItem(atPath: directory.clusterFile)
        let plan = try ClusterPlan(
            ClusterPlan.Request(
                configuration: configuration, silos: silos, agents: agents,
                pools: application.pools, gateways: gateways,
                freePorts: ports == .auto,
                inheritedArguments: options.inheritedArguments,
                environment: ProcessInfo.processInfo.environment.merging(options.inheritedEnvironment) { $1 }))
        let reporter = ConsoleReporter(printsJSON: json, model: "\(model)", banner: StartupBanner(application))
        reporter.begin(dataDirectory: directory.path)
        try await ClusterProcess(
            plan: plan, directory: directory, reporter: reporter,
            drainTimeout: configuration[ConfigurationKeys.agentDrainTimeout]
        ).run()
        reporter.end()
    }
}
