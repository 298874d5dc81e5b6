import ArgumentParser
import OrchestraNode
import OrchestraTransport

/// `orchestra member`: runs a node that only takes part in cluster membership.
struct MemberCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "member",
        abstract: "Join a cluster without doing any work, to diagnose its network.",
        discussion: """
            The node does not need Kafka. It joins as a worker unless you pass --role. As a silo, it would be assigned
            partitions that it cannot serve, so use that role only in a cluster that consists of such members.

              \(commandName) member --seed silo-1:7600 --listen-node 0.0.0.0:0 --log-level debug
            """, shouldDisplay: false)

    enum Role: String, ExpressibleByArgument, CaseIterable {
        case silo, agent, gateway

        var nodeRole: NodeRole {
            switch self {
            case .silo: .silo
            case .agent: .agent
            case .gateway: .gateway
            }
        }
    }

    @Option(help: "The role with which to join.")
    var role = Role.agent

    @OptionGroup(title: "Node") var node: NodeOptions
    @OptionGroup(title: "Node") var client: ClientNodeOptions
    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(visibility: .hidden) var supervision: SupervisionOptions

    func run() async throws {
        try await NodeProcess.run(
            role: "member", supervision: supervision, load: { try options.load(node.flags + client.flags) },
            build: { try Node.member($0, role: role.nodeRole) })
    }
}
