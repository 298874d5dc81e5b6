import OrchestraAgentFiles
public import OrchestraAgents
package import OrchestraAssembly
public import OrchestraCore
import OrchestraDiscord
import OrchestraGateway
import OrchestraGrains
import OrchestraWorkflows

extension Application {
    /// Returns the application with the agents that the YAML files in a folder define.
    ///
    /// The command-line program does this for the folder `agents` in its working directory.
    ///
    /// - Parameter folder: The path of the folder. If it does not exist, no agents are added.
    /// - Throws: `OrchestraError` with `badConfiguration` for a mistake in the application or in a file. For a file,
    ///   the message names the file and the line.
    public func addingAgents(inFolder folder: String) throws(OrchestraError) -> Application {
        let existing = try AssembledApplication(self)
        var application = self
        application.agents += try AgentFiles.load(
            from: folder, alongside: existing.allAgents, takenNames: Set(existing.taskHandlers.map(\.name)))
        return application
    }

    /// Returns the application as nodes run it, with the built-in features and those of gateways.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` for a mistake in the application.
    package func assembledForNodes() throws(OrchestraError) -> AssembledApplication {
        let gateway = Application.gatewayExtensionSupport.addingGatewayExtensions([DiscordGateway.self])
        return try AssembledApplication(Application(including: [gateway, self]))
    }
}

extension AssembledApplication {
    /// Returns whether one of the application's grains consumes a topic.
    func consumes(_ topic: String) -> Bool {
        func consumes<G: Grain>(_: G.Type) -> Bool {
            G.handlers.entries.contains {
                if case .turn(_, let stream, _, _) = $0.content { stream?.topic == topic } else { false }
            }
        }
        return grains.contains { consumes($0) }
    }

    /// Returns the task handlers that a pool's workers run.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the pool has none.
    func taskHandlers(of pool: AgentPool) throws(OrchestraError) -> [TaskHandler] {
        let handlers = taskHandlers.filter { $0.pool == pool }
        guard !handlers.isEmpty else {
            throw OrchestraError(
                .badConfiguration, "This application has no agents or activities in the pool \"\(pool)\".",
                nextStep: "Set agent.pool to one of: \(pools.map(\.name).joined(separator: ", ")).")
        }
        return handlers
    }
}
