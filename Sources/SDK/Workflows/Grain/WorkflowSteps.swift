import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Performs the steps that a workflow's function requests, and keeps them until they end or time out.
struct WorkflowSteps: Sendable {
    /// A reminder that fires later than this indicates that the workflow's partition was unavailable.
    static let usualDelay = Duration.seconds(1)
    private static let expiriesPerTurn = 500
    /// The time after which a workflow looks again for room in the ``TaskWindow``.
    private static let pollingDelays = Duration.milliseconds(250)...TaskWindow.maximumFlightTime

    var pending: PendingSteps
    /// The number of steps so far, in all executions. Step numbers are part of the ids of child workflows and approval
    /// requests, so they are never reused.
    private(set) var count: Int32
    var inherited: InheritedResults
    /// The reason of the latest pause step.
    private(set) var pauseReason: String?

    init(_ state: ExecutionState) {
        pending = PendingSteps(state.pendingSteps)
        count = state.stepCount
        inherited = InheritedResults(state.inheritedResults)
        pauseReason = state.pauseReason
    }

    func save(to state: inout ExecutionState) {
        state.pendingSteps = pending.all
        state.stepCount = count
        state.inheritedResults = inherited.stored
        state.pauseReason = pauseReason
    }

    /// The step at which a schedule waits to be resumed.
    var pause: PendingStep? { pauseReason == nil ? nil : pending.first { $0.kind == .pause } }

    /// Returns whether an event is the successful result of a pending task or child workflow.
    func isSuccessfulWork(_ event: HistoryEvent) -> Bool {
        guard let completion = event.completion, completion.failure == nil, let step = pending[named: completion.step]
        else { return false }
        return step.kind.isTask || step.kind == .workflow
    }

    // MARK: Beginning and abandoning

    /// Journals a step and performs it.
    ///
    /// - Returns: The step's result, if it is known immediately.
    mutating func begin(
        _ command: StepCommand, inbox: SignalInbox, in workflow: inout WorkflowInstance, turn: inout Turn
    ) throws -> StepCompletion? {
        var request = command.request
        request.number = Int(count)
        request.at = turn.now.millisecondsSinceEpoch
        count += 1
        let entry: Int
        do {
            entry = try turn.record(.stepRequested(request))
        } catch let error as OrchestraError where error.code == .tooLarge {
            request.input = nil
            try turn.record(.stepRequested(request))
            return StepCompletion(request.name, at: turn.now, .failure(error))
        }
        guard !command.isCancelled else { return nil }
        if let result = try inherited.take(for: request, turn) { return result }
        do {
            let result: Payload? =
                if request.kind == .signalCheck {
                    try Payload(inbox.contains(signalNamed: request.target))
                } else {
                    try perform(command, as: request, entry: Int32(entry), in: &workflow, turn: &turn)
                }
            return result.map { StepCompletion(request.name, at: turn.now, .success($0)) }
        } catch let error as OrchestraError {
            return StepCompletion(request.name, at: turn.now, .failure(error))
        }
    }

    private mutating func perform(
        _ command: StepCommand, as request: StepRequest, entry: Int32, in workflow: inout WorkflowInstance,
        turn: inout Turn
    ) throws -> Payload? {
        let deadline =
            request.until.map { Timestamp(millisecondsSinceEpoch: $0) }
            ?? turn.now.advanced(by: .milliseconds(request.timeout ?? 0))
        var step = PendingStep(
            number: Int32(request.number), name: request.name, kind: request.kind, entry: entry, dueAt: deadline)
        if request.mayHaveChild(after: nil) { turn.childDecisions = try workflow.approvals.decisionsForChild(turn) }
        turn.childCopiedUsers = workflow.access.copiedUsers
        if let result = try command.act?(&turn, request.number) { return Payload(text: result, isJSON: false) }
        switch request.kind {
        case .activity, .agent:
            // The journal does not record this choice, so a deployment can change it without breaking replay.
            guard let child = turn.workflows.routes[request.target]?.makeChildWorkflow?(request) else {
                // Tasks that are already due come first, or new steps would take all the room that results make.
                if TaskAttempts.mayPublish(in: turn), pending.nextAttempt.map({ $0 > turn.now }) ?? true {
                    try TaskAttempts(of: workflow, key: turn.key).publish(request, step: step, turn: &turn)
                } else {
                    step.retryAt = turn.now
                }
                break
            }
            try turn.startChild(child, step: request.number)
            step.kind = .workflow
        case .approval:
            workflow.approvals.record(request)
            try workflow.report(.opened, of: step, &turn)
        case .admission:
            let id = TaskIDs(of: workflow, key: turn.key).id(ofStep: request.number)
            try workflow.permit.request(request, id: id, workflow: workflow.name, turn: &turn)
        case .pause: pauseReason = request.input
        case .command, .message, .query, .event, .entries, .timer, .signal, .workflow, .start, .continueAsNew,
            .signalCheck:
            break
        }
        pending.append(step)
        return nil
    }

