import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

extension WorkflowGrain {
    /// Starts a workflow, or records it as failed if its first commit is too large, its tenant is over its quota, or
    /// its first turn times out repeatedly.
    ///
    /// The sender of a start event has already received a successful response. If the event became a dead letter, the
    /// sender would hold an id that is never found.
    mutating func startOrFail(_ event: WorkflowStartEvent, _ turn: inout Turn) async throws {
        guard isVacant, !repeatsDeletedStart(event) else { return try await start(event, &turn) }
        if let rejection = turn.calls?.rejection { return try await fail(event, cause: rejection, turn: &turn) }
        // A gateway checks the quota first, but several starts can pass that check at the same time.
        if event.parent == nil, let refusal = turn.quotaRefusal {
            return try await fail(event, cause: refusal, turn: &turn)
        }
        let grainBefore = self
        let turnBefore = turn
        do {
            try await start(event, &turn)
        } catch let error as OrchestraError where error.code == .tooLarge {
            self = grainBefore
            turn = turnBefore
            try await fail(event, cause: error, turn: &turn)
        }
    }

    /// Creates the workflow without its input, and fails it before its function runs.
    private mutating func fail(_ event: WorkflowStartEvent, cause: OrchestraError, turn: inout Turn) async throws {
        var emptied = event
        if emptied.inputDigest.isEmpty {
            let input = Payload(text: event.input, isJSON: event.inputIsJSON)
            emptied.inputDigest = input.digest(of: event.workflow, at: event.startAt)
        }
        // An empty input is not valid JSON, so a fork cannot run with it by mistake. A start time in the future keeps
        // the function from running.
        emptied.input = ""
        emptied.inputIsJSON = true
        emptied.startAt = turn.now.advanced(by: .seconds(1))
        try await start(emptied, &turn)
        state.startedAt = turn.now
        state.execution.checkAt = nil
        var error = cause
        if cause.code == .tooLarge {
            error.message =
                "The workflow could not start because its state could not be stored "
                + "(input of \(event.input.utf8.count) bytes): \(cause.message)"
            error.nextStep = "Send a smaller input, or check max.message.bytes of the cluster's topics."
        }
        turn.workflows.logger.warning(
            "A workflow failed to start", metadata: ["workflow": "\(turn.key)", "error": "\(cause)"])
        try finish(.failed(error), &turn)
    }
}
