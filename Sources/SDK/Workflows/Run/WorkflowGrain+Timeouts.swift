import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Handles the deadlines of steps, retry delays, and the grace period after a cancellation.
extension WorkflowGrain {
    /// The name of the one reminder that serves all steps.
    static let stepReminder = "steps"
    /// The time that a cancelled function has to compensate.
    static let gracePeriod = Duration.seconds(60)
    /// A reminder that fires later than this indicates that the workflow's partition was unavailable.
    private static let usualDelay = Duration.seconds(1)
    private static let expiriesPerTurn = 500

    /// Sets the reminder to the earliest time at which something is due.
    func scheduleCheck(_ turn: inout Turn) throws {
        guard state.status == .running else { return }
        let signalled = isBehind ? Set(try signalledSteps(turn).map(\.step.number)) : []
        let nextStep =
            signalled.isEmpty
            ? pendingSteps.nextCheck : pendingSteps.filter { !signalled.contains($0.number) }.map(\.nextCheck).min()
        var next = [state.execution.checkAt, nextStep].compactMap(\.self).min()
        if let end = state.execution.cancelledAt?.advanced(by: WorkflowGrain.gracePeriod) {
            next = min(next ?? end, end)
        }
        if let next {
            try turn.schedule(WorkflowGrain.stepReminder, at: next)
        } else {
            turn.cancelReminder(WorkflowGrain.stepReminder)
        }
    }

    /// Handles the reminder: times out steps, retries tasks, and runs a function that is due.
    mutating func checkSteps(_ turn: inout Turn) async throws {
        guard state.status == .running else { return }
        let execution = state.execution
        if let end = execution.cancelledAt?.advanced(by: WorkflowGrain.gracePeriod), turn.now >= end {
            // The grace period restarts if it ended during an outage. That happens only once, because a partition can
            // be slow all the time.
            guard turn.now > end.advanced(by: WorkflowGrain.usualDelay),
                try cancellationTime(turn) == execution.cancelledAt
            else { return try finish(.cancelled(reason: state.error), &turn) }
            state.execution.cancelledAt = turn.now
        }
        let signalled = Set(try signalledSteps(turn).map(\.step.number))
        // A step whose signal has already arrived must not time out.
        if !signalled.isEmpty, !isBehind { state.execution.checkAt = turn.now }
        // After an outage many steps can be due. The function receives their timeouts in the order of their deadlines.
        let due = pendingSteps.filter { $0.nextCheck <= turn.now && !signalled.contains($0.number) }
            .sorted { ($0.dueAt, $0.number) < ($1.dueAt, $1.number) }
        var events: [HistoryEvent] = []
        for step in due where events.count < WorkflowGrain.expiriesPerTurn {
            if step.dueAt <= turn.now {
                // Each approval request that expires publishes a notification. The others are still due in the next
                // turn.
                if step.kind == .approval, isFull(turn, with: events.count * WorkflowGrain.estimatedNotificationSize) {
                    break
                }
                guard let result = try expire(step, &turn) else { continue }
                events.append(.completion(StepCompletion(step.name, at: turn.now, result)))
            } else {
                // The remaining retries are still due in the next turn.
                guard !isFull(turn, with: 0) else { break }
                updateStep(step.number) {
                    $0.retryAt = nil
                    $0.lease = nil
                }
                if let request = try stepRequest(of: step, turn) { try scheduleTask(request, step: step, turn: &turn) }
            }
        }
        guard events.isEmpty, execution.checkAt.map({ $0 > turn.now }) ?? true else {
            return try await advance(events, &turn, isCheck: execution.checkAt != nil)
        }
        try scheduleCheck(&turn)
    }

    /// Handles a step whose deadline has passed.
    ///
    /// - Returns: The step's result, or `nil` if the step keeps waiting.
    private mutating func expire(_ step: PendingStep, _ turn: inout Turn) throws -> Result<Payload, OrchestraError>? {
        if step.kind != .timer, !step.kind.isTask, try extendDeadline(step, turn) { return nil }
        switch step.kind {
        case .timer: return .success(.empty)
        case .approval:
            switch try stepRequest(of: step, turn)?.escalation(after: Int(step.escalations)) {
            case .escalate(_, let timeout, _):
                updateStep(step.number) { step in
                    step.escalations += 1
                    step.dueAt = turn.now.advanced(by: timeout)
                    step.isExtended = false
                }
                if let escalated = pendingStep(Int(step.number)) { try notify(.opened, of: escalated, &turn) }
                return nil
            case .approve: return .success(try Payload(Approval.timeout(isApproved: true)))
            case .reject, nil: return .success(try Payload(Approval.timeout(isApproved: false)))
            }
        case .activity, .agent:
            let target = try stepRequest(of: step, turn)?.target ?? ""
            let detail =
                step.lastFailure.map { "Attempt \(step.attempts) failed: \($0)" }
                ?? "Check that a worker is running, or raise the step's timeout."
            return .failure(
                OrchestraError(
                    .stepTimedOut,
                    "The step \"\(step.name)\" timed out waiting for \(step.kind) \"\(target)\". \(detail)"))
        case .workflow:
            try cancelChild(step, reason: "The parent workflow's step timed out.", turn: &turn)
        case .command, .message, .query, .event, .entries, .signal, .start, .pause, .continueAsNew, .admission,
            .signalCheck:
            break
        }
        return .failure(OrchestraError(.stepTimedOut, "The step \"\(step.name)\" timed out."))
    }

    /// Restarts the timeout of a step whose deadline passed during an outage, once and for at most an hour.
    ///
    /// Approvers and senders of signals could not reach the workflow during the outage. Tasks need no extension,
    /// because their results wait in Kafka.
    ///
    /// - Returns: Whether the step keeps waiting.
    private mutating func extendDeadline(_ step: PendingStep, _ turn: Turn) throws -> Bool {
        guard turn.now > step.dueAt.advanced(by: WorkflowGrain.usualDelay), !step.isExtended else { return false }
        // The step is still due in the next turn.
        guard !isFull(turn, with: 0) else { return true }
        guard let request = try stepRequest(of: step, turn) else { return false }
        let timeout = min(request.currentTimeout(of: step), .hours(1))
        updateStep(step.number) {
            $0.dueAt = turn.now.advanced(by: timeout)
            $0.isExtended = true
        }
        return true
    }

    // MARK: Cancellation

    /// Cancels the function's pending steps and starts the grace period in which it can compensate.
    mutating func cancelFunction(_ reason: String, _ turn: inout Turn) async throws {
        guard state.execution.cancelledAt == nil else { return }
        state.error = WorkflowGrain.shortened(reason)
        state.execution.cancelledAt = turn.now
        try abandonSteps(reason, &turn)
        guard turn.now >= state.startedAt else { return try finish(.cancelled(reason: reason), &turn) }
        // A suspended function can still compensate if it is able to resume within the grace period.
        let event = HistoryEvent.cancellation(at: turn.now.millisecondsSinceEpoch)
        try await advance([event], &turn, isCheck: state.execution.checkAt != nil)
    }

    /// Returns the time of the cancellation from the journal. The state has the start of the grace period, which can be
    /// later.
    private func cancellationTime(_ turn: Turn) throws -> Timestamp? {
        for index in (state.execution.firstEntry..<max(Int32(turn.count(of: .journal)), state.execution.firstEntry))
            .reversed()
        {
            if case .event(.cancellation(let at)) = try entry(index, turn) {
                return Timestamp(millisecondsSinceEpoch: at)
            }
        }
        return nil
    }
}
