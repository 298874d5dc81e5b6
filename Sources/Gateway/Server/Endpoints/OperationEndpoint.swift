import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraOperations
import OrchestraWorkflows

/// The endpoints that delete data and start batch operations.
struct OperationEndpoint: Sendable {
    let limits: GatewayLimits
    let accepted: RecentlyAccepted

    func add(to routes: inout Routes) {
        for (path, name) in [("workflows", "workflow"), ("conversations", "conversation")] {
            routes.delete(
                RouterPath("/v1/\(path)/{id}"),
                Endpoint(
                    "\(name).delete", summary: "Deletes a \(name) and the data that came from it.",
                    for: .manageWorkflows,
                    status: .noContent)
            ) { _, context in try await delete(isConversation: path == "conversations", context) }
        }
        routes.post(
            "/v1/batches",
            Endpoint(
                "batch", summary: "Starts a workflow that changes all matching workflows, or counts them in a dry run.",
                for: .manageWorkflows, status: .accepted),
            handler: startBatch)
        func deletion(_ name: String, summary: String, parameters: [Endpoint.Parameter] = []) -> Endpoint {
            Endpoint(
                "\(name).delete", summary: summary, for: .manageWorkflows, parameters: parameters, status: .accepted)
        }
        routes.delete("/v1/users/{user}", deletion("user", summary: "Starts a workflow that deletes a user's data.")) {
            _, context in
            try await Reply(operation: context.widestCluster.deleteUser(context.pathParameter("user")).id)
        }
        let tenantName = Endpoint.Parameter.text("name", "The tenant's name.", pattern: "^[a-z0-9-]{1,40}$")
        routes.delete(
            "/v1/tenants/{name}",
            deletion("tenant", summary: "Starts a workflow that deletes a tenant's data.", parameters: [tenantName])
        ) {
            _, context in
            guard let tenant = Tenant(try context.pathParameter("name")) else {
                throw Problem.invalid("The tenant's name is invalid.", "Use 1 to 40 of the characters a-z 0-9 -")
            }
            // Check access with a placeholder key: the caller must be allowed to change the tenant's workflows.
            let key = tenant.key("any")
            guard context.principal.readableTenant?.owns(key) ?? true,
                try context.principal.key(key, isChange: true) == key
            else {
                throw Problem(
                    .notFound, code: "notFound", detail: "There is no such tenant.",
                    nextStep: "Use a key of that tenant, or one with cluster:operate.")
            }
            let cluster = context.client(in: tenant)
            return try await Reply(operation: cluster.deleteTenant(tenant.name).id)
        }
    }

    private func delete(isConversation: Bool, _ context: Routes.Context) async throws -> NoContent {
        let id = try context.workflowID(isChange: true)
        let calls = context.calls
        let timeout = limits.callTimeout
        // The query makes the owner process a start event that was accepted only a moment ago.
        let found = try await calls.status(
            of: id, timeout: timeout, after: accepted.position(of: id))
        if isConversation { try found.requireConversation() }
        _ = try await calls.send(DeleteWorkflow(), to: id, timeout: timeout * 2)
        accepted.forget(id)
        return NoContent()
    }

    private func startBatch(_ body: API.BatchRequest, request: Request, context: Routes.Context) async throws
        -> Reply<API.Batch>
    {
        let action: BatchOperation.Action =
            switch body.action {
            case .cancel: .cancel(reason: body.reason)
            case .reset: .reset(toStep: body.step ?? "")
            case .signal: .signal(name: body.signal ?? "", value: body.value ?? .null)
            case .delete: .delete
            }
        let filter = try WorkflowFilter(body.filter)
        context.audit?.note(["action": body.action.rawValue, "filter": body.filter.json.jsonText])
        guard body.dryRun == true else {
            let id = try await context.tenantCluster.startBatch(action, on: filter).id
            return try Reply(API.Batch(workflowId: id), started: id)
        }
        return try await Reply(API.Batch(matched: context.tenantCluster.countWorkflows(matching: filter)))
    }
}

extension WorkflowFilter {
    /// The names of the query parameters of a list.
    static let parameterNames = ["workflow", "status", "owner", "since", "until", "attributes"]

    /// Reads a filter from query parameters.
    init(parameters: (String) throws(Problem) -> String?) throws(Problem) {
        func time(_ name: String) throws(Problem) -> Timestamp? {
            guard let text = try parameters(name) else { return nil }
            guard let instant = Timestamp(rfc3339: text) else {
                throw Problem(
                    .badRequest, code: "invalidArgument",
                    detail: "\(name)=\(text) is not a timestamp such as 2027-01-04T08:00:00Z.")
            }
            return instant
        }
        self.init(
            name: try parameters("workflow"), owner: try parameters("owner"), since: try time("since"),
            until: try time("until"))
        statuses = try WorkflowFilter.statuses(in: parameters("status") ?? "")
        for pair in try parameters("attributes")?.split(separator: ",") ?? [] {
            let parts = pair.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
            guard parts.count == 2 else {
                throw Problem.invalid("\"\(pair)\" is not a search attribute.", "Use name:value.")
            }
            guard attributes.updateValue(parts[1], forKey: parts[0]) == nil else {
                throw Problem.invalid("The search attribute \"\(parts[0])\" occurs twice.", "Give each name one value.")
            }
        }
    }

    /// Converts the filter of a batch.
    fileprivate init(_ filter: API.BatchRequest.Filter) throws(Problem) {
        self.init(name: filter.workflow, owner: filter.owner, since: filter.since, until: filter.until)
        attributes = filter.attributes ?? [:]
        guard let list = filter.status else { return }
        statuses = try WorkflowFilter.statuses(in: list)
        guard !statuses.isEmpty else {
            throw Problem.invalid("The field \"filter.status\" is empty.", "Name a status, or leave the field out.")
        }
    }

    /// Parses a comma-separated list of statuses.
    private static func statuses(in list: String) throws(Problem) -> Set<WorkflowSnapshot.Status> {
        var statuses: Set<WorkflowSnapshot.Status> = []
        for name in list.split(separator: ",") {
            guard let status = WorkflowSnapshot.Status(rawValue: String(name)) else {
                throw Problem.invalid(
                    "\"\(name)\" is not a workflow status.",
                    "Use one of: " + WorkflowSnapshot.Status.allCases.map(\.rawValue).joined(separator: ", ") + ".")
            }
            statuses.insert(status)
        }
        return statuses
    }
}
