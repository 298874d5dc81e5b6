import Logging
public import OrchestraAgents
public import OrchestraCore
public import OrchestraGrains
public import OrchestraSessions
public import OrchestraWorkflows

/// The parts of a gateway that act for users.
struct UserServices: Sendable {
    /// The gateway's own client, to which no access policy applies.
    let system: OrchestraClient
    let admission: WorkflowAdmission
    let access: Access
    let bodies: RequestBodies
    let logger: Logger

    var limits: GatewayLimits { bodies.limits }
}

/// A user on whose behalf a gateway extension acts.
///
/// The methods apply the same scopes, tenant isolation, ownership rules, rate limit and quotas as the HTTP API, and
/// write the same audit log. Besides the errors that they list, they throw `OrchestraError` with `forbidden` for a
/// missing scope, `overloaded` above the rate limit, and `unavailable` during an outage.
public struct GatewayUser: Sendable {
    /// The scopes that can each read at least the user's own workflows.
    static let readingScopes: [AccessScope] = [.readWorkflows, .runWorkflows, .manageWorkflows]

    private let scope: RequestScope
    private let services: UserServices
    /// The name under which the rate limit counts this user's operations, or `nil` if the request was already counted.
    private let rateName: String?

    /// Creates a user who has not sent an HTTP request.
    init(_ principal: Principal, _ services: UserServices) {
        self.init(
            RequestScope(principal, access: services.access, system: services.system), services,
            rateName: principal.caller.keyID ?? principal.caller.ownerID)
    }

    init(_ scope: RequestScope, _ services: UserServices, rateName: String?) {
        self.scope = scope
        self.services = services
        self.rateName = rateName
    }

    private var principal: Principal { scope.principal }

    /// A client for one operation. A user can stay connected for days, so each operation counts its blobs separately.
    private var operationClient: OrchestraClient { scope.cluster.withNewBlobAccount() }

    /// The user's identity.
    public var caller: Caller { principal.caller }

    /// The user's permissions.
    public var scopes: Set<AccessScope> { principal.scopes }

    /// A client that acts as the user and is restricted to the user's tenant.
    ///
    /// The silos apply the same access rules to it as to the HTTP API, except that it can call the application's grains
    /// without `grains:call`. Its calls are not audited or rate limited, so prefer the methods of this type.
    public var cluster: OrchestraClient {
        var client = operationClient
        client.tenant = principal.tenant
        return client
    }

    /// The user's subscriptions, inbox and conversations.
    public var session: UserSession {
        get throws(OrchestraError) { try session(ofGroup: nil) }
    }

    func session(ofGroup group: String?) throws(OrchestraError) -> UserSession {
        try UserSession(group: group, cluster: operationClient)
    }

    var calls: WorkflowCalls { WorkflowCalls(cluster: operationClient) }

    private var timeout: Duration { services.limits.callTimeout * 2 }

    /// Starts a public workflow. The user needs the scope `workflows:run`.
    ///
    /// - Parameters:
    ///   - name: The workflow's name.
    ///   - input: The workflow's properties, or a string if it has a single string property.
    ///   - idempotencyKey: A key that makes a retry return the same workflow. The default starts a new workflow.
    /// - Returns: The workflow's id.
    /// - Throws: `OrchestraError` with `notFound` for an unknown workflow, `invalidArgument` for an invalid input, or
    ///   `conflict` if the key was used for a different start.
    @discardableResult
    public func startWorkflow(_ name: String, input: JSONValue, idempotencyKey: String? = nil) async throws -> String {
        let id = WorkflowIdentity.workflowID(forKey: idempotencyKey ?? Hexadecimal.random(byteCount: 16), of: caller)
        return try await change("trigger", id: id, scopes: [.runWorkflows]) { key in
            let input = Payload(input)
            let admission = services.admission
            try admission.check(name, input)
            try await admission.checkQuota(key, size: input.text.utf8.count, isSchedule: name == Schedule.name, calls)
            let start = StartWorkflow(name, try await calls.offload(input: input, of: name, id: key))
            return try await calls.cluster.grain(WorkflowGrain.self, key: key).send(start, timeout: timeout)
        }
    }

    /// Returns the status of a workflow that the user may read.
    ///
    /// - Parameter id: The workflow's id.
    /// - Throws: `OrchestraError` with `notFound` if the workflow does not exist or the user may not read it.
    public func status(ofWorkflow id: String) async throws -> WorkflowSnapshot {
        try await calls.status(of: key(toRead: id), timeout: timeout)
    }

    /// Cancels a workflow that the user owns, or any workflow of the tenant with the scope `workflows:manage`.
    ///
    /// - Parameter id: The workflow's id. A finished workflow is not changed.
    /// - Returns: The workflow's status after the request.
    /// - Throws: `OrchestraError` with `notFound` if the user may not read the workflow.
    @discardableResult
    public func cancelWorkflow(_ id: String) async throws -> WorkflowSnapshot.Status {
        try await change("cancel", id: id, scopes: [.runWorkflows, .manageWorkflows]) { key in
            // The query makes the owner process a start event that was accepted only a moment ago.
            _ = try await calls.status(of: key, timeout: timeout)
            return try await calls.cancel(key, by: caller.user, timeout: timeout).status
        }
    }

