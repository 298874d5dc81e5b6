import HTTPTypes
import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels

/// The endpoints that list, pause and resume the agents' tools.
struct ToolEndpoint: Sendable {
    let agents: [Agent]

    func add(to routes: inout Routes) {
        routes.get(
            "/v1/tools",
            Endpoint(
                "tools",
                summary: "Lists the agents with instructions, the schemas of their tools, and the paused tools.",
                for: .readWorkflows, or: [.manageWorkflows, .decide]), handler: list)
        let name = Endpoint.Parameter.text("name", "The tool's name.", pattern: "^[A-Za-z0-9._-]{1,100}$")
        routes.post(
            "/v1/tools/{name}/pause",
            Endpoint(
                "tool.pause", summary: "Pauses a tool for the whole cluster. Its calls wait until it is resumed.",
                for: .operateCluster, parameters: [name], status: .noContent)
        ) { (body: API.PauseRequest, _, context) in
            try await context.cluster.pauseTool(context.pathParameter("name"), reason: body.reason)
            return NoContent()
        }
        routes.post(
            "/v1/tools/{name}/resume",
            Endpoint(
                "tool.resume", summary: "Resumes a paused tool.", for: .operateCluster, parameters: [name],
                status: .noContent)
        ) { (_: API.Empty, _, context) in
            try await context.cluster.resumeTool(context.pathParameter("name"))
            return NoContent()
        }
    }

    private func list(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.ToolList> {
        let pauses = try await context.cluster.pausedTools()
        let described = agents.filter(\.hasInstructions).map { agent in
            let tools = agent.ownTools.map {
                API.ToolList.Tool(name: $0.name, description: $0.description, parameters: $0.parameters)
            }
            return API.ToolList.Agent(name: agent.name, description: agent.description, tools: tools)
        }
        let paused = pauses.map { API.ToolList.Pause(tool: $0.tool, reason: $0.reason, since: $0.since) }
        return try Reply(API.ToolList(agents: described, paused: paused))
    }
}
