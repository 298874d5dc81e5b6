import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle

/// The endpoints that return a workflow's status, optionally as a long poll, and that cancel a workflow.
struct StatusEndpoint: Sendable {
    let limits: GatewayLimits
    let accepted: RecentlyAccepted
    let waits: ConcurrencyLimiter

    func show(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Workflow> {
        let workflowID = try context.workflowID(isChange: false)
        let wait = try WaitParameter.read(query: request.uri.query, maximum: limits.maximumWait)
        let document = try await status(of: workflowID, wait: wait, context)
        // Most documents refer to no blob, and are forwarded without being parsed.
        guard !BlobID.all(in: document).isEmpty else { return Reply(encoded: .json(.ok, text: document)) }
        // The document is edited as untyped JSON, so that the fields of a newer silo are preserved.
        let workflow = try JSONValue(parsing: document)
        guard let result = workflow["result"], let output = result["output"], let reference = BlobReference(output.text)
        else { return Reply(encoded: .json(.ok, text: document)) }
        let text = String(decoding: try await context.cluster.blobs(of: workflowID).read(reference.id), as: UTF8.self)
        var resolvedResult = result
        // `.number` is encoded verbatim, so it can embed any stored JSON without parsing it.
        resolvedResult.set("output", output.stringValue == nil ? .number(text) : .string(text))
        var resolved = workflow
        resolved.set("result", resolvedResult)
        return Reply(encoded: .json(.ok, resolved))
    }

    func cancel(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Workflow> {
        try await Reply(cancel(context.workflowID(isChange: true), by: context.principal, context.calls))
    }

    /// Returns a workflow's status. With `wait`, it first waits up to that long for the workflow to finish.
    private func status(of workflowID: String, wait: Duration?, _ context: Routes.Context) async throws -> [UInt8] {
        let holder = context.holder
        let position = accepted.position(of: workflowID)
        if let wait, wait > .zero, waits.acquire(for: holder) {
            defer { waits.release(for: holder) }
            do throws(OrchestraError) {
                return try await show(workflowID, position, calls: context.calls, timeout: wait, untilFinished: true)
            } catch {
                // After any other error, the workflow is still running or its owner is unavailable. Query it again
                // below.
                if error.code == .notFound { throw Problem(unknown(workflowID)) }
            }
        }
        do throws(OrchestraError) {
            return try await show(workflowID, position, calls: context.calls, timeout: limits.callTimeout)
        } catch {
            // The owner processes the start event before it responds, so `notFound` is reliable.
            if error.code == .notFound { throw Problem(unknown(workflowID)) }
            if error.code == .unauthorized { throw error }
            guard position == nil else {
                return API.Workflow(id: workflowID, status: .accepted).json.jsonBytes
            }
            throw Problem(ownerUnavailable(error))
        }
    }

    /// Fetches a workflow's JSON document. A long poll ends when the gateway shuts down.
    private func show(
        _ workflowID: String, _ position: GrainCallRequest.Position?, calls: WorkflowCalls, timeout timeLeft: Duration,
        untilFinished: Bool = false
    ) async throws(OrchestraError) -> [UInt8] {
        @Sendable func fetch() async throws -> [UInt8] {
            let document = try await calls.document(
                of: workflowID, timeout: timeLeft, untilFinished: untilFinished, after: position)
            return Array(document.bytes)
        }
        do {
            guard untilFinished else { return try await fetch() }
            // This is a hot path, so it avoids `cancelWhenGracefulShutdown`, whose two tasks switch threads six times.
            let poll = Task.immediate { try await fetch() }
            return try await withTaskCancellationOrGracefulShutdownHandler {
                try await poll.value
            } onCancelOrGracefulShutdown: {
                poll.cancel()
            }
        } catch let error as OrchestraError {
            throw error
        } catch {
            throw OrchestraError(.unavailable, "This gateway is shutting down.", cause: error)
        }
    }

    /// Cancels a running workflow. A finished workflow is not changed, so the request is idempotent.
    private func cancel(_ workflowID: String, by principal: Principal, _ calls: WorkflowCalls) async throws
        -> API.Workflow
    {
        do throws(OrchestraError) {
            // The query makes the owner process a start event that was accepted only a moment ago.
            let status = try await calls.status(
                of: workflowID, timeout: limits.callTimeout, after: accepted.position(of: workflowID),
                requiring: .change
            )
            if status.isFinished { return principal.shown(status) }
            let snapshot = try await calls.cancel(
                workflowID, by: principal.caller.user, timeout: limits.callTimeout * 2)
            return try await calls.answer(for: principal, snapshot, timeout: limits.callTimeout)
        } catch {
            if error.code == .notFound { throw Problem(unknown(workflowID)) }
            throw Problem(error.code == .deadlineExceeded ? ownerUnavailable(error) : error)
        }
    }

    private func unknown(_ workflowID: String) -> OrchestraError {
        OrchestraError(
            .notFound, "The workflow \"\(workflowID)\" was not found.",
            nextStep: "Check the id. Finished workflows are kept for a limited time.")
    }

    private func ownerUnavailable(_ error: OrchestraError) -> OrchestraError {
        OrchestraError(.unavailable, error.message, nextStep: "Retry in a moment.")
    }
}
