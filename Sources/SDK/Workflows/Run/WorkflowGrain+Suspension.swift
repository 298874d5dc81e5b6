import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Suspends a workflow whose function cannot continue on this silo, and resumes it.
extension WorkflowGrain {
    /// The number of slow runs that may be lost before the function becomes idle. Each of them may have crashed its
    /// silo.
    private static let maximumLongRuns = 5

    /// Suspends the workflow without losing any state. The function is retried with exponential backoff.
    mutating func suspend(_ error: OrchestraError, _ turn: inout Turn) throws {
        evictRun()
        state.execution.longRuns = 0
        let reason = error.wholeMessage
        try setSuspension(
            Suspension(code: error.code.rawValue.truncated(toBytes: 100), message: WorkflowGrain.shortened(reason)),
            &turn)
        turn.workflows.logger.error(
            "A workflow is suspended",
            metadata: ["workflow": "\(turn.key)", "name": "\(state.workflow)", "error": "\(reason)"])
        checkLater(turn)
        try scheduleCheck(&turn)
    }

    /// Suspends a workflow whose function appears to crash its silos. It is not retried automatically, because it would
    /// crash more silos.
    mutating func suspendUntilResumed(_ reason: String, _ turn: inout Turn) throws {
        let error = OrchestraError(
            .poisonMessage, reason,
            nextStep: "Check the logs of those silos, deploy a fixed version, and resume the workflow.")
        try suspend(error, &turn)
        state.execution.checkAt = nil
        try scheduleCheck(&turn)
    }

    /// Suspends the workflow while its tenant is far over its storage quota. It resumes automatically when storage is
    /// available.
    ///
    /// - Returns: Whether the workflow was suspended. A cancelled workflow is not, so that it can end.
    mutating func suspendIfOverQuota(_ turn: inout Turn) throws -> Bool {
        guard let reason = turn.quotaSuspension, state.execution.cancelledAt == nil, !freesStorage(turn) else {
            return false
        }
        evictRun()
        try setSuspension(Suspension(code: OrchestraError.Code.quotaExceeded.rawValue, message: reason), &turn)
        checkLater(turn)
        try scheduleCheck(&turn)
        return true
    }

    private func freesStorage(_ turn: Turn) -> Bool {
        // A workflow whose input cannot be read is not exempt from the quota.
        guard let function = turn.workflows.latest(state.workflow), function.mayFreeStorage,
            case .started(let input, _)? = try? entry(state.execution.firstEntry, turn)
        else { return false }
        return (try? function.decode(input) as? any CleanupWorkflow)?.freesStorage ?? false
    }

    /// Retries a suspended function, or ends a pause under the caller's identity.
    mutating func resume(_ turn: inout Turn) async throws {
        if let pause = storedState.execution.pause {
            var completion = StepCompletion(pause.name, at: turn.now, .success(.empty))
            completion.caller = turn.identity.inherited.recorded
            return try await advance([.completion(completion)], &turn, isCheck: true)
        }
        guard state.execution.suspension != nil, state.status == .running else { return }
        try await advance([], &turn, isCheck: true)
    }

    mutating func checkLater(_ turn: Turn) {
        let checks = state.execution.checks
        // Events that arrive in the meantime do not postpone a scheduled check.
        if let checkAt = state.execution.checkAt, checkAt > turn.now { return }
        state.execution.checks = checks + 1
        var backoff = Backoff(minimum: .milliseconds(200), maximum: .seconds(60), failures: Int(checks))
        state.execution.checkAt = turn.now.advanced(by: backoff.next())
    }

    /// Schedules the next check of a function that is still running.
    mutating func checkBusyRun(_ turn: Turn) {
        switch turn.workflows.watchdog {
        case .realTime: checkLater(turn)
        case .disabled:
            // The silo keeps the cached run only if the turn changes the state, and the time may be the same as before.
            state.execution.checks += 1
            state.execution.checkAt = turn.now
        }
    }

    /// Records that the function has held its thread for so long that its turn continues without it.
    ///
    /// If the function traps after that, the crash cannot be attributed to a turn. Each such run is therefore counted
    /// once, and the count is reset when the function becomes idle.
    mutating func recordLongRun(_ run: WorkflowRun) {
        guard !run.isKnownToTakeLong else { return }
        run.isKnownToTakeLong = true
        state.execution.longRuns += 1
    }

    /// Suspends the workflow if too many of its slow runs were lost.
    ///
    /// - Returns: Whether the workflow was suspended.
    mutating func suspendIfCrashing(_ turn: inout Turn) throws -> Bool {
        let runs = state.execution.longRuns
        guard runs >= WorkflowGrain.maximumLongRuns else { return false }
        try suspendUntilResumed(
            "The workflow's function was started \(runs) times and never became idle. Each time, its silo "
                + "crashed or the function computed for too long.",
            &turn)
        return true
    }
}