    /// Approves or rejects an approval request. The first decision is final.
    ///
    /// - Parameters:
    ///   - id: The request's id, such as `order-7/3`.
    ///   - decision: The decision.
    ///   - excludingRequester: Pass `true` to refuse the requester even a rejection or a permitted self-approval. It
    ///     does not affect confirmations. The default is `false`.
    ///   - idempotencyKey: A key that makes a retry succeed instead of reporting a conflict. The default is none.
    /// - Throws: `OrchestraError` with `forbidden` if the user may not decide, `conflict` if the request is no longer
    ///   pending, or `notFound`.
    public func decide(
        approval id: String, _ decision: Approval, excludingRequester: Bool = false, idempotencyKey: String? = nil
    ) async throws {
        let step = try ApprovalRequest.parse(id: id)
        var submit = SubmitApproval(step: step.number, decision)
        submit.excludesRequester = excludingRequester
        try await change("decide", id: step.workflow, scopes: [.decide, .runWorkflows]) { key in
            _ = try await calls.cluster.grain(WorkflowGrain.self, key: key).send(
                submit, timeout: timeout,
                requestID: idempotencyKey.map { WorkflowIdentity.digest(ofKey: $0, of: caller) })
        }
    }

    /// Returns one of the user's conversations, and starts it if it does not exist. The user needs the scope
    /// `workflows:run`.
    ///
    /// - Parameters:
    ///   - id: The conversation's id.
    ///   - agent: The name of an agent that holds conversations.
    /// - Throws: `OrchestraError` with `notFound` for an unknown agent, or with `conflict` if the id belongs to another
    ///   agent or user.
    public func conversation(_ id: String, with agent: String) async throws -> ConversationReference {
        try await change("sendMessage", id: id, scopes: [.runWorkflows]) { key in
            try services.admission.publicAgents.check(agent: agent)
            try await services.admission.checkQuota(key, size: 0, calls)
            return try await calls.cluster.conversation(key, with: agent)
        }
    }

    /// Lets the user take part in a conversation that any user of the tenant has started, such as a group chat. The
    /// user needs the scope `workflows:run`, and each message runs as its sender.
    ///
    /// The extension decides who may take part. Pass only values that it has stored from ``conversation(_:with:)``,
    /// never values that a user has sent.
    ///
    /// - Parameters:
    ///   - id: The conversation's id.
    ///   - runID: The conversation's `runID`. It keeps the messages from reaching a user who takes the id after the
    ///     conversation was deleted or has expired.
    /// - Throws: `OrchestraError` with `conflict` if that conversation no longer exists, or with `notFound` if its
    ///   agent is no longer public.
    public func joinConversation(_ id: String, runID: String) async throws -> ConversationReference {
        try await change("sendMessage", id: id, scopes: [.runWorkflows]) { key in
            try await services.admission.checkQuota(key, size: 0, calls)
            // The extension has decided that the user may take part, even if another user owns the conversation.
            let application = cluster.asApplication
            let workflow = try application.grain(WorkflowGrain.self, key: key)
            let status: WorkflowSnapshot
            do throws(OrchestraError) {
                status = try await workflow.query(GetStatus(), timeout: timeout).value
                try await workflow.checkRun(is: runID, timeout: timeout)
            } catch {
                throw error.code == .notFound ? OrchestraError.replacedRun(of: key) : error
            }
            // The agent may have become private since the conversation started.
            if let agent = status.searchAttributes?[ConversationOverview.agentAttribute] {
                try services.admission.publicAgents.check(agent: agent)
            }
            let client = status.ownerID == caller.ownerID ? operationClient : application
            return ConversationReference(id: key, runID: runID, cluster: client)
        }
    }

    // MARK: Checks

    /// Checks the rate limit, and that the user has one of the scopes.
    func admit(_ scopes: [AccessScope]) throws(OrchestraError) {
        do throws(Problem) {
            if let rateName { try services.access.checkRate(of: rateName) }
            try services.access.check(principal, hasAnyOf: scopes)
        } catch {
            throw OrchestraError(error)
        }
    }

    /// Checks that the user may read workflows, and returns the key for a workflow's id.
    func key(toRead id: String) throws(OrchestraError) -> String {
        try admit(GatewayUser.readingScopes)
        do throws(Problem) { return try principal.key(id, isChange: false) } catch { throw OrchestraError(error) }
    }

    /// Checks and audits an operation that changes a workflow. `body` receives the workflow's key.
    private func change<Result>(
        _ action: String, id: String, scopes: [AccessScope], body: (String) async throws -> Result
    ) async throws -> Result {
        func audit(_ status: String) {
            guard caller.user != nil else { return }
            let key = principal.tenant.key(id).truncated(toBytes: 700)
            services.logger.audit(action, by: caller, workflow: key, ["status": "\(status)"])
        }
        do {
            try admit(scopes)
            audit("received")
            let result = try await body(principal.key(id, isChange: true))
            audit("ok")
            return result
        } catch {
            let known = (error as? Problem).map { OrchestraError($0) } ?? error as? OrchestraError
            // Requests above the rate limit are not audited, so that the limit also bounds the log.
            if known?.code != .overloaded { audit(known?.code.rawValue ?? "failed") }
            throw known ?? error
        }
    }
}
