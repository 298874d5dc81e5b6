import Hummingbird
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraMarkdown
import OrchestraModels
import OrchestraRecords
import OrchestraWorkflows

/// The endpoints that show what agents have done: conversations, model requests, step inputs and statistics.
struct InspectionEndpoint: Sendable {
    /// The maximum number of conversations that one request searches for a text.
    private static let maximumSearched = 1_000
    /// The maximum total size of the step inputs in a response, in bytes.
    private static let maximumInputBytes = 1 << 20
    private static let maximumMarkdownTexts = 8

    let services: UserServices

    private var bodies: RequestBodies { services.bodies }

    func add(to routes: inout Routes) {
        let object: JSONValue = ["type": "object"]
        routes.get(
            "/v1/conversations",
            Endpoint(
                "conversations", summary: "Lists conversations, newest first.", for: .readWorkflows,
                or: GatewayAPI.readers,
                parameters: [
                    .text("agent", "Filters by the agent's name.", pattern: "^[A-Za-z0-9._-]{1,100}$"),
                    .text("owner", "Filters by the name of the user who started the conversation."),
                    .text("text", "Filters by a part of the first message, the user's name or the id."),
                    .text("after", "The `next` cursor of the previous page.", pattern: GatewayAPI.cursor),
                    .number("limit", "The page size.", in: 1...200, default: 50),
                ], answer: object), handler: conversations)
        routes.get(
            "/v1/workflows/{id}/model-calls",
            Endpoint(
                "modelCalls", summary: "Lists a conversation's model requests with their tokens, cost and duration.",
                for: .readWorkflows, or: GatewayAPI.readers, answer: object), handler: modelCalls)
        routes.get(
            "/v1/workflows/{id}/model-calls/{index}",
            Endpoint(
                "modelCall", summary: "Returns the instructions, messages and response of one model request.",
                for: .manageWorkflows, answer: object), handler: modelCall)
        routes.get(
            "/v1/workflows/{id}/inputs",
            Endpoint(
                "inputs", summary: "Returns the input of a workflow and of its steps.", for: .manageWorkflows,
                answer: object),
            handler: inputs)
        routes.get(
            "/v1/cluster/statistics",
            Endpoint(
                "statistics", summary: "Returns the workers' tasks, tokens and cost for each of the last 60 minutes.",
                for: .readCluster, answer: object), handler: statistics)
        let texts: JSONValue = [
            "type": "array", "items": APISchemas.text, "maxItems": .integer(InspectionEndpoint.maximumMarkdownTexts),
        ]
        routes.post(
            "/v1/markdown",
            Endpoint(
                "markdown", summary: "Parses Markdown texts into trees that are safe to show.", for: .readWorkflows,
                or: GatewayAPI.readers,
                body: APISchemas.object([("texts", texts)], required: ["texts"], isClosed: true),
                answer: object), handler: markdown)
    }

    private func conversations(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let parameters = try QueryParameters(request.uri.query, known: ["agent", "owner", "text", "after", "limit"])
        let limit = try parameters.number("limit", in: 1...200, default: 50)
        let text = parameters["text"]?.lowercased() ?? ""
        var filter = WorkflowFilter(name: Conversation.name, owner: parameters["owner"])
        if let agent = parameters["agent"] {
            guard Agent.isValid(agent) else {
                throw Problem.invalid("\"agent\" is not a valid name.", "Check the name.")
            }
            filter.attributes[ConversationOverview.agentAttribute] = agent
        }
        let cluster = services.calls.cluster.listing(for: context)
        return try await bodies.admit(context) {
            var rows: [JSONValue] = []
            var cursor: String? = parameters.cursor
            var searched: Int = 0
            var isIncomplete: Bool = false
            repeat {
                let page = try await cluster.workflows(matching: filter, limit: limit, after: cursor)
                for (workflow, summary) in zip(page.workflows, try await cluster.summaries(of: page.workflows)) {
                    let fields = [summary?.firstMessage, workflow.owner, workflow.workflowID].compactMap(\.self)
                    guard text.isEmpty || fields.contains(where: { $0.lowercased().contains(text) }) else { continue }
                    rows.append(InspectionEndpoint.row(workflow, summary))
                }
                cursor = page.next
                searched = searched + limit
                isIncomplete = isIncomplete || page.isIncomplete
            } while cursor != nil && rows.count < limit && searched < InspectionEndpoint.maximumSearched
            return .json(
                .ok, ["conversations": .array(rows), "next": .string(cursor), "incomplete": .bool(isIncomplete)])
        }
    }

