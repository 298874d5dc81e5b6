import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The endpoints that act on a workflow: signal, query, approve or reject, resume, reset and fork.
struct ActionEndpoint: Sendable {
    let limits: GatewayLimits
    let calls: WorkflowCalls
    let bodies: RequestBodies
    let admission: WorkflowAdmission

    /// Handles `POST /v1/workflows/{id}/signals/{name}`. The body is any JSON value.
    func signal(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        guard let name = context.parameters.get("name")?.percentDecoded, DeliverSignal.isName(name) else {
            throw Problem(.badRequest, code: "invalidArgument", detail: "The signal name must be 1 to 200 bytes long.")
        }
        return try await bodies.json(request, context: context, mayBeLarge: true) { body in
            let text = Payload(body ?? .string(""))
            try limits.check(largeInputSize: text.text.utf8.count)
            let stored = try await calls.cluster.blobs(of: id).offload(text)
            _ = try await calls.from(context).send(
                DeliverSignal(name, text: stored), to: id, timeout: limits.callTimeout * 2)
            return .json(.accepted, .object([("workflowId", .string(id)), ("signal", .string(name))]))
        }
    }

    /// Handles `POST /v1/workflows/{id}/signal-with-start` with `{"workflow", "input", "signal", "value"?}`.
    func signalWithStart(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        let calls = calls.from(context)
        let key = try request.idempotencyKey()
        let members = ["workflow", "input", "signal", "value"]
        return try await bodies.members(members, of: request, context: context, mayBeLarge: true) { body in
            guard let name = try body.text("workflow"), let input = body["input"].map({ Payload($0) }),
                let signal = try body.text("signal")
            else {
                throw Problem.invalid("\"workflow\", \"input\" or \"signal\" is missing.", "Include all three members.")
            }
            guard DeliverSignal.isName(signal) else {
                throw Problem.invalid("The signal's name is invalid.", "Use a name of 1 to 200 bytes.")
            }
            guard id.utf8.count <= TriggerEndpoint.maximumIDLength else {
                throw Problem.invalid(
                    "The workflow id is too long.", "Use at most \(TriggerEndpoint.maximumIDLength) bytes.")
            }
            let value = Payload(body["value"] ?? .string(""))
            context.audit?.note(["name": name, "signal": signal])
            try admission.check(name, input)
            try limits.check(largeInputSize: value.text.utf8.count)
            try await admission.checkChosenID(id, self.calls, by: context.caller)
            try await admission.checkQuota(id, size: input.text.utf8.count, isSchedule: name == Schedule.name, calls)
            var start = StartWorkflow(name, try await calls.offload(input: input, of: name, id: id))
            start.signal = DeliverSignal(signal, text: try await calls.cluster.blobs(of: id).offload(value))
            _ = try await calls.cluster.grain(WorkflowGrain.self, key: id).send(
                start, timeout: limits.callTimeout * 2,
                requestID: key.map { WorkflowIdentity.id(forKey: $0, of: context.caller) })
            var response = Response.json(.accepted, ["workflowId": .string(id), "signal": .string(signal)])
            response.locate(workflow: id)
            return response
        }
    }

