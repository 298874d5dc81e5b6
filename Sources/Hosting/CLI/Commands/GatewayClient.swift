import Foundation
import OrchestraCore
import OrchestraGateway
import OrchestraHTTPClient
import OrchestraNode
import OrchestraWorkflows

/// Starts workflows and waits for their results through a gateway's HTTP API.
struct GatewayClient: Sendable {
    /// The maximum size of a workflow's input that a gateway accepts, in UTF-8 bytes.
    static let maximumInputSize = TenantBlobs.maximumSize
    /// How long to retry while the gateways are unavailable or busy. This is long enough to stop, rebuild and restart a
    /// cluster.
    private static let retryTimeout: Duration = .seconds(300)

    /// Returns the current URLs of the gateways. They can change when the cluster restarts.
    let gateways: @Sendable () throws(OrchestraError) -> [String]
    let send: @Sendable (HTTPRequest) async throws(HTTPError) -> HTTPResponse
    /// The delay before an unavailable gateway is retried.
    var retryDelay: Duration = .milliseconds(500)

    /// A workflow's state, as last reported by a gateway.
    struct WorkflowResponse: Sendable {
        var workflow: API.Workflow
        /// The unmodified response body.
        var json: String

        var workflowID: String { workflow.workflowId }
        var status: API.Workflow.Status { workflow.status }
        var isFinal: Bool { [.completed, .failed, .cancelled].contains(status) }
        var output: String? { workflow.result.map { $0.output.stringValue ?? $0.output.jsonText } }
        var waitingSteps: [API.Step] { (workflow.steps ?? []).filter { $0.status == .waiting } }
    }

    /// Starts a workflow and waits until it finishes.
    ///
    /// If `id` is `nil`, the workflow's ID is derived from the idempotency key. If `waits` is `false`, this method
    /// returns as soon as the gateway has accepted the workflow. `progress` receives one line for each change.
    func run(
        workflow: String, input: JSONValue, idempotencyKey: String, id: String? = nil, waits: Bool = true,
        progress: (String) -> Void
    ) async throws -> WorkflowResponse {
        let start = ContinuousClock.now
        var answer = try await trigger(
            workflow: workflow, input: input, idempotencyKey: idempotencyKey, id: id, progress: progress)
        guard waits else { return answer }
        progress("\(answer.workflowID) \(answer.status)")
        var reported: Set<String> = []
        while !answer.isFinal {
            // A suspended workflow can be resumed at any time, so keep polling at a slower rate.
            if answer.status == .suspended { try await Task.sleep(for: retryDelay * 4) }
            let next = try await poll(answer.workflowID, progress: progress)
            if next.status != answer.status {
                progress("\(next.workflowID) \(next.status) after \((ContinuousClock.now - start).secondsText)")
            }
            if let status = next.workflow.customStatus, status != answer.workflow.customStatus, !next.isFinal {
                progress(status)
            }
            for line in await blockers(of: next) where reported.insert(line).inserted { progress(line) }
            answer = next
        }
        return answer
    }

    /// Tells the user how to answer the approval request of a step.
    private func advice(for step: API.Step, of workflowID: String) -> String {
        guard let request = step.approvalRequest, request.kind == .unknownOutcome else {
            return "Step \"\(step.name)\" is waiting for approval. Use the web UI, or run "
                + "`\(programName) workflow approve \(workflowID.shellQuoted) \(step.name.shellQuoted)`"
        }
        return "The outcome of a call is unknown. Check whether it took effect. Then use the web UI, or run "
            + "`\(programName) workflow resolve \(request.id.shellQuoted) --as ANSWER`, where ANSWER is happened, "
            + "retry or failed. Error: \(request.error ?? "")"
    }

    /// Describes the errors and pending approvals that block a workflow or its child workflows.
    private func blockers(of answer: WorkflowResponse) async -> [String] {
        guard !answer.isFinal else { return [] }
        var lines = answer.workflow.error.map { ["\(answer.workflowID): \($0)"] } ?? []
        lines += answer.waitingSteps.filter { $0.approval != nil }.map { advice(for: $0, of: answer.workflowID) }
        // Check only the first few children. There can be thousands, and most are blocked for the same reason.
        for child in answer.waitingSteps.compactMap(\.workflowId).prefix(3) {
            let outcome = await attemptAll { HTTPRequest(url: "\($0)/v1/workflows/\(child.percentEncoded())") }
            if case .success(let answer) = outcome { lines += await blockers(of: answer) }
        }
        return lines
    }

    private func trigger(
        workflow: String, input: JSONValue, idempotencyKey: String, id: String?, progress: (String) -> Void
    ) async throws -> WorkflowResponse {
        let body = API.StartRequest(workflow: workflow, input: input, id: id).json.jsonBytes
        let headers = [
            (name: "content-type", value: "application/json"), (name: "idempotency-key", value: idempotencyKey),
        ]
        // Fail immediately if no gateway is reachable for the first request.
        return try await exchange(waitsForGateway: false, progress) { gateway in
            HTTPRequest(method: "POST", url: "\(gateway)/v1/workflows", headers: headers, body: body)
        }
    }

