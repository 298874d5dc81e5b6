import Hummingbird
import OrchestraCore
import OrchestraWorkflows

/// The table of a gateway's endpoints. Routing, authorization, the OpenAPI document and the web UI's forms are all
/// derived from it.
struct GatewayAPI: Sendable {
    /// A regular expression that matches a pagination cursor.
    static let cursor = #"^([0-9]{1,15}\..+)?$"#
    /// The scopes besides `workflows:read` that can read a workflow. `workflows:run` reads only the caller's own.
    static let readers: [AccessScope] = [.runWorkflows, .manageWorkflows]

    let trigger: TriggerEndpoint
    let status: StatusEndpoint
    let actions: ActionEndpoint
    let lists: ListEndpoint
    let grains: GrainEndpoint
    let cluster: ClusterEndpoint
    let events: EventEndpoint
    let chat: ChatEndpoint
    let tools: MCPEndpoint
    let conversations: ConversationEndpoint
    let blobs: BlobEndpoint
    let sessions: SessionEndpoint
    let memories: MemoryEndpoint
    let knowledge: KnowledgeEndpoint
    let operations: OperationEndpoint
    let inspection: InspectionEndpoint
    let evaluations: EvaluationEndpoint
    let toolControls: ToolEndpoint
    let sockets: SocketEndpoint
    let workflows: [WorkflowFunction]
    let version: String

    func add(to routes: inout Routes) {
        addWorkflows(to: &routes)
        addApprovals(to: &routes)
        addChat(to: &routes)
        addBlobs(to: &routes)
        addGrains(to: &routes)
        addCluster(to: &routes)
        addPage(to: &routes)
        sessions.add(to: &routes)
        memories.add(to: &routes)
        knowledge.add(to: &routes)
        operations.add(to: &routes)
        inspection.add(to: &routes)
        evaluations.add(to: &routes)
        toolControls.add(to: &routes)
        // OpenAPI cannot describe a WebSocket protocol, so this endpoint is not in the document.
        routes.get(
            "/v1/ws", Endpoint("socket", for: .runWorkflows, or: [.readWorkflows, .manageWorkflows, .decide]),
            sockets.connect)
    }

    /// Adds the OpenAPI document. It describes the endpoints that have been added so far.
    func addDescription(to routes: inout Routes) {
        let description = routes.openAPI(version: version, schemas: APISchemas.all(workflows)).jsonBytes
        routes.get("/openapi.json", Endpoint("openapi")) { _, _ in .json(.ok, text: description) }
    }