    /// Removes the step that a completion is for, and reports its end.
    mutating func end(with completion: StepCompletion, in workflow: WorkflowInstance, turn: inout Turn) throws {
        guard let step = pending.remove(named: completion.step) else { return }
        workflow.tracer.trace(step, error: completion.failure?.code, turn)
        guard step.kind == .approval else { return }
        // A step that has failed has no decision.
        let decision: Approval? = try? completion.decoded()
        try workflow.report(decision.map { .decided($0) } ?? .withdrawn, of: step, &turn)
    }

    /// Stops waiting for steps, and cancels the child workflows among them.
    ///
    /// - Parameter names: The names of the steps, or `nil` for all pending steps.
    mutating func abandon(
        named names: Set<String>? = nil, reason: String, in workflow: WorkflowInstance, turn: inout Turn
    ) throws {
        let abandoned =
            names?.compactMap { pending.remove(named: $0) }.sorted { $0.number < $1.number }
            ?? exchange(&pending, with: PendingSteps()).all
        for step in abandoned {
            workflow.tracer.traceAbandoned(step, turn)
            if step.kind == .workflow { try cancelChild(step, reason: reason, of: workflow, turn: &turn) }
            // The workflow must be able to end in this turn, even if it has thousands of requests.
            if step.kind == .approval, !turn.isFull() { try workflow.report(.withdrawn, of: step, &turn) }
        }
    }

    private func cancelChild(_ step: PendingStep, reason: String, of workflow: WorkflowInstance, turn: inout Turn)
        throws
    {
        let parent = StepID(workflow: turn.key, number: step.number)
        var cancel = CancelWorkflow(reason: reason, parent: parent)
        // A child that has started is deleted instead, and must not begin to compensate.
        if workflow.erasure.isDeleted { cancel.onlyPreventsStart = true }
        try turn.tell(cancel, to: WorkflowGrain.type, key: parent.childID)
    }

    // MARK: Deadlines and retries

    /// Returns the time at which ``handleDue(except:in:turn:)`` must be called next.
    ///
    /// - Parameter exempt: The numbers of steps that must not time out.
    func nextCheck(except exempt: Set<Int32>, turn: Turn) -> Timestamp? {
        let deadline =
            exempt.isEmpty ? pending.nextDeadline : pending.filter { !exempt.contains($0.number) }.map(\.dueAt).min()
        return [deadline, nextPublication(turn)].compactMap(\.self).min()
    }

    private func nextPublication(_ turn: Turn) -> Timestamp? {
        guard let due = pending.nextAttempt else { return nil }
        guard due <= turn.now, !TaskAttempts.mayPublish(in: turn) else { return due }
        // The workflow's own results start turns, but it must poll for the room that other workflows make. The delay
        // grows with the wait, so that thousands of waiting workflows cost little.
        let delays = WorkflowSteps.pollingDelays
        return turn.now + min(max(turn.now.duration(since: due) / 4, delays.lowerBound), delays.upperBound)
    }