    /// Handles `GET /v1/workflows/{id}/queries/{name}`.
    func query(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: false)
        let calls = calls.from(context)
        let name = context.parameters.get("name")?.percentDecoded ?? ""
        let json = try await bodies.admit(context) {
            try await calls.cluster.grain(WorkflowGrain.self, key: id)
                .query(GetQueryValue(name: name), timeout: limits.callTimeout * 2).value
        }
        guard let json else {
            throw Problem(
                .notFound, code: "notFound",
                detail: "The workflow has not set the query value \"\(name.prefix(100))\".",
                nextStep: "Check the name, or ask again when the workflow has progressed.")
        }
        return .json(.ok, text: Array(json.utf8))
    }

    /// Handles `POST /v1/approvals/{id}` with the body `{"decision": "approve" | "reject", "note", "edited"}`. For an
    /// unknown outcome, `"resolution"` can take the place of `"decision"`.
    ///
    /// The id consists of the workflow id, a slash and the step number.
    func decide(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        let (workflow, step) = try ApprovalRequest.parse(id: id)
        context.audit?.note(workflow: workflow, ["approval": id])
        return try await bodies.members(
            ["decision", "resolution", "note", "edited", "by"], of: request, context: context
        ) { body in
            let decision = try ActionEndpoint.approval(body)
            context.audit?.note([
                "decision": decision.resolution?.rawValue ?? (decision.isApproved ? "approve" : "reject"),
                "edited": "\(decision.edited != nil)",
            ])
            let decided = try await calls.from(context).send(
                SubmitApproval(step: step, decision), to: workflow, timeout: limits.callTimeout * 2)
            return .json(
                .ok,
                .object([
                    ("id", .string(id)), ("decision", .string(decided.isApproved ? "approve" : "reject")),
                    ("resolution", .string(decided.resolution?.rawValue)), ("decidedBy", .string(decided.decidedBy)),
                ]))
        }
    }

    /// Handles `POST /v1/workflows/{id}/resume`.
    func resume(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        let calls = calls.from(context)
        return try await bodies.members([], of: request, context: context) { _ in
            let reply = try await calls.send(ResumeWorkflow(), to: id, timeout: limits.callTimeout * 2)
            return .json(.ok, try await calls.answer(for: context.principal, reply, timeout: limits.callTimeout))
        }
    }

    /// Handles `POST /v1/workflows/{id}/reset` with `{"to": "a step"}`.
    func reset(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.workflowID(isChange: true)
        let calls = calls.from(context)
        return try await bodies.members(["to"], of: request, context: context) { body in
            guard let step = try body.text("to") else {
                throw Problem(
                    .badRequest, code: "invalidArgument", detail: "The member \"to\" is missing.",
                    nextStep: "Set it to the name of the first step to repeat.")
            }
            context.audit?.note(["step": step])
            _ = try await admission.checkRepetition(of: id, calls)
            let reply = try await calls.send(ResetWorkflow(to: step), to: id, timeout: limits.callTimeout * 2)
            return .json(.ok, try await calls.answer(for: context.principal, reply, timeout: limits.callTimeout))
        }
    }

    /// Handles `POST /v1/workflows/{id}/fork` with `{"from": "a step", "input"?, "id"?}`.
    func fork(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let original = try context.workflowID(isChange: true)
        let calls = calls.from(context)
        return try await bodies.members(["from", "input", "id"], of: request, context: context, mayBeLarge: true) {
            body in
            guard let step = try body.text("from") else {
                throw Problem(
                    .badRequest, code: "invalidArgument", detail: "The member \"from\" is missing.",
                    nextStep: "Set it to the name of the first step that the new workflow should run.")
            }
            let id = try body.text("id").map { name throws(Problem) in try context.principal.key(name, isChange: true) }
            var input = body["input"].map { Payload($0) }
            let name = try await admission.checkRepetition(of: original, calls)
            if let given = input {
                try admission.check(name, given)
                input = try await calls.offload(input: given, of: name, id: original)
            }
            if let id { try await admission.checkChosenID(id, self.calls, by: context.caller) }
            let forked = try await calls.cluster.grain(WorkflowGrain.self, key: original)
                .fork(from: step, input, id: id, timeout: limits.callTimeout * 2)
            context.audit?.note(workflow: forked.id.key, ["original": original, "step": step])
            var response = Response.json(
                .accepted, .object([("workflowId", .string(forked.id.key)), ("status", .string("accepted"))]))
            response.locate(workflow: forked.id.key)
            return response
        }
    }

    /// Reads a decision from the members of a request.
    static func approval(_ body: [String: JSONValue]) throws(Problem) -> Approval {
        if let name = try body.text("resolution") {
            guard let resolution = OutcomeResolution(rawValue: name), body["decision"] == nil, body["edited"] == nil
            else {
                throw Problem.invalid(
                    "The member \"resolution\" is invalid.",
                    #"Set it to "happened", "retry" or "failed", and leave out "decision" and "edited"."#)
            }
            return Approval(resolution: resolution, note: try body.text("note"), decidedBy: try body.text("by"))
        }
        guard let decision = try body.text("decision"), ["approve", "reject"].contains(decision) else {
            throw Problem(
                .badRequest, code: "invalidArgument", detail: "The member \"decision\" is missing or invalid.",
                nextStep:
                    #"Set "decision" to "approve" or "reject". The strings "note", "edited" and "by" are optional."#
            )
        }
        return Approval(
            isApproved: decision == "approve", note: try body.text("note"), edited: try body.text("edited"),
            decidedBy: try body.text("by"))
    }
}
