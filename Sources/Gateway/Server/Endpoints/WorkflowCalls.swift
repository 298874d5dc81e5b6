import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The queries and commands that a gateway sends to the silo that owns a workflow.
struct WorkflowCalls: Sendable {
    let cluster: OrchestraClient

    /// Returns a workflow's input in the form that a start event or command can carry.
    func offload(input: Payload, of workflow: String, id: String) async throws(OrchestraError) -> Payload {
        workflow == Schedule.name ? input : try await cluster.blobs(of: id).offload(input)
    }

    /// Returns a workflow's status.
    ///
    /// - Parameters:
    ///   - workflowID: The workflow's key in the cluster.
    ///   - timeLeft: The timeout of the query.
    ///   - after: A log position that the owner must reach before it responds.
    ///   - right: The right that the caller needs. By default, it is enough to read the workflow.
    /// - Throws: ``OrchestraError`` with `notFound` for an unknown workflow, or with a code such as `unavailable` or
    ///   `deadlineExceeded` if the owner does not respond.
    func status(
        of workflowID: String, timeout timeLeft: Duration, after: GrainCallRequest.Position? = nil,
        requiring right: WorkflowRight = .read
    ) async throws(OrchestraError) -> WorkflowSnapshot {
        try await query(GetStatus(requiring: right), of: workflowID, timeout: timeLeft, after)
    }

    /// Waits for a workflow to finish, and returns its final status.
    ///
    /// - Throws: The errors of ``status(of:timeout:after:requiring:)``, including `deadlineExceeded` if the workflow
    ///   is still running after the timeout.
    func end(of workflowID: String, timeout timeLeft: Duration) async throws(OrchestraError) -> WorkflowSnapshot {
        try await query(GetStatus(untilFinished: true), of: workflowID, timeout: timeLeft, nil)
    }

    /// Returns the JSON document that the API serves for a workflow.
    ///
    /// - Parameters:
    ///   - workflowID: The workflow's key in the cluster.
    ///   - timeLeft: The timeout of the query.
    ///   - untilFinished: Whether to wait for the workflow to finish.
    ///   - after: A log position that the owner must reach before it responds.
    /// - Throws: The errors of ``status(of:timeout:after:requiring:)``.
    func document(
        of workflowID: String, timeout timeLeft: Duration, untilFinished: Bool = false,
        after: GrainCallRequest.Position?
    ) async throws(OrchestraError) -> JSONDocument {
        try await query(GetDocument(untilFinished: untilFinished), of: workflowID, timeout: timeLeft, after)
    }

    private func query<Q: GrainQuery>(
        _ query: Q, of workflowID: String, timeout timeLeft: Duration, _ after: GrainCallRequest.Position?
    ) async throws(OrchestraError) -> Q.Reply {
        let workflow = try cluster.grain(WorkflowGrain.self, key: workflowID)
        do throws(OrchestraError) {
            return try await workflow.query(query, timeout: timeLeft, after: after).value
        } catch {
            throw error.asInternalError
        }
    }

    /// Returns a workflow's events after a given event. If there are none yet, it waits for one.
    func events(
        of workflowID: String, after id: String?, timeout timeLeft: Duration
    ) async throws(OrchestraError) -> GetEvents.Reply {
        try await cluster.grain(WorkflowGrain.self, key: workflowID)
            .query(GetEvents(after: id), timeout: timeLeft).value
    }

    func cancel(_ workflowID: String, by name: String? = nil, timeout timeLeft: Duration) async throws(OrchestraError)
        -> WorkflowSnapshot
    {
        try await send(
            CancelWorkflow(reason: "cancelled through the API\(name.map { " by \($0)" } ?? "")"), to: workflowID,
            timeout: timeLeft)
    }

    /// Returns the response body for a request that changed a workflow.
    ///
    /// Replies to commands omit the output, so this method fetches it if the principal may read it.
    func answer(for principal: Principal, _ reply: WorkflowSnapshot, timeout timeLeft: Duration)
        async throws(OrchestraError) -> API.Workflow
    {
        guard reply.status == .completed, principal.scopes.contains(.readWorkflows) else {
            return principal.shown(reply)
        }
        return API.Workflow(try await status(of: reply.workflowID, timeout: timeLeft))
    }

    func send<C: GrainCommand>(
        _ command: C, to workflowID: String, timeout timeLeft: Duration
    ) async throws(OrchestraError) -> C.Reply {
        let workflow = try cluster.grain(WorkflowGrain.self, key: workflowID)
        do throws(OrchestraError) {
            return try await workflow.send(command, timeout: timeLeft)
        } catch {
            throw error.asInternalError
        }
    }
}

extension OrchestraError {
    /// The error with `invalidArgument` changed to `internalError`. The id was validated before the call, so an invalid
    /// argument means that the message between the nodes was invalid.
    fileprivate var asInternalError: OrchestraError {
        guard code == .invalidArgument else { return self }
        return OrchestraError(.internalError, message, nextStep: nextStep, cause: cause)
    }
}
