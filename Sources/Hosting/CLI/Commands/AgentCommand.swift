import ArgumentParser
import OrchestraAssembly
import OrchestraNode

/// `orchestra agent`: a worker that runs agents.
struct AgentCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "agent",
        abstract: "Run one worker, which executes agent and activity tasks from Kafka.",
        discussion: """
            A worker serves one pool. Use --pool for agents that need specific hardware or software. The settings
            agent.model and model.NAME.*, or the variables OPENAI_* and ANTHROPIC_*, select the models. Without them,
            the worker uses the built-in local model.

              \(commandName) agent --kafka kafka:9092 --registry http://registry:8081 --concurrency 32 \\
                --seed silo-1:7600 --listen-node 0.0.0.0:0
            """)

    @Option(help: ArgumentHelp("The pool that this worker serves (agent.pool).", valueName: "name"))
    var pool: String?

    @Option(
        help: ArgumentHelp("The maximum concurrent tasks per agent (agent.concurrency).", valueName: "count"))
    var concurrency: String?

    @Option(help: ArgumentHelp("A directory of prompt functions (agent.prompts).", valueName: "directory"))
    var prompts: String?

    @OptionGroup(title: "Node") var node: NodeOptions
    @OptionGroup(title: "Node") var client: ClientNodeOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions
    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(visibility: .hidden) var supervision: SupervisionOptions

    func run(_ application: AssembledApplication) async throws {
        let flags =
            connections.flags + node.flags + client.flags + [
                .init(ConfigurationKeys.agentPool, spelling: "--pool", value: pool),
                .init(ConfigurationKeys.agentConcurrency, spelling: "--concurrency", value: concurrency),
                .init(ConfigurationKeys.agentPrompts, spelling: "--prompts", value: prompts),
            ]
        try await NodeProcess.run(
            role: "agent", supervision: supervision, load: { try options.load(flags) },
            build: { try Node.worker(of: application, $0) })
    }
}
