import HTTPTypes
import Hummingbird
import Logging
import NIOCore
import OrchestraCore
import OrchestraRecords
import OrchestraSilo
import OrchestraTransport

/// `POST /v1/workflows`: checks the request, writes a start event, and answers 202 once the broker has it.
///
/// With an `Idempotency-Key` the workflow's id follows from the key, so every repetition, at whichever gateway, is the
/// same workflow: the first record of an id counts, the grain ignores the others. Before and after writing, the owner is
/// asked whose input the workflow has, so that another body under the same key is told 422, also when both came at
/// once. An owner that cannot be reached does not stop a trigger: its record is durable.
struct TriggerEndpoint: Sendable {
    let nodeID: String
    let limits: GatewayLimits
    let workflows: [WorkflowFunction]
    let sink: any StartEventSink
    let calls: WorkflowCalls
    let ids: WorkflowIDSource
    let accepted: RecentlyAccepted
    let traces: TraceSource
    let bodies: RequestBodies
    /// For triggers in progress.
    let places: WorkGauge
    let now: @Sendable () -> Timestamp

    /// Of a workflow. One that it starts, as a schedule does, has the same id with a number behind it.
    static let maximumIDLength = GrainID.maximumKeyLength - 12

    func respond(to request: Request, _ context: Routes.Context) async throws -> Response {
        try request.checkThatItIsJSON()
        let key = try request.idempotencyKey()
        let name = context.principal
        return try await bodies.read(request, for: name) { body in
            // Not before: who sends slowly keeps nobody out.
            guard places.acquire(for: name) else {
                throw Problem(
                    .serviceUnavailable, "overloaded", "\(places.count) triggers are in progress",
                    nextStep: "try again after a second", retryAfter: 1)
            }
            defer { places.release(for: name) }
            return try await start(read(body), key: key, request, context)
        }
    }

    private func start(
        _ trigger: TriggerRequest, key: String?, _ request: Request, _ context: Routes.Context
    ) async throws -> Response {
        try checkThatItCanBeWritten()
        let now = now()
        var random = SystemRandomNumberGenerator()
        let caller = request.headers[.traceParent].flatMap(TraceParent.init)
        let span = caller?.child(using: &random) ?? traces.begin(using: &random)
        let id = trigger.id ?? key.map(WorkflowIdentity.id(forKey:)) ?? ids.next(now: now, using: &random)
        let grain = try GrainID(type: WorkflowGrain.type, key: context.caller.key(id))
        let surplus = grain.key.utf8.count - TriggerEndpoint.maximumIDLength
        guard surplus <= 0 else {
            throw Problem(
                .badRequest, "invalidArgument", "the id has \(id.utf8.count) bytes",
                nextStep: "use at most \(id.utf8.count - surplus): workflows that it starts are called after it")
        }
        let event = WorkflowStartEvent(
            workflowId: grain.key,
            workflow: trigger.workflow, input: trigger.input.text,
            inputDigest: trigger.input.digest(of: trigger.workflow, at: trigger.startAt),
            acceptedAt: now, gateway: nodeID, traceParent: span.header,
            inputIsJSON: trigger.input.isJSON, startAt: trigger.startAt)
        let isChosen = key != nil || trigger.id != nil
        let earlier = !isChosen ? Earlier.none : try await earlier(event)
        if earlier == .sameBody { return accept(event.workflowId, isReplay: true) }
        let position = try await append(event)
        if isChosen, earlier != .ownerOutOfReach { try await checkThatItCounted(event, position) }
        accepted.remember(event.workflowId, at: position)
        traces.record(event, span, parentID: caller?.spanID, until: self.now())
        return accept(event.workflowId, isReplay: false)
    }

    private func accept(_ workflowID: String, isReplay: Bool) -> Response {
        var response = Response.json(
            .accepted, .object([("workflowId", .string(workflowID)), ("status", .string("accepted"))]))
        response.locate(workflow: workflowID)
        if isReplay { response.headers[.idempotencyReplayed] = "true" }
        return response
    }

    // MARK: Reading the request

