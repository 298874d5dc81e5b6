import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The endpoints that list workflows, flow control queues and pending approval requests.
struct ListEndpoint: Sendable {
    let limits: GatewayLimits

    /// Handles `GET /v1/workflows`.
    func workflows(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.WorkflowList> {
        let parameters = try QueryParameters(
            request.uri.query, known: WorkflowFilter.parameterNames + ["limit", "after"])
        let filter = try WorkflowFilter { parameters[$0] }
        let list = try await context.widestCluster.workflows(
            matching: filter,
            limit: parameters.number("limit", in: 1...1_000, default: 50),
            after: parameters.cursor,
            timeout: limits.callTimeout * 2)
        return try Reply(
            API.WorkflowList(
                workflows: list.workflows.map(API.Workflow.init(summarizing:)), next: list.next,
                incomplete: list.isIncomplete))
    }

    /// Handles `GET /v1/queues`.
    func queues(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.QueueList> {
        let parameters = try QueryParameters(request.uri.query, known: ["workflow", "limit", "after"])
        let list = try await context.widestCluster.flowControlQueues(
            of: parameters["workflow"], limit: parameters.number("limit", in: 1...1_000, default: 50),
            after: parameters.cursor, timeout: limits.callTimeout * 2)
        return try Reply(
            API.QueueList(queues: list.queues, next: list.next, incomplete: list.isIncomplete))
    }

    /// Handles `GET /v1/queues/{workflow}/{key}`.
    func queue(_ request: Request, _ context: Routes.Context) async throws -> Reply<FlowControlQueue> {
        let workflow = context.parameters.get("workflow")?.percentDecoded ?? ""
        let key = context.parameters.get("key")?.percentDecoded ?? ""
        let queue = try await context.widestCluster.flowControlQueue(of: workflow, key: key)
        guard let queue else {
            throw Problem(.notFound, code: "notFound", detail: "No workflow runs or waits under this key.")
        }
        return try Reply(queue)
    }

    /// Handles `GET /v1/approvals`.
    func approvals(_ request: Request, _ context: Routes.Context) async throws -> Reply<[API.ApprovalRequest]> {
        let parameters = try QueryParameters(request.uri.query, known: ["approvers", "limit", "after"])
        let asked = parameters["approvers"].map { Set([$0]) }
        let own = context.caller.groups
        let groups = context.caller.has(.anyGroup) ? asked : asked?.intersection(own) ?? own
        let limit = try parameters.number("limit", in: 1...1_000, default: 100)
        let list = try await context.widestCluster.pendingApprovals(
            forGroups: groups, limit: limit, after: parameters.cursor,
            timeout: limits.callTimeout * 2)
        var reply = try Reply(list.requests.map(API.ApprovalRequest.init(_:)))
        if list.isIncomplete { reply.headers[.incomplete] = "true" }
        if let next = list.next {
            let group = parameters["approvers"].map { "&approvers=\($0.percentEncoded())" } ?? ""
            reply.headers[.link] =
                "</v1/approvals?after=\(next.percentEncoded())&limit=\(limit)\(group)>; rel=\"next\""
        }
        return reply
    }
}

extension QueryParameters {
    /// The pagination cursor that the previous page returned.
    var cursor: String? { self["after"].flatMap { $0.isEmpty ? nil : $0 } }
}
