import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Performs steps, and turns their results into history events.
extension WorkflowGrain {
    /// The name of the handler that receives the replies of grains.
    static let stepReply = "step"

    /// Returns the default id of the workflow that a step starts.
    static func child(of workflow: String, step number: Int) -> String { "\(workflow).\(number)" }

    /// Journals a step and performs it.
    ///
    /// - Returns: The step's result, if it is known immediately.
    mutating func beginStep(_ command: StepCommand, _ turn: inout Turn) throws -> StepCompletion? {
        var request = command.request
        request.number = Int(state.execution.stepCount)
        request.at = turn.now.millisecondsSinceEpoch
        state.execution.stepCount += 1
        let entry: Int
        do {
            entry = try turn.record(.stepRequested(request))
        } catch let error as OrchestraError where error.code == .tooLarge {
            request.input = nil
            try turn.record(.stepRequested(request))
            return StepCompletion(request.name, at: turn.now, .failure(error))
        }
        guard !command.isCancelled else { return nil }
        if let inherited = try inheritedResult(for: request, turn) { return inherited }
        do {
            let result = try perform(command, request: request, entry: Int32(entry), turn: &turn)
            return result.map { StepCompletion(request.name, at: turn.now, .success($0)) }
        } catch let error as OrchestraError {
            return StepCompletion(request.name, at: turn.now, .failure(error))
        }
    }

    private mutating func perform(
        _ command: StepCommand, request: StepRequest, entry: Int32, turn: inout Turn
    ) throws -> Payload? {
        let deadline =
            request.until.map { Timestamp(millisecondsSinceEpoch: $0) }
            ?? turn.now.advanced(by: .milliseconds(request.timeout ?? 0))
        var step = PendingStep(
            number: Int32(request.number), name: request.name, kind: request.kind, entry: entry, dueAt: deadline)
        if let result = try command.act?(&turn, request.number) { return Payload(text: result, isJSON: false) }
        switch request.kind {
        case .activity, .agent:
            // The journal does not record this choice, so a deployment can change it without breaking replay.
            guard let child = turn.workflows.routes[request.target]?.makeChildWorkflow?(request) else {
                try scheduleTask(request, step: step, turn: &turn)
                break
            }
            try turn.startChild(child, step: request.number)
            step.kind = .workflow
        case .approval:
            recordApprovalRequest(request)
            try notify(.opened, of: step, &turn)
        case .admission: try requestPermit(request, &turn)
        case .signalCheck: return try Payload(state.execution.unreadSignals.contains { $0.name == request.target })
        case .pause: state.execution.pauseReason = request.input
        case .command, .message, .query, .event, .entries, .timer, .signal, .workflow, .start, .continueAsNew: break
        }
        pendingSteps.append(step)
        return nil
    }

    /// Completes a step with a grain's reply, a child workflow's result or an approval decision.
    ///
    /// - Parameter kinds: The kinds of step that can have this result. A late result may belong to an earlier workflow
    ///   with the same id.
    mutating func completeStep(
        _ number: Int, ofKind kinds: [StepKind], result: Result<Payload, OrchestraError>,
        carriesApproval: Bool? = nil,
        turn: inout Turn
    ) async throws {
        guard let step = pendingStep(number), kinds.contains(step.kind) else { return }
        var completion = StepCompletion(step.name, at: turn.now, result)
        completion.carriesApproval = carriesApproval
        if carriesApproval == true { state.carriesApproval = true }
        // An approver whose decision is too large gets an error, and the step keeps waiting.
        try await advance([.completion(completion)], &turn, rejectsOversized: step.kind == .approval)
    }

    /// Completes the step that waits for a child workflow.
    mutating func childDidEnd(_ end: StepEnded, _ turn: inout Turn) async throws {
        guard let step = pendingStep(end.step) else { return }
        let result: Result<Payload, OrchestraError>
        switch end.outcome {
        case .success(let output): result = .success(output)
        case .failure(let stored):
            let error = stored.error
            let kind = try stepRequest(of: step, turn)?.kind ?? .workflow
            // A child that takes the place of a task fails in the same way as the task would.
            let cause = kind.isTask ? error.causeCode ?? error.code : error.code
            result = .failure(OrchestraError(kind.failureCode, error.message, causeCode: cause.rawValue))
        }
        try await completeStep(
            end.step, ofKind: [.workflow], result: result, carriesApproval: end.carriesApproval, turn: &turn)
    }

    /// Stops waiting for steps, and cancels the child workflows among them.
    ///
    /// - Parameter names: The names of the steps, or `nil` for all pending steps.
    mutating func abandonSteps(named names: Set<String>? = nil, _ reason: String, _ turn: inout Turn) throws {
        let abandoned =
            names?.compactMap { pendingSteps.remove(named: $0) }.sorted { $0.number < $1.number }
            ?? exchange(&pendingSteps, with: PendingSteps()).all
        for step in abandoned {
            traceAbandoned(step, turn)
            if step.kind == .workflow { try cancelChild(step, reason: reason, turn: &turn) }
            // The workflow must be able to end in this turn, even if it has thousands of requests.
            if step.kind == .approval, !isFull(turn, with: 0) { try notify(.withdrawn, of: step, &turn) }
        }
    }

    func cancelChild(_ step: PendingStep, reason: String, turn: inout Turn) throws {
        var cancel = CancelWorkflow(reason: reason, parent: "\(turn.key)/\(step.number)")
        // A child that has started is deleted instead, and must not begin to compensate.
        if state.deletedAt != nil { cancel.onlyPreventsStart = true }
        try turn.tell(cancel, to: WorkflowGrain.type, key: WorkflowGrain.child(of: turn.key, step: Int(step.number)))
    }

    func stepRequest(of step: PendingStep, _ turn: Turn) throws -> StepRequest? { try entry(step.entry, turn)?.step }

    func pendingStep(_ number: Int) -> PendingStep? { pendingSteps[number: number] }

    mutating func updateStep(_ number: Int32, _ body: (inout PendingStep) -> Void) {
        pendingSteps.update(Int(number), body)
    }
}