    private func addWorkflows(to routes: inout Routes) {
        let wait = Endpoint.Parameter.wait(for: "the workflow to finish")
        routes.post(
            "/v1/workflows",
            Endpoint(
                "trigger", "Starts a workflow.", for: .runWorkflows, [.idempotencyKey], body: .reference("Trigger"),
                status: .accepted, answer: .reference("Accepted")), trigger.respond)
        routes.get(
            "/v1/workflows",
            Endpoint(
                "workflows", "Lists workflows, newest first.", for: .readWorkflows, or: GatewayAPI.readers,
                [
                    .text("workflow", "Filters by workflow name."),
                    .text("status", "Filters by a comma-separated list of statuses.", pattern: APISchemas.statusList),
                    .time("since", "Returns only workflows that were accepted since this time."),
                    .time("until", "Returns only workflows that were accepted before this time."),
                    .text("owner", "Filters by the name of the user who started the workflow."),
                    .text(
                        "attributes", "Filters by search attributes, as a comma-separated list of name:value.",
                        pattern: "^,*([A-Za-z0-9._-]{1,100}:[^,]*(,+|$))*$"),
                    .text("after", "The `next` cursor of the previous page.", pattern: GatewayAPI.cursor),
                    .number("limit", "The maximum number of workflows to return.", in: 1...1_000, default: 50),
                ], answer: .reference("WorkflowList")), lists.workflows)
        routes.get(
            "/v1/workflows/{id}",
            Endpoint(
                "status", "Returns a workflow's status and steps.", for: .readWorkflows, or: GatewayAPI.readers, [wait],
                answer: .reference("Workflow")), status.show)
        routes.get(
            "/v1/workflows/{id}/events",
            Endpoint(
                "events", "Streams a workflow's events as Server-Sent Events. Send Last-Event-ID to resume.",
                for: .readWorkflows, or: GatewayAPI.readers, answer: ["type": "string"],
                contentType: "text/event-stream"), events.workflow)
        let cancel = Endpoint(
            "cancel", "Cancels a workflow. A finished workflow is not changed.", for: .runWorkflows,
            or: [.manageWorkflows],
            answer: .reference("Workflow"))
        routes.post("/v1/workflows/{id}/cancel", cancel, status.cancel)
        routes.post(
            "/v1/workflows/{id}/resume",
            Endpoint(
                "resume", "Retries a suspended workflow.", for: .runWorkflows, or: [.manageWorkflows],
                answer: .reference("Workflow")),
            actions.resume)
        routes.post(
            "/v1/workflows/{id}/reset",
            Endpoint(
                "reset", "Runs a workflow again from a given step.", for: .manageWorkflows, body: .reference("Reset"),
                answer: .reference("Workflow")),
            actions.reset)
        routes.post(
            "/v1/workflows/{id}/fork",
            Endpoint(
                "fork", "Starts a copy of a workflow from a given step.", for: .manageWorkflows,
                body: .reference("Fork"), status: .accepted, answer: .reference("Accepted")), actions.fork)
        routes.post(
            "/v1/workflows/{id}/signals/{name}",
            Endpoint(
                "signal", "Sends a signal to a workflow. The signal is kept until the workflow waits for it.",
                for: .runWorkflows,
                or: [.manageWorkflows], body: [:],
                needsBody: false, status: .accepted, answer: ["type": "object"]), actions.signal)
        routes.post(
            "/v1/workflows/{id}/signal-with-start",
            Endpoint(
                "signalWithStart", "Sends a signal to a workflow, and first starts the workflow if it is not running.",
                for: .runWorkflows, [.idempotencyKey], body: .reference("SignalWithStart"), status: .accepted,
                answer: ["type": "object"]), actions.signalWithStart)
        routes.get(
            "/v1/workflows/{id}/queries/{name}",
            Endpoint(
                "query", "Returns a value that the workflow has set for queries.", for: .readWorkflows,
                or: GatewayAPI.readers, answer: [:]), actions.query)
        routes.get(
            "/v1/queues",
            Endpoint(
                "queues", "Lists the flow control keys with their running and waiting workflows.", for: .readWorkflows,
                [
                    .text("workflow", "Filters by workflow name."),
                    .text("after", "The `next` cursor of the previous page.", pattern: GatewayAPI.cursor),
                    .number("limit", "The maximum number of keys to return.", in: 1...1_000, default: 50),
                ], answer: ["type": "object"]), lists.queues)
        routes.get(
            "/v1/queues/{workflow}/{key}",
            Endpoint(
                "queue", "Returns the running and waiting workflows of one flow control key.", for: .readWorkflows,
                answer: ["type": "object"]), lists.queue)
        routes.get(
            "/v1/workflow-definitions",
            Endpoint(
                "definitions", "Lists the available workflows and their input schemas.", for: .readWorkflows,
                or: GatewayAPI.readers,
                answer: ["type": "object"])
        ) { _, _ in .json(.ok, ["workflows": .array(workflows.map(\.json))]) }
    }

    private func addApprovals(to routes: inout Routes) {
        routes.get(
            "/v1/approvals",
            Endpoint(
                "approvals", "Lists pending approval requests, oldest first.", for: .readWorkflows,
                [
                    .text("approvers", "Filters by approver group."),
                    .number("limit", "The maximum number of approval requests to return.", in: 1...1_000, default: 100),
                    .text(
                        "after", "The cursor from the previous page's Link header.", pattern: GatewayAPI.cursor),
                ], answer: ["type": "array", "items": .reference("ApprovalRequest")]), lists.approvals)
        routes.post(
            "/v1/approvals/{id}",
            Endpoint(
                "decide", "Approves or rejects an approval request. The first decision is final.", for: .decide,
                or: [.runWorkflows],
                body: .reference("Decision"),
                answer: .reference("Decided")), actions.decide)
    }

