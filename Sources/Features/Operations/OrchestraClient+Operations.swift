import OrchestraAgents
public import OrchestraCore
public import OrchestraGrains
import OrchestraKnowledge
public import OrchestraWorkflows

extension OrchestraClient {
    /// Counts the workflows of one tenant that match a filter. Use it as a dry run of a batch operation.
    ///
    /// - Parameters:
    ///   - filter: The conditions.
    ///   - tenant: The tenant's name. The default is the client's tenant, or the workflows that belong to no tenant.
    /// - Returns: The number of matching workflows.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid filter or tenant name, with `forbidden` for
    ///   another tenant, or with `unavailable` while a partition is moving.
    public func countWorkflows(matching filter: WorkflowFilter, tenant: String? = nil) async throws(OrchestraError)
        -> Int
    {
        try await Sweep.workflows(filter: filter, action: .delete).count(restricted(to: tenant))
    }

    /// Starts a durable operation on all workflows of one tenant that match a filter.
    ///
    /// ```swift
    /// let filter = WorkflowFilter(name: "Order", statuses: [.failed])
    /// let report = try await cluster.startBatch(.reset(toStep: "charge"), on: filter).result()
    /// ```
    ///
    /// - Parameters:
    ///   - action: The change to apply.
    ///   - filter: The conditions. Workflows that are accepted after this call do not match.
    ///   - tenant: The tenant's name. The default is the client's tenant, or the workflows that belong to no tenant.
    /// - Returns: The workflow that performs the operation.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid action, filter or tenant name, or with
    ///   `forbidden` for another tenant or for a user without `workflows:manage`.
    @discardableResult
    public func startBatch(
        _ action: BatchOperation.Action, on filter: WorkflowFilter, tenant: String? = nil
    ) async throws(OrchestraError) -> WorkflowHandle<BatchOperation> {
        try await start(.workflows(filter: filter, action: action), tenant: tenant)
    }

    /// Starts to delete a user's workflows, conversations, memories and session, and the details of their effects.
    ///
    /// - Parameters:
    ///   - user: The name of the API key, the token's subject or the external account. It may have a tenant's prefix.
    ///   - tenant: The tenant's name. The default is the client's tenant, or none.
    /// - Returns: The workflow that performs the deletion.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid name, or with `forbidden` for a user without
    ///   `workflows:manage`.
    @discardableResult
    public func deleteUser(_ user: String, tenant: String? = nil) async throws(OrchestraError) -> WorkflowHandle<
        BatchOperation
    > {
        let (cluster, name) = try resolve(user: user, tenant: tenant)
        return try await cluster.start(.user(name: name), tenant: nil)
    }

    /// Starts to delete a tenant's workflows, conversations, memories, knowledge and sessions, and the details of its
    /// effects.
    ///
    /// - Parameter tenant: The tenant's name.
    /// - Returns: The workflow that performs the deletion.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid name, or with `forbidden` for another tenant or
    ///   for a user without `workflows:manage`.
    @discardableResult
    public func deleteTenant(_ tenant: String) async throws(OrchestraError) -> WorkflowHandle<BatchOperation> {
        try await start(.tenant, tenant: tenant)
    }

    package func start(
        _ subject: BatchOperation.Subject, tenant: String?
    ) async throws(OrchestraError) -> WorkflowHandle<BatchOperation> {
        let cluster = try restricted(to: tenant)
        try subject.validate()
        return try await cluster.start(
            BatchOperation(subject), id: BatchOperation.idPrefix + Hexadecimal.random(byteCount: 6))
    }
}

extension BatchOperation.Subject {
    fileprivate func validate() throws(OrchestraError) {
        let rule: String?
        switch self {
        case .tenant: rule = nil
        case .user(let name):
            rule = (1...200).contains(name.utf8.count) ? nil : "A user's name must have 1 to 200 bytes."
        case .workflows(let filter, let action):
            _ = try filter.search(in: .none, query: nil, limit: 1)
            rule =
                switch action {
                case .delete: nil
                case .cancel(let reason):
                    reason?.utf8.count ?? 0 <= 1_000 ? nil : "The reason must have at most 1,000 bytes."
                case .reset(let step): (1...1_000).contains(step.utf8.count) ? nil : "A reset needs the name of a step."
                case .signal(let name, let value):
                    DeliverSignal.isName(name) && value.jsonBytes.count <= 64 << 10
                        ? nil : "A signal needs a name of 1 to 200 bytes, and a value of at most 64 KiB."
                }
        }
        if let rule { throw OrchestraError(.invalidArgument, rule) }
    }
}

extension WorkflowSnapshot {
    /// Keeps a request to delete a conversation from deleting another kind of workflow.
    package func requireConversation() throws(OrchestraError) {
        guard workflow == Conversation.name else {
            throw OrchestraError(
                .notFound, "\"\(workflowID)\" is not a conversation.", nextStep: "Delete it as a workflow.")
        }
    }
}
