import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraEvaluations
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// The endpoints that start evaluations, return their reports, and export runs as fixtures.
struct EvaluationEndpoint: Sendable {
    let services: UserServices
    /// The application's agents and activities.
    let agents: [Agent]
    /// The names of the task handlers, which include the scorers.
    let handlers: Set<String>

    private var bodies: RequestBodies { services.bodies }

    func add(to routes: inout Routes) {
        routes.post(
            "/v1/evaluations",
            Endpoint(
                "evaluate", summary: "Starts a workflow that answers recorded messages again without running tools.",
                for: .manageWorkflows, body: .reference("Evaluation"), status: .accepted,
                answer: .reference("Operation")), handler: start)
        routes.get(
            "/v1/evaluations/{id}",
            Endpoint(
                "evaluation", summary: "Returns an evaluation's progress and its report.", for: .readWorkflows,
                or: [.manageWorkflows], answer: ["type": "object"]), handler: show)
        routes.get(
            "/v1/workflows/{id}/fixture",
            Endpoint(
                "fixture", summary: "Exports a workflow or a conversation as a fixture for tests.",
                for: .manageWorkflows,
                answer: ["type": "object"])
        ) { _, context in
            let id = try context.workflowID(isChange: false)
            let cluster = services.calls.from(context).cluster
            return try await bodies.admit(context) {
                .json(.ok, text: Array(try MessageCoding.encode(await cluster.recordedRun(of: id))))
            }
        }
    }

    private func start(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let members = APISchemas.evaluationMembers.map(\.0)
        return try await bodies.members(members, of: request, context: context, mayBeLarge: true) { body in
            let cluster = services.calls.cluster.acting(as: context.caller, in: context.principal.tenant)
            var evaluation = try EvaluationEndpoint.evaluation(body)
            let last = try body.decode(Int?.self, "last") ?? Evaluation.defaultConversationCount
            guard (1...Evaluation.maximumCases).contains(last) else {
                throw Problem.invalid("\"last\" is out of range.", "Use 1 to \(Evaluation.maximumCases).")
            }
            try evaluation.checkNames(among: agents, handlers: handlers)
            if evaluation.conversations == nil, evaluation.cases == nil {
                evaluation.conversations = try await cluster.conversationIDs(
                    of: evaluation.agent, matching: WorkflowFilter(), limit: last)
            }
            context.audit?.note(["agent": evaluation.agent])
            try await services.admission.checkQuota(
                context.principal.tenant.key(Evaluation.name), size: 0, services.calls.from(context))
            let id = try await cluster.evaluate(evaluation).id
            var response = Response.json(.accepted, ["workflowId": .string(id)])
            response.locate(workflow: id)
            return response
        }
    }

    private static func evaluation(_ body: [String: JSONValue]) throws(Problem) -> Evaluation {
        var evaluation = Evaluation(
            agent: try body.decode(String.self, "agent"),
            conversations: try body.decode([String]?.self, "conversations"),
            cases: try body.decode([EvaluationCase]?.self, "cases"))
        evaluation.instructions = try body.text("instructions")
        evaluation.input = try body.text("input")
        evaluation.model = try body.text("model")
        evaluation.candidate = try body.text("candidate")
        evaluation.rubric = try body.text("rubric")
        evaluation.judgeModel = try body.text("judgeModel")
        evaluation.scorers = try body.decode([String]?.self, "scorers")
        evaluation.concurrency = try body.decode(Int?.self, "concurrency")
        guard let budget = try body.decode(Double?.self, "budget") else { return evaluation }
        guard (1e-6...1e9).contains(budget) else {
            throw Problem.invalid("\"budget\" is out of range.", "Use 0.000001 to 1000000000.")
        }
        evaluation.budget = .units(budget)
        return evaluation
    }

    private func show(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: false)
        let evaluation = try services.calls.from(context).cluster.workflow(Evaluation.self, id: id)
        return try await bodies.admit(context) {
            let status = try await evaluation.status()
            guard status.workflow == Evaluation.name else {
                throw Problem(
                    .notFound, code: "notFound", detail: "The workflow \"\(id.prefix(100))\" is not an evaluation.")
            }
            var body = ListEndpoint.summary(of: status)
            body.set("progress", try await evaluation.query("progress", as: JSONValue.self) ?? .null)
            let output = try await services.calls.cluster.blobs(of: id).resolve(status.output ?? "null")
            body.set("report", try JSONValue(parsing: output))
            return .json(.ok, body)
        }
    }
}

extension APISchemas {
    fileprivate static var evaluationMembers: [(String, JSONValue)] {
        func list(_ items: JSONValue) -> JSONValue { ["type": ["array", "null"], "items": items] }
        func number(_ type: JSONValue, minimum: JSONValue, maximum: JSONValue) -> JSONValue {
            ["type": [type, "null"], "minimum": minimum, "maximum": maximum]
        }
        return [
            ("agent", text), ("conversations", list(text)),
            ("last", number("integer", minimum: 1, maximum: .integer(Evaluation.maximumCases))),
            ("cases", list(object([("agent", text), ("input", text)], required: ["agent", "input"]))),
            ("instructions", textOrNull), ("model", textOrNull), ("candidate", textOrNull), ("input", textOrNull),
            ("scorers", list(text)), ("rubric", textOrNull), ("judgeModel", textOrNull),
            ("budget", number("number", minimum: 0.000001, maximum: 1_000_000_000)),
            ("concurrency", number("integer", minimum: 1, maximum: 100)),
        ]
    }

    /// The schemas of the endpoints for evaluations.
    static var evaluations: [(String, JSONValue)] {
        [("Evaluation", object(evaluationMembers, required: ["agent"], isClosed: true))]
    }
}