    /// Publishes the tasks that are due, and returns the completions of the steps whose deadlines have passed.
    ///
    /// The work that does not fit into the turn is still due in the next one.
    ///
    /// - Parameter exempt: The numbers of steps that must not time out.
    mutating func handleDue(except exempt: Set<Int32>, in workflow: WorkflowInstance, turn: inout Turn) throws
        -> [HistoryEvent]
    {
        var events: [HistoryEvent] = []
        var decisionBytes = 0
        // After an outage many steps can be due. The function receives their timeouts in the order of their deadlines.
        for step in pending.expired(at: turn.now) where !exempt.contains(step.number) {
            guard events.count < WorkflowSteps.expiriesPerTurn else { break }
            if step.kind == .approval {
                guard !turn.isFull(adding: decisionBytes) else { break }
                // A decision publishes a notification. Its content goes to the log, and to that of the parent.
                let contentSize = try turn.request(of: step)?.input?.utf8.count ?? 0
                decisionBytes += WorkflowNotifier.estimatedNotificationSize + 2 * contentSize
            }
            guard let result = try expire(step, of: workflow, turn: &turn) else { continue }
            events.append(.completion(StepCompletion(step.name, at: turn.now, result)))
        }
        return try events + publishDueTasks(of: workflow, turn: &turn)
    }

    /// Publishes retries and tasks that were held back, while there is room.
    ///
    /// - Returns: The failures of the steps whose tasks are too large for a record.
    private mutating func publishDueTasks(of workflow: WorkflowInstance, turn: inout Turn) throws -> [HistoryEvent] {
        var failures: [HistoryEvent] = []
        for step in pending.dueAttempts(at: turn.now) {
            guard !turn.isFull(), TaskAttempts.mayPublish(in: turn) else { break }
            pending.update(Int(step.number)) {
                $0.retryAt = nil
                $0.lease = nil
            }
            guard let request = try turn.request(of: step) else { continue }
            do {
                try TaskAttempts(of: workflow, key: turn.key).publish(request, step: step, turn: &turn)
            } catch let error as OrchestraError where error.code == .tooLarge {
                failures.append(.completion(StepCompletion(step.name, at: turn.now, .failure(error))))
            }
        }
        return failures
    }

    /// Handles a step whose deadline has passed.
    ///
    /// - Returns: The step's result, or `nil` if the step keeps waiting.
    private mutating func expire(_ step: PendingStep, of workflow: WorkflowInstance, turn: inout Turn) throws -> Result<
        Payload, OrchestraError
    >? {
        if step.kind != .timer, !step.kind.isTask, try extendDeadline(step, turn) { return nil }
        switch step.kind {
        case .timer: return .success(.empty)
        case .approval:
            switch try turn.request(of: step)?.escalation(after: Int(step.escalations)) {
            case .escalate(_, let timeout, _):
                pending.update(Int(step.number)) { step in
                    step.escalations += 1
                    step.dueAt = turn.now.advanced(by: timeout)
                    step.isExtended = false
                }
                if let escalated = pending[number: Int(step.number)] {
                    try workflow.report(.opened, of: escalated, &turn)
                }
                return nil
            case .approve: return .success(try Payload(Approval.timeout(isApproved: true)))
            case .reject, nil: return .success(try Payload(Approval.timeout(isApproved: false)))
            }
        case .activity, .agent:
            let target = try turn.request(of: step)?.target ?? ""
            let advice =
                step.isHeldBack
                ? "The tenant had too many tasks in flight. Add workers, or raise the step's timeout or quota.tenant.tasks."
                : "Check that a worker is running, or raise the step's timeout."
            let detail = step.lastFailure.map { "Attempt \(step.attempts) failed: \($0)" } ?? advice
            return .failure(
                OrchestraError(
                    .stepTimedOut,
                    "The step \"\(step.name)\" timed out waiting for \(step.kind) \"\(target)\". \(detail)"))
        case .workflow:
            try cancelChild(step, reason: "The parent workflow's step timed out.", of: workflow, turn: &turn)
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
        guard turn.now > step.dueAt.advanced(by: WorkflowSteps.usualDelay), !step.isExtended else { return false }
        // The step is still due in the next turn.
        guard !turn.isFull() else { return true }
        guard let request = try turn.request(of: step) else { return false }
        let timeout = min(request.currentTimeout(of: step), .hours(1))
        pending.update(Int(step.number)) {
            $0.dueAt = turn.now.advanced(by: timeout)
            $0.isExtended = true
        }
        return true
    }
}
