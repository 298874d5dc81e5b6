import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraOperations
import OrchestraWorkflows

/// The endpoints that delete data and start batch operations.
struct OperationEndpoint: Sendable {
    let services: UserServices
    let accepted: RecentlyAccepted

    private var bodies: RequestBodies { services.bodies }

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
                for: .manageWorkflows, body: .reference("Batch"), status: .accepted, answer: .reference("Operation")),
            handler: startBatch)
        func deletion(_ name: String, summary: String, parameters: [Endpoint.Parameter] = []) -> Endpoint {
            Endpoint(
                "\(name).delete", summary: summary, for: .manageWorkflows, parameters: parameters, status: .accepted,
                answer: .reference("Operation"))
        }
        routes.delete("/v1/users/{user}", deletion("user", summary: "Starts a workflow that deletes a user's data.")) {
            _, context in
            try await bodies.admit(context) {
                try await started(cluster(context).deleteUser(context.pathParameter("user")))
            }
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
            let cluster = services.calls.cluster.acting(as: context.caller, in: tenant)
            return try await bodies.admit(context) { try await started(cluster.deleteTenant(tenant.name)) }
        }
    }

    private func cluster(_ context: Routes.Context) -> OrchestraClient {
        services.calls.cluster.acting(as: context.caller, in: context.principal.tenant)
    }

    private func started(_ operation: WorkflowHandle<BatchOperation>) -> Response {
        var response = Response.json(.accepted, ["workflowId": .string(operation.id)])
        response.locate(workflow: operation.id)
        return response
    }

    private func delete(isConversation: Bool, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        let calls = services.calls.from(context)
        let timeout = services.limits.callTimeout
        try await bodies.admit(context) {
            // The query makes the owner process a start event that was accepted only a moment ago.
            let found = try await calls.status(
                of: id, timeout: timeout, after: accepted.position(of: id), isForChange: true)
            if isConversation { try found.requireConversation() }
            _ = try await calls.send(DeleteWorkflow(), to: id, timeout: timeout * 2)
            accepted.forget(id)
        }
        return Response(status: .noContent)
    }

    private func startBatch(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let members = ["action", "filter", "dryRun", "reason", "step", "signal", "value"]
        return try await bodies.members(members, of: request, context: context) { body in
            let action: BatchOperation.Action =
                switch try body.text("action") {
                case "cancel": .cancel(reason: try body.text("reason"))
                case "reset": .reset(toStep: try body.text("step") ?? "")
                case "signal": .signal(name: try body.text("signal") ?? "", value: body["value"] ?? .null)
                case "delete": .delete
                default:
                    throw Problem.invalid("\"action\" is missing or invalid.", "Use cancel, reset, signal or delete.")
                }
            // Every member is checked, because a filter that ignored one would match too many workflows.
            let filter = try WorkflowFilter(members: body["filter"])
            // Reject members of the wrong type, even if this action does not use them.
            _ = try (body.text("reason"), body.text("step"), body.text("signal"))
            context.audit?.note(["action": try body.text("action") ?? "", "filter": body["filter"]?.jsonText ?? ""])
            guard try body.boolean("dryRun") == true else {
                return started(try await cluster(context).startBatch(action, on: filter))
            }
            return .json(.accepted, ["matched": .integer(try await cluster(context).countWorkflows(matching: filter))])
        }
    }
}

extension WorkflowFilter {
    /// The names of the query parameters of a list, which are also the members of a batch's filter.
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
        for name in try parameters("status")?.split(separator: ",") ?? [] {
            guard let status = WorkflowSnapshot.Status(rawValue: String(name)) else {
                throw Problem.invalid(
                    "\"\(name)\" is not a workflow status.",
                    "Use one of: " + WorkflowSnapshot.Status.allCases.map(\.rawValue).joined(separator: ", ") + ".")
            }
            statuses.insert(status)
        }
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

    /// Reads the filter of a batch, whose `attributes` are an object.
    fileprivate init(members json: JSONValue?) throws(Problem) {
        let advice = "Send an object with any of: \(WorkflowFilter.parameterNames.joined(separator: ", "))."
        guard let members = json?.objectValue, members.keys.allSatisfy(WorkflowFilter.parameterNames.contains),
            !members.values.contains(where: { $0 == .null || $0 == "" }),
            members["status"]?.stringValue?.allSatisfy({ $0 == "," }) != true
        else { throw Problem.invalid("\"filter\" is missing, or has an unknown or empty member.", advice) }
        try self.init { name throws(Problem) in name == "attributes" ? nil : try members.text(name) }
        guard let wanted = members["attributes"] else { return }
        guard let values = wanted.objectValue, !values.isEmpty, values.values.allSatisfy({ $0.stringValue != nil })
        else {
            throw Problem.invalid("\"attributes\" is invalid.", "Send an object with one or more strings.")
        }
        attributes = values.compactMapValues(\.stringValue)
    }
}

extension APISchemas {
    /// The schemas of the endpoints for batch operations and deletion.
    static var operations: [(String, JSONValue)] {
        let word: JSONValue = ["type": "string", "minLength": 1]
        let filter = object(
            [
                ("workflow", word), ("status", ["type": "string", "minLength": 1, "pattern": .string(statusList)]),
                ("owner", word),
                ("since", time), ("until", time),
                ("attributes", ["type": "object", "minProperties": 1, "additionalProperties": text]),
            ], required: [], isClosed: true)
        let batch: [(String, JSONValue)] = [
            ("action", ["enum": ["cancel", "reset", "signal", "delete"]]), ("filter", filter),
            ("dryRun", ["type": "boolean"]),
            ("reason", textOrNull), ("step", textOrNull), ("signal", textOrNull), ("value", [:]),
        ]
        return [
            ("Batch", object(batch, required: ["action", "filter"], isClosed: true)),
            ("Operation", object([("workflowId", text), ("matched", count)], required: [])),
        ]
    }
}