    private func read(_ body: ByteBuffer) throws(Problem) -> TriggerRequest {
        let trigger: TriggerRequest
        do throws(JSONProblem) {
            trigger = try TriggerRequest(json: body.readableBytesView)
        } catch {
            var problem = Problem(
                .badRequest, "invalidArgument", error.description,
                nextStep: "send {\"workflow\": \"\(workflows.first?.name ?? "name")\", \"input\": \"the text\"}")
            if let place = error.place {
                problem.members = [
                    ("line", .integer(place.line)), ("column", .integer(place.column)), ("byte", .integer(place.byte)),
                ]
            }
            throw problem
        }
        let size = trigger.input.text.utf8.count
        guard size <= limits.maximumInputSize else {
            throw Problem(
                .contentTooLarge, "tooLarge",
                "the input has \(size) bytes of UTF-8; the limit is \(limits.maximumInputSize) bytes",
                nextStep: "send a shorter text")
        }
        let names = workflows.map(\.name)
        guard let workflow = workflows.first(where: { $0.name == trigger.workflow }) else {
            var problem = Problem(
                .unprocessableContent, "notFound", "no workflow is named \"\(trigger.workflow.prefix(100))\"",
                nextStep: "the workflows here are: \(names.joined(separator: ", "))")
            problem.members = [("workflows", .array(names.map(JSONValue.string)))]
            throw problem
        }
        do throws(OrchestraError) {
            try workflow.check(trigger.input) { name in workflows.first { $0.name == name } }
        } catch {
            throw Problem(
                .unprocessableContent, "invalidArgument",
                "the input is not that of \"\(workflow.name)\": \(error.message)",
                nextStep: "its schema is at /v1/workflow-definitions")
        }
        return trigger
    }

    // MARK: Writing, and keys

    /// Longer than the second after which a passing refusal can be repeated: what this gateway knows to be missing has
    /// been missing for a while, and is looked for twice a second.
    private static let retryAfterObstacle = 5

    /// Refuses at once what would only wait until it times out. `GET /health/ready` tells the same.
    private func checkThatItCanBeWritten() throws(Problem) {
        guard let obstacle = sink.obstacle else { return }
        var problem = Problem(
            .serviceUnavailable, "unavailable", obstacle, nextStep: "try again after some seconds",
            retryAfter: TriggerEndpoint.retryAfterObstacle)
        problem.isInternal = true
        throw problem
    }

    private func append(_ event: WorkflowStartEvent) async throws -> GrainCallRequest.Position {
        do throws(OrchestraError) {
            return try await sink.append(event)
        } catch {
            var problem = Problem(error)
            if error.code == .outcomeUnknown { problem.members = [("workflowId", .string(event.workflowId))] }
            throw problem
        }
    }

    /// What there is under a key before its event is written.
    private enum Earlier {
        case none, sameBody, ownerOutOfReach
    }

    /// - Throws: ``Problem`` 422 when the key's workflow has another body, 409 for a schedule that was cancelled.
    private func earlier(_ event: WorkflowStartEvent) async throws -> Earlier {
        let known: WorkflowSnapshot
        do throws(OrchestraError) {
            known = try await calls.status(of: event.workflowId, within: limits.keyCheckTimeout)
        } catch {
            return error.code == .notFound ? .none : .ownerOutOfReach
        }
        try compare(known, event)
        try known.checkThatItGoesOn()
        return .sameBody
    }

    /// Of two bodies under one key the first record counts: the other's sender must know.
    private func checkThatItCounted(
        _ event: WorkflowStartEvent, _ position: GrainCallRequest.Position
    ) async throws {
        do {
            let status = try await calls.status(
                of: event.workflowId, within: limits.keyCheckTimeout, after: position)
            try compare(status, event)
        } catch let error as OrchestraError where error.code == .notFound {
            throw Problem(
                .conflict, "conflict", "the workflow of this Idempotency-Key has ended long ago and was forgotten",
                nextStep: "use a new key for a new workflow")
        } catch is OrchestraError {
            // The owner cannot be reached in time; the record is durable, so the trigger is accepted all the same.
        }
    }

    private func compare(_ known: WorkflowSnapshot, _ event: WorkflowStartEvent) throws(Problem) {
        guard known.isRepeated(by: event) else {
            throw Problem(
                .unprocessableContent, "conflict", "this Idempotency-Key was used with another body",
                nextStep: "repeat the first request unchanged, or use a new key for a new workflow")
        }
    }
}

extension HTTPField.Name {
    static let idempotencyReplayed = HTTPField.Name("Idempotency-Replayed")!
    static let traceParent = HTTPField.Name("traceparent")!
}