    private func poll(_ workflowID: String, progress: (String) -> Void) async throws -> WorkflowResponse {
        // Keep the long poll short, so that changes of the custom status appear promptly.
        try await exchange(waitsForGateway: true, progress) { gateway in
            HTTPRequest(url: "\(gateway)/v1/workflows/\(workflowID.percentEncoded())?wait=2s", timeout: .seconds(60))
        }
    }

    /// The outcome of a request.
    private enum Outcome {
        case success(WorkflowResponse)
        case rejected(OrchestraError)
        case busy(OrchestraError, tryAgainAfter: Duration)
        /// No gateway responded. `wasConnected` is `true` if an established connection failed.
        case unavailable(OrchestraError, wasConnected: Bool)
    }

    /// Sends an idempotent request, and retries it while the gateways are unavailable or busy. Reports each outage once
    /// when it begins and once when it ends.
    private func exchange(
        waitsForGateway: Bool, _ progress: (String) -> Void, _ request: (_ gateway: String) -> HTTPRequest
    ) async throws -> WorkflowResponse {
        var waitsForGateway = waitsForGateway
        var start: ContinuousClock.Instant?
        while true {
            let (failure, retryDelay, notice): (OrchestraError, Duration, String)
            switch await attemptAll(request) {
            case .success(let answer):
                if let start { progress("Reconnected after \((ContinuousClock.now - start).secondsText).") }
                return answer
            case .rejected(let error): throw error
            case .busy(let error, let wait):
                failure = error
                retryDelay = wait
                notice = "\(error.message) (retrying)"
            case .unavailable(let error, let wasConnected):
                waitsForGateway = waitsForGateway || wasConnected
                guard waitsForGateway else { throw error }
                failure = error
                retryDelay = self.retryDelay
                notice = "The cluster is unreachable. Retrying."
            }
            if start == nil { progress(notice) }
            let begin = start ?? .now
            start = begin
            guard ContinuousClock.now + retryDelay < begin + Self.retryTimeout else { throw failure }
            try await Task.sleep(for: retryDelay)
        }
    }

    /// Sends the request to each gateway in turn until one responds.
    private func attemptAll(_ request: (_ gateway: String) -> HTTPRequest) async -> Outcome {
        do throws(OrchestraError) {
            var wasConnected = false
            var failure = OrchestraError(.unavailable, "The cluster has no gateway.")
            for gateway in try gateways() {
                let outcome = await attempt(request(gateway))
                guard case .unavailable(let error, let didConnect) = outcome else { return outcome }
                wasConnected = wasConnected || didConnect
                failure = error
            }
            return .unavailable(failure, wasConnected: wasConnected)
        } catch {
            return .unavailable(error, wasConnected: false)
        }
    }

    private func attempt(_ request: HTTPRequest) async -> Outcome {
        let response: HTTPResponse
        do {
            response = try await send(request)
        } catch {
            let failure = OrchestraError(
                .unavailable, "No gateway is reachable: \(error.message)",
                nextStep: "Start a cluster with `\(programName) up`, or specify a gateway with --gateway.")
            return error.isRetriable ? .unavailable(failure, wasConnected: error.kind != .connect) : .rejected(failure)
        }
        if (200...299).contains(response.status) { return Self.answer(from: response) }
        let problem = Self.problem(from: response)
        // After 502 or 504, the outcome is unknown. Retrying is safe because the request is idempotent.
        guard [429, 502, 503, 504].contains(response.status) else { return .rejected(problem) }
        let seconds = response.header("retry-after").flatMap { Int($0) } ?? 1
        return .busy(problem, tryAgainAfter: .seconds(min(max(seconds, 1), 10)))
    }

    private static func answer(from response: HTTPResponse) -> Outcome {
        let workflow: API.Workflow
        do {
            workflow = try API.Workflow(json: response.body)
        } catch {
            return .rejected(
                OrchestraError(
                    .unavailable,
                    "The response is not from an Orchestra gateway of this version (HTTP \(response.status)): "
                        + "\(excerpt(response))\n\(error)",
                    nextStep: "Check the address that you passed to --gateway."))
        }
        let text = String(decoding: response.body, as: UTF8.self).trimmingCharacters(in: .whitespacesAndNewlines)
        return .success(WorkflowResponse(workflow: workflow, json: text))
    }

    /// Converts a problem document to an error. For any other body, the error contains an excerpt.
    private static func problem(from response: HTTPResponse) -> OrchestraError {
        // A proxy responds with a body of its own.
        let problem = try? API.Problem(json: response.body)
        let message = problem?.detail ?? excerpt(response)
        return OrchestraError(
            response.status >= 500 ? .unavailable : .invalidArgument,
            "The gateway rejected the request (HTTP \(response.status)): \(message)", nextStep: problem?.nextStep)
    }

    private static func excerpt(_ response: HTTPResponse) -> String {
        String(decoding: response.body.prefix(200), as: UTF8.self)
    }
}
