import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraEvaluations
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// The endpoints that start evaluations, return their reports, and export runs as fixtures.
struct EvaluationEndpoint: Sendable {
    /// The application's agents.
    let agents: [Agent]
    /// The names of the task handlers, which include the scorers.
    let handlers: Set<String>

    func add(to routes: inout Routes) {
        routes.post(
            "/v1/evaluations",
            Endpoint(
                "evaluate", summary: "Starts a workflow that answers recorded messages again without running tools.",
                for: .manageWorkflows, acceptsLargeBody: true, status: .accepted), handler: start)
        routes.get(
            "/v1/evaluations/{id}",
            Endpoint(
                "evaluation", summary: "Returns an evaluation's progress and its report.", for: .readWorkflows,
                or: [.manageWorkflows]), handler: show)
        routes.get(
            "/v1/workflows/{id}/fixture",
            Endpoint(
                "fixture", summary: "Exports a workflow or a conversation as a fixture for tests.",
                for: .manageWorkflows)
        ) { _, context in
            let id = try context.workflowID(isChange: false)
            return try await Reply(context.cluster.recordedRun(of: id))
        }
    }

    private func start(_ body: API.EvaluationRequest, request: Request, context: Routes.Context) async throws
        -> Reply<API.Operation>
    {
        let cluster = context.tenantCluster
        var evaluation = Evaluation(body)
        try evaluation.checkNames(among: agents, handlers: handlers)
        if evaluation.conversations == nil, evaluation.cases == nil {
            evaluation.conversations = try await cluster.conversationIDs(
                of: evaluation.agent, matching: WorkflowFilter(),
                limit: body.last ?? Evaluation.defaultConversationCount)
        }
        context.audit?.note(["agent": evaluation.agent])
        return try await Reply(operation: cluster.evaluate(evaluation).id)
    }

    private func show(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.EvaluationStatus> {
        let id = try context.workflowID(isChange: false)
        let evaluation = try context.cluster.workflow(Evaluation.self, id: id)
        let status = try await evaluation.status()
        guard status.workflow == Evaluation.name else {
            throw Problem(
                .notFound, code: "notFound", detail: "The workflow \"\(id.prefix(100))\" is not an evaluation.")
        }
        let output = try await context.cluster.blobs(of: id).resolve(status.output ?? "null")
        let progress = try await evaluation.query("progress", as: Evaluation.Progress.self)
        var document = API.EvaluationStatus(
            workflow: API.Workflow(summarizing: status), results: .init(progress: progress, report: nil)
        ).json
        // `.number` is encoded verbatim, so it can embed the stored report without parsing it.
        document.set("report", .number(output))
        return Reply(encoded: .json(.ok, document))
    }
}
