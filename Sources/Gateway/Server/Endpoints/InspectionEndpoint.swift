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

    let limits: GatewayLimits
    /// The parser copies a URL for every reference to it, so a hostile text takes 200 MB while it is parsed.
    private let markdownQueues = TenantQueues(concurrency: 2)

    func add(to routes: inout Routes) {
        routes.get(
            "/v1/conversations",
            Endpoint(
                "conversations", summary: "Lists conversations, newest first.", for: .readWorkflows,
                or: GatewayAPI.readers,
                parameters: [
                    .text("agent", "Filters by the agent's name.", pattern: "^[A-Za-z0-9._-]{1,100}$"),
                    .nameFilter("owner", "Filters by the name of the user who started the conversation."),
                    .text("text", "Filters by a part of the first message, the user's name or the id."),
                    .text("after", "The `next` cursor of the previous page.", pattern: GatewayAPI.cursor),
                    .number("limit", "The page size.", in: 1...200, default: 50),
                ]), handler: conversations)
        routes.get(
            "/v1/workflows/{id}/model-calls",
            Endpoint(
                "modelCalls", summary: "Lists a conversation's model requests with their tokens, cost and duration.",
                for: .readWorkflows, or: GatewayAPI.readers), handler: modelCalls)
        routes.get(
            "/v1/workflows/{id}/model-calls/{index}",
            Endpoint(
                "modelCall", summary: "Returns the instructions, messages and response of one model request.",
                for: .manageWorkflows), handler: modelCall)
        routes.get(
            "/v1/workflows/{id}/inputs",
            Endpoint("inputs", summary: "Returns the input of a workflow and of its steps.", for: .manageWorkflows),
            handler: inputs)
        routes.get(
            "/v1/cluster/statistics",
            Endpoint(
                "statistics", summary: "Returns the workers' tasks, tokens and cost for each of the last 60 minutes.",
                for: .readCluster), handler: statistics)
        routes.post(
            "/v1/markdown",
            Endpoint(
                "markdown", summary: "Parses Markdown texts into trees that are safe to show.", for: .readWorkflows,
                or: GatewayAPI.readers), handler: markdown)
    }

    private func conversations(
        _ request: Request, _ context: Routes.Context
    ) async throws -> Reply<API.ConversationList> {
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
        let cluster = context.widestCluster
        var rows: [API.ConversationSummary] = []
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
        return try Reply(API.ConversationList(conversations: rows, next: cursor, incomplete: isIncomplete))
    }

    private static func row(_ workflow: WorkflowSnapshot, _ summary: ConversationOverview?) -> API.ConversationSummary {
        API.ConversationSummary(
            id: workflow.workflowID, owner: workflow.owner,
            agent: workflow.searchAttributes?[ConversationOverview.agentAttribute],
            status: API.Workflow.Status(workflow.status), startedAt: workflow.acceptedAt,
            firstMessage: summary?.firstMessage, turns: summary?.turns ?? 0,
            usage: summary?.usage.map(API.Usage.init(_:)))
    }

    private func modelCalls(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.ModelCallList> {
        let id = try context.workflowID(isChange: false)
        let transcript = try await context.cluster.recordedTranscript(of: id, largeMessageBytes: 0)
        let calls = transcript.calls.map { index, call, usage in
            API.ModelCallSummary(
                index: index, agent: call.agent, model: call.model, startedAt: call.startedAt,
                milliseconds: Int(call.milliseconds), attempts: call.attempt, usage: usage.map(API.Usage.init(_:)))
        }
        let members = transcript.members.map { API.ModelCallList.Member(name: $0.name, workflowId: $0.workflowID) }
        return try Reply(API.ModelCallList(calls: calls, members: members))
    }

    private func modelCall(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.ModelCall> {
        let id = try context.workflowID(isChange: false)
        // The transcript has the agent's instructions, which its owner may not read.
        _ = try await context.calls.status(of: id, timeout: limits.callTimeout * 2, requiring: .manage)
        let transcript = try await context.cluster.recordedTranscript(of: id, largeMessageBytes: limits.maximumBodySize)
        guard let index = Int(try context.pathParameter("index")), let exchange = transcript.exchange(at: index) else {
            throw Problem(
                .notFound, code: "notFound", detail: "The conversation has no model request with this index.",
                nextStep: "Use an index from the list of model calls.")
        }
        return try Reply(
            API.ModelCall(
                turn: transcript.turn(of: index), instructions: exchange.setup?.instructions,
                tools: exchange.setup?.tools ?? [], messages: exchange.messages.map(API.Message.init(_:)),
                response: API.Message(exchange.response)))
    }

    private func inputs(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.WorkflowInputs> {
        let id = try context.workflowID(isChange: false)
        let history = try await context.cluster.history(of: id)
        var steps: [String: String] = [:]
        var room: Int = InspectionEndpoint.maximumInputBytes
        for step in history.steps.reversed() where ![.entries, .event].contains(step.request.kind) {
            guard let input = step.request.input, input.utf8.count <= room else { continue }
            room -= input.utf8.count
            steps[step.request.name] = input
        }
        return try Reply(API.WorkflowInputs(input: history.input.json, steps: steps))
    }

    private func statistics(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Statistics> {
        let minutes = try await context.cluster.taskStatistics()
        let rows = minutes.map { start, minute in
            API.Statistics.Minute(
                start: start, tasks: minute.tasks, failures: minute.failures,
                medianMilliseconds: minute.milliseconds(atQuantile: 0.5),
                p95Milliseconds: minute.milliseconds(atQuantile: 0.95), waitingTasks: minute.waitingSeconds / 60,
                tokens: minute.tokens, cost: minute.cost / 1e6)
        }
        return try Reply(API.Statistics(minutes: rows))
    }

    private func markdown(_ body: API.MarkdownRequest, request: Request, context: Routes.Context) async throws
        -> Reply<API.MarkdownDocuments>
    {
        try await markdownQueues.run(for: context.caller.homeTenant) { try await InspectionEndpoint.parse(body.texts) }
    }

    /// Parses on another thread than the event loop, because an unusual text can take long.
    @concurrent private static func parse(_ texts: [String]) async throws -> Reply<API.MarkdownDocuments> {
        try Reply(API.MarkdownDocuments(documents: texts.map(Markdown.parse)))
    }
}
