import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The endpoints that act on a workflow: signal, query, approve or reject, resume, reset and fork.
struct ActionEndpoint: Sendable {
    let limits: GatewayLimits
    let admission: WorkflowAdmission

    /// Handles `POST /v1/workflows/{id}/signals/{name}`. The body is any JSON value.
    func signal(
        _ body: API.UserData, request: Request, context: Routes.Context
    ) async throws -> Reply<API.AcceptedSignal> {
        let id = try context.workflowID(isChange: true)
        guard let name = context.parameters.get("name")?.percentDecoded, DeliverSignal.isName(name) else {
            throw Problem(.badRequest, code: "invalidArgument", detail: "The signal name must be 1 to 200 bytes long.")
        }
        let text = Payload(body.value ?? .string(""))
        try limits.check(largeInputSize: text.text.utf8.count)
        let stored = try await context.cluster.blobs(of: id).offload(text)
        _ = try await context.calls.send(
            DeliverSignal(name, text: stored), to: id, timeout: limits.callTimeout * 2)
        return try Reply(API.AcceptedSignal(workflowId: id, signal: name))
    }

    /// Handles `POST /v1/workflows/{id}/signal-with-start`.
    func signalWithStart(_ body: API.SignalWithStartRequest, request: Request, context: Routes.Context) async throws
        -> Reply<API.AcceptedSignal>
    {
        let id = try context.workflowID(isChange: true)
        let calls = context.calls
        let key = try request.idempotencyKey()
        guard DeliverSignal.isName(body.signal) else {
            throw Problem.invalid("The field \"signal\" is not a valid name.", "Use a name of 1 to 200 bytes.")
        }
        // The silo checks only the ids of users, but not those of an open gateway's anonymous callers.
        try ChosenWorkflowID.checkLength(of: id)
        let name = body.workflow
        let input = Payload(body.input)
        let value = Payload(body.value ?? .string(""))
        context.audit?.note(["name": name, "signal": body.signal])
        try admission.check(name, input)
        try limits.check(largeInputSize: value.text.utf8.count)
        try await admission.checkQuota(
            id, size: input.text.utf8.count + value.text.utf8.count, isSchedule: name == Schedule.name, calls)
        var start = StartWorkflow(name, try await calls.offload(input: input, of: name, id: id))
        start.signal = DeliverSignal(body.signal, text: try await calls.cluster.blobs(of: id).offload(value))
        _ = try await calls.cluster.grain(WorkflowGrain.self, key: id).send(
            start, timeout: limits.callTimeout * 2,
            requestID: key.map { WorkflowIdentity.digest(ofKey: $0, of: context.caller) })
        return try Reply(API.AcceptedSignal(workflowId: id, signal: body.signal), started: id)
    }

    /// Handles `GET /v1/workflows/{id}/queries/{name}`.
    func query(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.UserData> {
        let id = try context.workflowID(isChange: false)
        let calls = context.calls
        let name = context.parameters.get("name")?.percentDecoded ?? ""
        let json = try await calls.cluster.grain(WorkflowGrain.self, key: id)
            .query(GetQueryValue(name: name), timeout: limits.callTimeout * 2).value
        guard let json else {
            throw Problem(
                .notFound, code: "notFound",
                detail: "The workflow has not set the query value \"\(name.prefix(100))\".",
                nextStep: "Check the name, or ask again when the workflow has progressed.")
        }
        return Reply(encoded: .json(.ok, text: json.utf8))
    }

    /// Handles `POST /v1/approvals/{id}`. The slash in the id may be written as it is or as `%2F`.
    func decide(
        _ body: API.DecisionRequest, request: Request, context: Routes.Context
    ) async throws -> Reply<API.Decision> {
        let segments = try [context.pathParameter("id")] + [context.parameters.get("step")].compactMap(\.self)
        let named = try ApprovalRequest.parse(id: segments.joined(separator: "/"))
        let step = StepID(workflow: try context.principal.key(named.workflow, isChange: true), number: named.number)
        let id = step.description
        context.audit?.note(workflow: step.workflow, ["approval": id])
        let decision = Approval(body)
        context.audit?.note([
            "decision": decision.resolution?.rawValue ?? API.Verdict(decision).rawValue,
            "edited": "\(decision.edited != nil)",
        ])
        // `WorkflowCalls.send` would report a decision that does not fit the request as an internal error.
        let decided = try await context.cluster.grain(WorkflowGrain.self, key: step.workflow).send(
            SubmitApproval(step: step.number, decision), timeout: limits.callTimeout * 2)
        return try Reply(
            API.Decision(
                id: id, decision: API.Verdict(decided), resolution: decided.resolution, decidedBy: decided.decidedBy))
    }

    /// Handles `POST /v1/workflows/{id}/resume`.
    func resume(_ body: API.Empty, request: Request, context: Routes.Context) async throws -> Reply<API.Workflow> {
        let id = try context.workflowID(isChange: true)
        let calls = context.calls
        let snapshot = try await calls.send(ResumeWorkflow(), to: id, timeout: limits.callTimeout * 2)
        return try await Reply(calls.answer(for: context.principal, snapshot, timeout: limits.callTimeout))
    }

    /// Handles `POST /v1/workflows/{id}/reset`.
    func reset(
        _ body: API.ResetRequest, request: Request, context: Routes.Context
    ) async throws -> Reply<API.Workflow> {
        let id = try context.workflowID(isChange: true)
        let calls = context.calls
        context.audit?.note(["step": body.to])
        let snapshot = try await calls.send(ResetWorkflow(to: body.to), to: id, timeout: limits.callTimeout * 2)
        return try await Reply(calls.answer(for: context.principal, snapshot, timeout: limits.callTimeout))
    }

    /// Handles `POST /v1/workflows/{id}/fork`.
    func fork(
        _ body: API.ForkRequest, request: Request, context: Routes.Context
    ) async throws -> Reply<API.AcceptedWorkflow> {
        let original = try context.workflowID(isChange: true)
        let calls = context.calls
        let id = try body.id.map { name throws(Problem) in try context.principal.key(name, isChange: true) }
        var input = body.input.map { Payload($0) }
        var checkedType: String?
        if let given = input {
            let name = try await calls.status(of: original, timeout: limits.callTimeout).workflow
            try admission.check(name, given)
            checkedType = name
            input = try await calls.offload(input: given, of: name, id: original)
        }
        let forked = try await calls.cluster.grain(WorkflowGrain.self, key: original)
            .fork(from: body.from, input, checkedType: checkedType, id: id, timeout: limits.callTimeout * 2)
        context.audit?.note(workflow: forked.id.key, ["original": original, "step": body.from])
        return try Reply(API.AcceptedWorkflow(workflowId: forked.id.key), started: forked.id.key)
    }
}
