import HTTPTypes
import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels

/// The endpoints that list, pause and resume the agents' tools.
struct ToolEndpoint: Sendable {
    let services: UserServices
    let agents: [Agent]

    private var cluster: OrchestraClient { services.calls.cluster }

    func add(to routes: inout Routes) {
        routes.get(
            "/v1/tools",
            Endpoint(
                "tools",
                summary: "Lists the agents with instructions, the schemas of their tools, and the paused tools.",
                for: .readWorkflows, or: [.manageWorkflows, .decide], answer: ["type": "object"]), handler: list)
        let name = Endpoint.Parameter.text("name", "The tool's name.", pattern: "^[A-Za-z0-9._-]{1,100}$")
        let reason: JSONValue = ["type": ["string", "null"], "maxLength": 500]
        routes.post(
            "/v1/tools/{name}/pause",
            Endpoint(
                "tool.pause", summary: "Pauses a tool for the whole cluster. Its calls wait until it is resumed.",
                for: .operateCluster, parameters: [name],
                body: APISchemas.object([("reason", reason)], required: [], isClosed: true),
                needsBody: false, status: .noContent)
        ) { request, context in
            try await services.bodies.members(["reason"], of: request, context: context) { body in
                try await cluster.pauseTool(context.pathParameter("name"), reason: body.text("reason"))
                return Response(status: .noContent)
            }
        }
        routes.post(
            "/v1/tools/{name}/resume",
            Endpoint(
                "tool.resume", summary: "Resumes a paused tool.", for: .operateCluster, parameters: [name],
                status: .noContent)
        ) { request, context in
            try await services.bodies.members([], of: request, context: context) { _ in
                try await cluster.resumeTool(context.pathParameter("name"))
                return Response(status: .noContent)
            }
        }
    }

    private func list(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let pauses = try await services.bodies.admit(context) { try await cluster.pausedTools() }
        let described = agents.filter(\.hasInstructions).map { agent -> JSONValue in
            let tools = agent.ownTools.map { tool -> JSONValue in
                ["name": .string(tool.name), "description": .string(tool.description), "parameters": tool.parameters]
            }
            return ["name": .string(agent.name), "description": .string(agent.description), "tools": .array(tools)]
        }
        let paused = pauses.map { pause -> JSONValue in
            ["tool": .string(pause.tool), "reason": .string(pause.reason), "since": .time(pause.since)]
        }
        return .json(.ok, ["agents": .array(described), "paused": .array(paused)])
    }
}