    /// Adds the endpoints for OpenAI clients, conversations and the Model Context Protocol.
    private func addChat(to routes: inout Routes) {
        routes.get(
            "/v1/models",
            Endpoint(
                "models", "Lists the conversational agents as OpenAI-compatible models.", for: .runWorkflows,
                answer: ["type": "object"]), chat.models)
        routes.get(
            "/v1/models/{name}",
            Endpoint(
                "model", "Returns an agent as an OpenAI-compatible model.", for: .runWorkflows,
                answer: ["type": "object"]), chat.model)
        routes.post(
            "/v1/chat/completions",
            Endpoint(
                "chat", "Creates an OpenAI-compatible chat completion with an agent. Set `stream` to stream it.",
                for: .runWorkflows, [.idempotencyKey], body: .reference("ChatRequest"), answer: ["type": "object"]),
            chat.complete)
        routes.post(
            "/v1/responses",
            Endpoint(
                "responses", "Creates an OpenAI-compatible response with an agent. Set `stream` to stream it.",
                for: .runWorkflows, [.idempotencyKey], body: .reference("ResponseRequest"), answer: ["type": "object"]),
            chat.respond)
        routes.get(
            "/v1/conversations/{id}",
            Endpoint(
                "conversation", "Returns a conversation's messages, token usage and middleware decisions.",
                for: .readWorkflows, or: GatewayAPI.readers,
                [.text("reasoning", "Set this to true to include the model's reasoning.")],
                answer: .reference("Conversation")), conversations.show)
        routes.post(
            "/v1/conversations/{id}",
            Endpoint(
                "sendMessage",
                "Sends a message to an agent. Streams its answer, tool calls and approval requests "
                    + "as Server-Sent Events.",
                for: .runWorkflows, body: .reference("Message"), answer: ["type": "string"],
                contentType: "text/event-stream"), conversations.send)
        // MCP has its own discovery, so this endpoint is not in the OpenAPI document.
        routes.post("/mcp", Endpoint("mcp", for: .runWorkflows), tools.respond)
    }

    private func addBlobs(to routes: inout Routes) {
        let bytes: JSONValue = ["type": "string", "format": "binary"]
        routes.post(
            "/v1/blobs",
            Endpoint(
                "upload", "Stores the body as a blob of up to 100 MiB. Content-Type sets its media type.",
                for: .runWorkflows,
                [.text("name", "The file name.")], body: bytes, needsBody: false, status: .created,
                answer: .reference("Blob")),
            blobs.upload)
        routes.get(
            "/v1/blobs/{id}",
            Endpoint(
                "download", "Returns the contents of a blob.", for: .readWorkflows, or: GatewayAPI.readers,
                answer: bytes,
                contentType: "*/*"), blobs.download)
    }

    private func addGrains(to routes: inout Routes) {
        routes.get(
            "/v1/grains/{type}/{key}",
            Endpoint(
                "grain", "Lists a grain's commands and queries.", for: .callGrains, answer: ["type": "object"]),
            grains.describe)
        routes.post(
            "/v1/grains/{type}/{key}/{method}",
            Endpoint(
                "call", "Sends a grain a command or a query and waits for its reply.", for: .callGrains,
                [.idempotencyKey], body: ["type": "object"], needsBody: false, answer: [:]), grains.call)
    }

    private func addCluster(to routes: inout Routes) {
        let read = { (name: String, summary: String) in
            Endpoint(name, summary, for: .readCluster, answer: ["type": ["object", "array"]])
        }
        routes.get(
            "/v1/cluster/members", read("members", "Lists the cluster's members."), cluster.serve(cluster.members))
        routes.post(
            "/v1/cluster/members/{id}/drain",
            Endpoint(
                "drain", "Moves a silo's partitions to the other silos.", for: .operateCluster, status: .accepted,
                answer: ["type": "object"]), cluster.drain)
        if cluster.killProcess != nil {
            routes.post(
                "/v1/cluster/members/{id}/kill",
                Endpoint(
                    "kill", "Kills a member's process to test failover. The `up` command restarts it.",
                    for: .operateCluster, status: .accepted, answer: ["type": "object"]), cluster.kill)
        }
        routes.get(
            "/v1/cluster/placement", read("placement", "Lists the silo that owns each partition."),
            cluster.serve(cluster.placement))
        routes.get(
            "/v1/agents", read("agents", "Lists the worker pools and their numbers of open tasks."),
            cluster.serve(cluster.agents))
        routes.get(
            "/v1/dead-letters", read("deadLetters", "Lists records that could not be processed, newest first."),
            cluster.serve(cluster.deadLetters))
        routes.post(
            "/v1/dead-letters/{partition}/{offset}/replay",
            Endpoint(
                "replay", "Writes a dead letter's original record to its topic again.", for: .operateCluster,
                status: .accepted, answer: ["type": "object"]), cluster.replay)
        routes.get(
            "/v1/events",
            Endpoint(
                "clusterEvents", "Streams membership and placement changes as Server-Sent Events.",
                for: .readCluster, answer: ["type": "string"], contentType: "text/event-stream"), events.cluster)
        routes.get("/metrics", Endpoint("metrics", for: .readCluster), cluster.metrics)
        routes.get("/health/live", Endpoint("live"), cluster.live)
        routes.get("/health/ready", Endpoint("ready"), cluster.ready)
    }

    private func addPage(to routes: inout Routes) {
        for file in PageFile.all {
            routes.get(RouterPath(file.path), Endpoint("page")) { _, _ in file.response }
        }
    }
}

extension WorkflowFunction {
    fileprivate var json: JSONValue {
        ["name": .string(name), "version": .integer(version), "input": schema]
    }
}