    private static func row(_ workflow: WorkflowSnapshot, _ summary: ConversationOverview?) -> JSONValue {
        [
            "id": .string(workflow.workflowID), "owner": .string(workflow.owner),
            "agent": .string(workflow.searchAttributes?[ConversationOverview.agentAttribute]),
            "status": .string(workflow.status.rawValue), "startedAt": .time(workflow.acceptedAt),
            "firstMessage": .string(summary?.firstMessage), "turns": .integer(summary?.turns ?? 0),
            "usage": summary?.usage?.members ?? .null,
        ]
    }

    private func modelCalls(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: false)
        let cluster = services.calls.from(context).cluster
        let transcript = try await bodies.admit(context) {
            try await cluster.recordedTranscript(of: id, largeMessageBytes: 0)
        }
        let calls = transcript.calls.map { index, call, usage -> JSONValue in
            [
                "index": .integer(index), "agent": .string(call.agent), "model": .string(call.model),
                "startedAt": .time(call.startedAt), "milliseconds": .integer(Int(call.milliseconds)),
                "attempts": .integer(call.attempt), "usage": usage?.members ?? .null,
            ]
        }
        let members = transcript.members.map { JSONValue.object([("name", .string($0)), ("workflowId", .string($1))]) }
        return .json(.ok, ["calls": .array(calls), "members": .array(members)])
    }

    private func modelCall(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: false)
        let cluster = services.calls.from(context).cluster
        let transcript = try await bodies.admit(context) {
            try await cluster.recordedTranscript(of: id, largeMessageBytes: services.limits.maximumBodySize)
        }
        guard let index = Int(try context.pathParameter("index")), let exchange = transcript.exchange(at: index) else {
            throw Problem(
                .notFound, code: "notFound", detail: "The conversation has no model request with this index.",
                nextStep: "Use an index from the list of model calls.")
        }
        return .json(
            .ok,
            [
                "turn": .integer(transcript.turn(of: index)), "instructions": .string(exchange.setup?.instructions),
                "tools": .array((exchange.setup?.tools ?? []).map(JSONValue.string)),
                "messages": .array(exchange.messages.map(\.json)), "response": exchange.response.json,
            ])
    }

    private func inputs(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: false)
        let cluster = services.calls.from(context).cluster
        let history = try await bodies.admit(context) { try await cluster.history(of: id) }
        var steps: [JSONValue.Member] = []
        var room: Int = InspectionEndpoint.maximumInputBytes
        for step in history.steps.reversed() where ![.entries, .event].contains(step.request.kind) {
            guard let input = step.request.input, input.utf8.count <= room else { continue }
            room -= input.utf8.count
            steps.append((step.request.name, .string(input)))
        }
        return .json(.ok, ["input": history.input.json, "steps": .object(steps)])
    }

    private func statistics(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let minutes = try await bodies.admit(context) { try await services.calls.cluster.taskStatistics() }
        let rows = minutes.map { start, minute -> JSONValue in
            func duration(_ quantile: Double) -> JSONValue {
                minute.milliseconds(atQuantile: quantile).map { .number($0) } ?? .null
            }
            return [
                "start": .time(start), "tasks": .integer(minute.tasks), "failures": .integer(minute.failures),
                "medianMilliseconds": duration(0.5), "p95Milliseconds": duration(0.95),
                "waitingTasks": .number(minute.waitingSeconds / 60), "tokens": .integer(minute.tokens),
                "cost": .number(minute.cost / 1e6),
            ]
        }
        return .json(.ok, ["minutes": .array(rows)])
    }

    private func markdown(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.members(["texts"], of: request, context: context) { body in
            let limit = InspectionEndpoint.maximumMarkdownTexts
            guard let values = body["texts"]?.arrayValue, values.count <= limit,
                values.allSatisfy({ $0.stringValue != nil })
            else {
                throw Problem.invalid("\"texts\" is missing or invalid.", "Send a list of at most \(limit) strings.")
            }
            return .json(.ok, ["documents": .array(await InspectionEndpoint.parse(values.compactMap(\.stringValue)))])
        }
    }

    /// Parses on another thread than the event loop, because an unusual text can take long.
    @concurrent private static func parse(_ texts: [String]) async -> [JSONValue] { texts.map(Markdown.parse) }
}
