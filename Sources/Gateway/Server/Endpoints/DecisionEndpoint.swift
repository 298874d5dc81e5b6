import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The endpoints that show who has approved what in a run, and what a reset of it would repeat.
struct DecisionEndpoint: Sendable {
    private static let positions = 0...Int(Int32.max)
    /// The number of log entries on a page. A decision takes two.
    private static let pageSize = 400

    let limits: GatewayLimits

    func add(to routes: inout Routes) {
        routes.get(
            "/v1/workflows/{id}/decisions",
            Endpoint(
                "decisions", summary: "Lists the approval decisions of a workflow and its descendants, oldest first.",
                for: .readWorkflows, or: GatewayAPI.readers,
                parameters: [
                    .number(
                        "after", "The `next` cursor of the previous page.", in: DecisionEndpoint.positions, default: 0)
                ]), handler: decisions)
        routes.get(
            "/v1/workflows/{id}/steps/{step}/reset-preview",
            Endpoint(
                "previewReset",
                summary:
                    "Returns the earlier decisions, and the side effects that a reset or fork from a step could repeat.",
                for: .manageWorkflows, parameters: [.flag("fork", "Whether to preview a fork instead of a reset.")]),
            handler: previewReset)
    }

    private func decisions(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.DecisionList> {
        let id = try context.workflowID(isChange: false)
        let first = try QueryParameters(request.uri.query, known: ["after"])
            .number("after", in: DecisionEndpoint.positions, default: 0)
        // The log of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await context.calls.status(of: id, timeout: limits.callTimeout * 2)
        let (decisions, next) = try await context.cluster.grain(WorkflowGrain.self, key: id)
            .decisions(from: first, limit: DecisionEndpoint.pageSize)
        return try Reply(API.DecisionList(decisions: decisions.map(API.PastDecision.init), next: next))
    }

    private func previewReset(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.ResetPreview> {
        let id = try context.workflowID(isChange: false)
        let step = try context.pathParameter("step")
        let preview =
            if try QueryParameters(request.uri.query, known: ["fork"]).flag("fork") {
                try await context.cluster.previewFork(of: id, from: step)
            } else {
                try await context.cluster.previewReset(of: id, to: step)
            }
        return try Reply(API.ResetPreview(preview))
    }
}
