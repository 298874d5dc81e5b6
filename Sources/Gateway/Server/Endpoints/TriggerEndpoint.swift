import HTTPTypes
import Hummingbird
import Logging
import OrchestraCore
import OrchestraRecords
import OrchestraTransport
import OrchestraWorkflows

/// Handles `POST /v1/workflows`. It validates the request, writes a start event, and responds with 202 after the broker
/// has acknowledged the event.
///
/// With an `Idempotency-Key`, the workflow id is derived from the key, so a retry at any gateway refers to the same
/// workflow. The workflow grain applies the first start event of an id and ignores the others.
///
/// Before and after it writes the event, the gateway compares the request with the input that the workflow's owner has.
/// A different body with the same key therefore gets 422, even if the two requests are concurrent. If the owner is
/// unreachable, the request is still accepted, because its start event is durable.
struct TriggerEndpoint: Sendable {
    let nodeID: String
    let limits: GatewayLimits
    let admission: WorkflowAdmission
    let sink: any StartEventSink
    /// Finds out whether an id is in use, also if the workflow belongs to another user.
    let system: WorkflowCalls
    let ids: WorkflowIDSource
    let accepted: RecentlyAccepted
    let traces: TraceSource
    let now: @Sendable () -> Timestamp

    func start(
        _ trigger: API.StartRequest, request: Request, context: Routes.Context
    ) async throws -> Reply<API.AcceptedWorkflow> {
        let key = try request.idempotencyKey()
        let input = Payload(trigger.input)
        try admission.check(trigger.workflow, input)
        try requireAvailableSink()
        let now = now()
        var random = SystemRandomNumberGenerator()
        let parent = request.headers[.traceParent].flatMap(TraceParent.init)
        let span = parent?.child(using: &random) ?? traces.begin(using: &random)
        let id =
            trigger.id ?? key.map { WorkflowIdentity.workflowID(forKey: $0, of: context.caller) }
            ?? ids.next(now: now, using: &random)
        let workflowID = try ChosenWorkflowID(context.principal.key(id, isChange: true), of: context.caller).key
        context.audit?.note(workflow: workflowID, ["name": trigger.workflow])
        var event = WorkflowStartEvent(
            workflowId: workflowID,
            workflow: trigger.workflow, input: input.text,
            inputDigest: input.digest(of: trigger.workflow, at: trigger.startAt),
            acceptedAt: now, gateway: nodeID, traceParent: span.header,
            inputIsJSON: input.isJSON, startAt: trigger.startAt, caller: context.caller.inherited.recorded)
        let isChosen = key != nil || trigger.id != nil
        let earlier = !isChosen ? Earlier.none : try await earlier(event, context.caller)
        if earlier == .sameBody { return try accept(event.workflowId, isReplay: true) }
        try await admission.checkQuota(
            workflowID, size: event.input.utf8.count, isSchedule: event.workflow == Schedule.name, context.calls)
        event.input = try await context.calls.offload(input: input, of: trigger.workflow, id: workflowID).text
        // The event passes no silo's gate, and the calls above may have waited.
        try context.scope.checkAdmission()
        let position = try await append(event)
        if isChosen, earlier != .ownerUnreachable {
            try await verifyStartWasApplied(event, at: position, caller: context.caller)
        }
        accepted.remember(event.workflowId, at: position)
        traces.record(event, span, parentID: parent?.spanID, until: self.now())
        return try accept(event.workflowId, isReplay: false)
    }

    private func accept(_ workflowID: String, isReplay: Bool) throws -> Reply<API.AcceptedWorkflow> {
        var reply = try Reply(API.AcceptedWorkflow(workflowId: workflowID), started: workflowID)
        if isReplay { reply.headers[.idempotencyReplayed] = "true" }
        return reply
    }

    // MARK: Writing and idempotency keys

    /// The `Retry-After` value while the sink is unavailable, in seconds.
    ///
    /// It is longer than the one second for transient errors, because the outage has already lasted for some time. The
    /// sink checks for recovery twice a second.
    private static let retryAfterOutage = 5

    /// Fails fast if the write would only time out. `GET /health/ready` reports the same condition.
    private func requireAvailableSink() throws(Problem) {
        guard let reason = sink.unavailableReason else { return }
        var problem = Problem(
            .serviceUnavailable, code: "unavailable", detail: reason, nextStep: "Retry in a few seconds.",
            retryAfter: TriggerEndpoint.retryAfterOutage)
        problem.isInternal = true
        throw problem
    }

    private func append(_ event: WorkflowStartEvent) async throws -> GrainCallRequest.Position {
        do throws(OrchestraError) {
            return try await sink.append(event)
        } catch {
            var problem = Problem(error)
            if error.code == .outcomeUnknown { problem.workflowID = event.workflowId }
            throw problem
        }
    }

    /// The result of checking for an existing workflow before the start event is written.
    private enum Earlier {
        case none, sameBody, ownerUnreachable
    }

    /// Checks whether a workflow with the event's id already exists.
    ///
    /// - Throws: ``Problem`` 422 if it was started with a different body, and 409 if it is a cancelled schedule.
    private func earlier(_ event: WorkflowStartEvent, _ caller: Caller) async throws -> Earlier {
        let known: WorkflowSnapshot
        do throws(OrchestraError) {
            known = try await system.status(of: event.workflowId, timeout: limits.keyCheckTimeout)
        } catch {
            return error.code == .notFound ? .none : .ownerUnreachable
        }
        try compare(known, with: event, caller: caller)
        try known.checkNotCancelledSchedule()
        return .sameBody
    }

    /// Checks that the workflow started with this event's input. If two bodies race with one key, the first start event
    /// wins, and the other sender must get an error.
    private func verifyStartWasApplied(
        _ event: WorkflowStartEvent, at position: GrainCallRequest.Position, caller: Caller
    ) async throws {
        do {
            let status = try await system.status(
                of: event.workflowId, timeout: limits.keyCheckTimeout, after: position)
            try compare(status, with: event, caller: caller)
        } catch let error as OrchestraError where error.code == .notFound {
            throw Problem(
                .conflict, code: "conflict",
                detail: "The workflow for this Idempotency-Key has finished and has been deleted.",
                nextStep: "Use a new key to start a new workflow.")
        } catch is OrchestraError {
            // The owner did not respond in time. The start event is durable, so the request is accepted anyway.
        }
    }

    private func compare(_ known: WorkflowSnapshot, with event: WorkflowStartEvent, caller: Caller) throws(Problem) {
        // This comes first, so that the response does not reveal whether a guess of another user's input was right.
        guard known.acceptsRepeatedStart(from: caller) else {
            throw Problem(
                .conflict, code: "conflict", detail: "Another user's workflow has this id.",
                nextStep: "Choose another id.")
        }
        guard known.isRepeated(by: event) else {
            throw Problem(
                .unprocessableContent, code: "conflict",
                detail: "This Idempotency-Key was already used with another body.",
                nextStep: "Repeat the first request unchanged, or use a new key to start a new workflow.")
        }
    }
}

extension HTTPField.Name {
    static let idempotencyReplayed = HTTPField.Name("Idempotency-Replayed")!
    static let traceParent = HTTPField.Name("traceparent")!
}
