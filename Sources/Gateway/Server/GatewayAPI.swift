import Hummingbird
import OrchestraCore
import OrchestraWorkflows
import Synchronization

/// The table of a gateway's endpoints. Routing, authorization and the OpenAPI document are derived from it.
struct GatewayAPI: Sendable {
    /// A regular expression that matches a pagination cursor.
    static let cursor = #"^([0-9]{1,15}\..+)?$"#
    /// A regular expression that matches a comma-separated list of workflow statuses.
    static let statusList: String = {
        let one = "(" + WorkflowSnapshot.Status.allCases.map(\.rawValue).joined(separator: "|") + ")"
        return "^(\(one)(,\(one))*)?$"
    }()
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
    let decisions: DecisionEndpoint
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
        decisions.add(to: &routes)
        evaluations.add(to: &routes)
        toolControls.add(to: &routes)
        // OpenAPI cannot describe a WebSocket protocol, so this endpoint is not in the document.
        routes.get(
            "/v1/ws",
            Endpoint("socket", for: .runWorkflows, or: [.readWorkflows, .manageWorkflows, .decide], lifetime: .stream),
            handler: sockets.connect)
    }

    /// Adds the OpenAPI document. It describes the endpoints that have been added so far.
    func addDescription(to routes: inout Routes) {
        let document = OpenAPIDocument(
            routes: routes.known, workflows: workflows, version: version, isOpen: routes.access.isOpen)
        // Few gateways are ever asked for the document, so it is derived on the first request.
        // All responses share its body.
        let cached = Mutex<Response?>(nil)
        routes.get("/openapi.json", Endpoint(public: "openapi")) { _, _ in
            cached.withLock { cached in
                let response = cached ?? Response.json(.ok, text: document.json.jsonBytes)
                cached = response
                return response
            }
        }
    }

    private func addWorkflows(to routes: inout Routes) {
        let wait = Endpoint.Parameter.wait(for: "the workflow to finish")
        routes.post(
            "/v1/workflows",
            Endpoint(
                "trigger", summary: "Starts a workflow.", for: .runWorkflows, parameters: [.idempotencyKey],
                acceptsLargeBody: true, status: .accepted), handler: trigger.start)
        routes.get(
            "/v1/workflows",
            Endpoint(
                "workflows", summary: "Lists workflows, newest first.", for: .readWorkflows, or: GatewayAPI.readers,
                parameters: [
                    .nameFilter("workflow", "Filters by workflow name."),
                    .text("status", "Filters by a comma-separated list of statuses.", pattern: GatewayAPI.statusList),
                    .time("since", "Returns only workflows that were accepted since this time."),
                    .time("until", "Returns only workflows that were accepted before this time."),
                    .nameFilter("owner", "Filters by the name of the user who started the workflow."),
                    .text(
                        "attributes", "Filters by search attributes, as a comma-separated list of name:value.",
                        pattern: "^,*([A-Za-z0-9._-]{1,100}:[^,]*(,+|$))*$"),
                    .text("after", "The `next` cursor of the previous page.", pattern: GatewayAPI.cursor),
                    .number("limit", "The maximum number of workflows to return.", in: 1...1_000, default: 50),
                ]), handler: lists.workflows)
        routes.get(
            "/v1/workflows/{id}",
            Endpoint(
                "status", summary: "Returns a workflow's status and steps.", for: .readWorkflows,
                or: GatewayAPI.readers, lifetime: .longPoll, parameters: [wait]), handler: status.show)
        routes.get(
            "/v1/workflows/{id}/events",
            Endpoint(
                "events", summary: "Streams a workflow's events as Server-Sent Events. Send Last-Event-ID to resume.",
                for: .readWorkflows, or: GatewayAPI.readers, lifetime: .stream), handler: events.workflow)
        let cancel = Endpoint(
            "cancel", summary: "Cancels a workflow. A finished workflow is not changed.", for: .runWorkflows,
            or: [.manageWorkflows])
        routes.post("/v1/workflows/{id}/cancel", cancel, handler: status.cancel)
        routes.post(
            "/v1/workflows/{id}/resume",
            Endpoint("resume", summary: "Retries a suspended workflow.", for: .runWorkflows, or: [.manageWorkflows]),
            handler: actions.resume)
        routes.post(
            "/v1/workflows/{id}/reset",
            Endpoint("reset", summary: "Runs a workflow again from a given step.", for: .manageWorkflows),
            handler: actions.reset)
        routes.post(
            "/v1/workflows/{id}/fork",
            Endpoint(
                "fork", summary: "Starts a copy of a workflow from a given step.", for: .manageWorkflows,
                acceptsLargeBody: true, status: .accepted), handler: actions.fork)
        routes.post(
            "/v1/workflows/{id}/signals/{name}",
            Endpoint(
                "signal", summary: "Sends a signal to a workflow. The signal is kept until the workflow waits for it.",
                for: .runWorkflows, or: [.manageWorkflows], acceptsLargeBody: true, status: .accepted),
            handler: actions.signal)
        routes.post(
            "/v1/workflows/{id}/signal-with-start",
            Endpoint(
                "signalWithStart",
                summary: "Sends a signal to a workflow, and first starts the workflow if it is not running.",
                for: .runWorkflows, parameters: [.idempotencyKey], acceptsLargeBody: true, status: .accepted),
            handler: actions.signalWithStart)
        routes.get(
            "/v1/workflows/{id}/queries/{name}",
            Endpoint(
                "query", summary: "Returns a value that the workflow has set for queries.", for: .readWorkflows,
                or: GatewayAPI.readers), handler: actions.query)
        routes.get(
            "/v1/queues",
            Endpoint(
                "queues", summary: "Lists the flow control keys with their running and waiting workflows.",
                for: .readWorkflows,
                parameters: [
                    .text("workflow", "Filters by workflow name."),
                    .text("after", "The `next` cursor of the previous page.", pattern: GatewayAPI.cursor),
                    .number("limit", "The maximum number of keys to return.", in: 1...1_000, default: 50),
                ]), handler: lists.queues)
        routes.get(
            "/v1/queues/{workflow}/{key}",
            Endpoint(
                "queue", summary: "Returns the running and waiting workflows of one flow control key.",
                for: .readWorkflows), handler: lists.queue)
        routes.get(
            "/v1/workflow-definitions",
            Endpoint(
                "definitions", summary: "Lists the available workflows and their input schemas.", for: .readWorkflows,
                or: GatewayAPI.readers)
        ) { _, _ in
            let definitions = workflows.map {
                API.WorkflowDefinition(name: $0.name, version: $0.version, input: $0.schema)
            }
            return try Reply(API.WorkflowDefinitions(workflows: definitions))
        }
    }

    private func addApprovals(to routes: inout Routes) {
        routes.get(
            "/v1/approvals",
            Endpoint(
                "approvals", summary: "Lists pending approval requests, oldest first.", for: .readWorkflows,
                parameters: [
                    .text("approvers", "Filters by approver group."),
                    .number("limit", "The maximum number of approval requests to return.", in: 1...1_000, default: 100),
                    .text(
                        "after", "The cursor from the previous page's Link header.", pattern: GatewayAPI.cursor),
                ]), handler: lists.approvals)
        routes.post(
            "/v1/approvals/{id}",
            Endpoint(
                "decide", summary: "Approves or rejects an approval request. The first decision is final.",
                for: .decide, or: [.runWorkflows]), handler: actions.decide)
        // A proxy may decode the slash in the id. This is the same operation, so the OpenAPI document omits it.
        routes.post(
            "/v1/approvals/{id}/{step}", Endpoint("decide", for: .decide, or: [.runWorkflows]), handler: actions.decide)
    }

    /// Adds the endpoints for OpenAI clients, conversations and the Model Context Protocol.
    private func addChat(to routes: inout Routes) {
        routes.get(
            "/v1/models",
            Endpoint(
                "models", summary: "Lists the conversational agents as OpenAI-compatible models.", for: .runWorkflows),
            handler: chat.models)
        routes.get(
            "/v1/models/{name}",
            Endpoint("model", summary: "Returns an agent as an OpenAI-compatible model.", for: .runWorkflows),
            handler: chat.model)
        routes.post(
            "/v1/chat/completions",
            Endpoint(
                "chat",
                summary: "Creates an OpenAI-compatible chat completion with an agent. Set `stream` to stream it.",
                for: .runWorkflows, lifetime: .stream, parameters: [.idempotencyKey], acceptsLargeBody: true),
            handler: chat.complete)
        routes.post(
            "/v1/responses",
            Endpoint(
                "responses", summary: "Creates an OpenAI-compatible response with an agent. Set `stream` to stream it.",
                for: .runWorkflows, lifetime: .stream, parameters: [.idempotencyKey], acceptsLargeBody: true),
            handler: chat.respond)
        routes.get(
            "/v1/conversations/{id}",
            Endpoint(
                "conversation",
                summary: "Returns a conversation's messages, token usage, approvals and middleware decisions.",
                for: .readWorkflows, or: GatewayAPI.readers,
                parameters: [.flag("reasoning", "Whether to include the model's reasoning.")]),
            handler: conversations.show)
        routes.post(
            "/v1/conversations/{id}",
            Endpoint(
                "sendMessage",
                summary: "Sends a message to an agent. Streams its answer, tool calls and approval requests "
                    + "as Server-Sent Events.", for: .runWorkflows, lifetime: .stream, acceptsLargeBody: true),
            handler: conversations.send
        )
        // MCP has its own discovery, so this endpoint is not in the OpenAPI document.
        routes.post("/mcp", Endpoint("mcp", for: .runWorkflows, lifetime: .stream), handler: tools.respond)
    }

    private func addBlobs(to routes: inout Routes) {
        var upload = Endpoint(
            "upload", summary: "Stores the body as a blob of up to 100 MiB. Content-Type sets its media type.",
            for: .runWorkflows, parameters: [.text("name", "The file name.")], status: .created)
        upload.requestBody = .binary
        routes.post("/v1/blobs", upload, handler: blobs.upload)
        routes.get(
            "/v1/blobs/{id}",
            Endpoint(
                "download", summary: "Returns the contents of a blob.", for: .readWorkflows, or: GatewayAPI.readers),
            handler: blobs.download)
    }

    private func addGrains(to routes: inout Routes) {
        routes.get(
            "/v1/grains/{type}/{key}",
            Endpoint("grain", summary: "Lists a grain's commands and queries.", for: .callGrains),
            handler: grains.describe)
        routes.post(
            "/v1/grains/{type}/{key}/{method}",
            Endpoint(
                "call", summary: "Sends a grain a command or a query and waits for its reply.", for: .callGrains,
                parameters: [.idempotencyKey]),
            handler: grains.call)
    }

    private func addCluster(to routes: inout Routes) {
        let read = { (name: String, summary: String) in
            Endpoint(name, summary: summary, for: .readCluster, lifetime: .uncounted)
        }
        routes.get(
            "/v1/cluster/members", read("members", "Lists the cluster's members."),
            handler: cluster.serve(cluster.members))
        routes.post(
            "/v1/cluster/members/{id}/drain",
            Endpoint(
                "drain", summary: "Moves a silo's partitions to the other silos.", for: .operateCluster,
                status: .accepted), handler: cluster.drain)
        if cluster.killProcess != nil {
            routes.post(
                "/v1/cluster/members/{id}/kill",
                Endpoint(
                    "kill", summary: "Kills a member's process to test failover. The `up` command restarts it.",
                    for: .operateCluster, status: .accepted), handler: cluster.kill)
        }
        routes.get(
            "/v1/cluster/placement", read("placement", "Lists the silo that owns each partition."),
            handler: cluster.serve(cluster.placement))
        routes.get(
            "/v1/agents", read("agents", "Lists the worker pools and their numbers of open tasks."),
            handler: cluster.serve(cluster.agents))
        routes.get(
            "/v1/dead-letters", read("deadLetters", "Lists records that could not be processed, newest first."),
            handler: cluster.serve(cluster.deadLetters))
        routes.post(
            "/v1/dead-letters/{partition}/{offset}/replay",
            Endpoint(
                "replay", summary: "Writes a dead letter's original record to its topic again.", for: .operateCluster,
                status: .accepted), handler: cluster.replay)
        routes.get(
            "/v1/events",
            Endpoint(
                "clusterEvents", summary: "Streams membership and placement changes as Server-Sent Events.",
                for: .readCluster, lifetime: .stream), handler: events.cluster)
        routes.get("/metrics", Endpoint("metrics", for: .readCluster, lifetime: .uncounted), handler: cluster.metrics)
        routes.get("/health/live", Endpoint(public: "live"), handler: cluster.live)
        routes.get("/health/ready", Endpoint(public: "ready"), handler: cluster.ready)
    }

    private func addPage(to routes: inout Routes) {
        for file in PageFile.all {
            routes.get(RouterPath(file.path), Endpoint(public: "page")) { _, _ in file.response }
        }
    }
}
