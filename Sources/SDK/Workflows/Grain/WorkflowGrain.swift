public import OrchestraCore
public import OrchestraGrains
package import OrchestraRecords

/// The grain that runs a workflow. It stores the journal, schedules tasks, and keeps the result.
///
/// Duplicate deliveries have no effect: a start event applies only to a new workflow, and a result only to a pending
/// step. The grain enforces the deadline of every step, so a workflow ends even if no worker is running. Until that
/// deadline, a task whose model is unavailable is retried. The delays between attempts are reminders, so they occupy no
/// worker. Finished workflows are deleted after the retention period.
///
/// Applications usually access this grain through ``WorkflowHandle``. `WorkflowPolicy.swift` has the rules for users.
public struct WorkflowGrain: Grain {
    /// The grain type, `workflow`.
    public static let type: GrainType = "workflow"

    /// The prefix of the names of workflows that do the runtime's own work. They cause no notifications, and users
    /// cannot list or read them.
    package static let internalPrefix = "orchestra."
    /// The name of the handler that receives the replies of grains.
    static let stepReply = "step"
    static let retentionReminder = "retention"
    static let idleReminder = "idle"
    static let lifetimeReminder = "lifetime"
    /// The time after the removal of a workflow for which the ids of its approval requests are not used again.
    static let approvalIDRetention = Duration.days(30)

    // The components own the state. The grain routes each message to them, and `WorkflowLifecycle.swift` has the
    // transitions that involve both: starting, ending, restarting and deleting.
    var workflow: WorkflowInstance
    var execution: WorkflowExecution

    /// Creates the state of a workflow that has not been started.
    public init() { self.init(state: .vacant) }

    init(state: WorkflowState) {
        workflow = WorkflowInstance(state)
        execution = WorkflowExecution(state.execution)
    }

    /// The state in the form in which it is stored.
    package var storedState: WorkflowState {
        var state = WorkflowState.vacant
        workflow.save(to: &state)
        execution.save(to: &state.execution)
        return state
    }

    /// The Avro format in which the state is stored.
    public static var stateFormat: StateFormat<WorkflowGrain> {
        .avro(WorkflowState.self, load: { WorkflowGrain(state: $0) }, save: { $0.storedState }, listing: { $0.listing })
    }

    /// The events, commands, queries and reminders that the grain handles.
    public static let handlers = Handlers<Self> {
        Publishes(.agentTasks)
        DurableList.journal
        DurableList<JSONDocument>.written
        DurableList.approvals
        BlobHolds.list
        WorkflowErasure.children
        WorkflowErasure.dependents

        // Starting, restarting and deleting.
        On(.workflowStartEvents) { grain, event, turn in try await grain.startOrFail(event, &turn) }
        Command(StartWorkflow.self) { grain, start, turn in try await grain.handleStart(start, &turn) }
        Command(CancelWorkflow.self) { grain, cancel, turn in
            try await grain.cancel(cancel, &turn)
            return grain.summary(turn.key)
        }
        Command(ResumeWorkflow.self) { grain, _, turn in
            try grain.workflow.checkExists(turn.key)
            let end = try await grain.execution.resume(&grain.workflow, turn: &turn)
            try grain.conclude(end, &turn)
            return grain.summary(turn.key)
        }
        Command(ResetWorkflow.self) { grain, reset, turn in
            try grain.workflow.checkExists(turn.key)
            try await grain.reset(to: reset.step, &turn)
            return grain.summary(turn.key)
        }
        Command(DeleteWorkflow.self) { grain, _, turn in
            try grain.workflow.checkExists(turn.key)
            turn.audit("delete", by: turn.identity)
            try grain.delete(&turn)
            return NoReply()
        }
        Command(EraseData.self) { grain, erasure, turn in
            try grain.erase(erasure, &turn)
            return NoReply()
        }
        Command(DiscardWorkflow.self) { grain, _, turn in
            try grain.workflow.checkExists(turn.key)
            try grain.discard(&turn)
            return NoReply()
        }
        Command(AddDependents.self) { grain, command, turn in
            try grain.workflow.erasure.add(command.dependents, isVacant: grain.workflow.isVacant, turn: &turn)
            return NoReply()
        }
        Reminder(WorkflowErasure.reminder) { grain, turn in try grain.continueErasure(&turn) }
        Reminder(retentionReminder) { grain, turn in try grain.expire(&turn) }
        Reminder(idleReminder) { grain, turn in try grain.expireIfIdle(&turn) }
        Reminder(lifetimeReminder) { grain, turn in try grain.discard(&turn) }

        // The events that end steps.
        On(.agentResults) { grain, result, turn in try await grain.taskDidEnd(result, &turn) }
        HandlerEntry.answers(stepReply) { grain, answer, turn in try await grain.grainDidReply(answer, &turn) }
        Command(StepEnded.self) { grain, end, turn in
            try await grain.childDidEnd(end, &turn)
            return NoReply()
        }
        Command(DisownWorkflow.self) { grain, command, _ in
            grain.disown(from: command.schedule)
            return NoReply()
        }
        Command(DeliverSignal.self) { grain, signal, turn in
            try await grain.receive(signal, &turn)
            return NoReply()
        }
        Command(SubmitApproval.self) { grain, submission, turn in try await grain.decide(submission, &turn) }
        Command(LogApproval.self) { grain, command, turn in
            guard grain.workflow.isParent(ofChildStartedAt: command.childStartedAt) else { return NoReply() }
            try grain.workflow.log(command.entry, &turn)
            return NoReply()
        }
        Command(PermitDecision.self) { grain, decision, turn in
            try await grain.receive(decision, &turn)
            return NoReply()
        }
        Reminder(WorkflowExecution.reminder) { grain, turn in
            let end = try await grain.execution.check(&grain.workflow, turn: &turn)
            try grain.conclude(end, &turn)
        }

        // The calls of workers.
        Query(AwaitsTask.self) { grain, query, context in
            let isAwaited = grain.tasks(context.grain.key).awaits(query, in: grain.execution.steps)
            if isAwaited, query.waits == true { throw QueryNotReady() }
            return isAwaited
        }
        Query(GetCheckpoint.self) { grain, query, context in
            grain.tasks(context.grain.key).step(ofTask: query.task, in: grain.execution.steps.pending)?.checkpoint
        }
        Query(GetCrashCount.self) { grain, query, context in
            grain.tasks(context.grain.key)
                .step(ofTask: query.task, attempts: query.attempts, in: grain.execution.steps.pending)?.crashes
        }
        Command(ClearCrashes.self) { grain, clear, turn in
            let step = grain.tasks(turn.key).step(
                ofTask: clear.task, attempts: clear.attempts, in: grain.execution.steps.pending)
            if let step { grain.execution.steps.pending.update(Int(step.number)) { $0.crashes = 0 } }
            return NoReply()
        }
        Command(ClaimTask.self) { grain, claim, turn in
            try grain.tasks(turn.key).grant(claim, in: &grain.execution.steps.pending, turn: turn)
        }
        Command(ReportProgress.self) { grain, report, turn in
            try grain.tasks(turn.key).store(report, in: &grain.execution.steps.pending)
            return NoReply()
        }

        // The queries of clients.
        Query(GetStatus.self) { grain, query, context in
            try grain.snapshot(context, untilFinished: query.untilFinished)
        }
        Query(GetSummary.self) { grain, _, context in try grain.snapshot(context, untilFinished: false).withoutOutput }
        Query(GetReplayOrigin.self) { grain, _, context in
            try grain.workflow.checkExists(context.grain.key)
            return grain.execution.replayOrigin(of: grain.workflow)
        }
        QueryHandler(GetForkOrigin.self, reading: .journal) { grain, _, context in
            try grain.workflow.checkExists(context.grain.key)
            return GetForkOrigin.Reply(
                workflow: grain.workflow.name, runID: grain.workflow.runID, owner: grain.workflow.access.encodedOwner,
                copiedUsers: grain.workflow.access.copiedUsers, startedAt: grain.workflow.startedAt)
        }
        Query(GetProvenance.self) { grain, _, context in
            try grain.workflow.checkExists(context.grain.key)
            let access = grain.workflow.access
            return GetProvenance.Reply(
                requesters: try access.owner().requesters,
                hasForeignInput: try access.identity().fields.hasForeignInput,
                hasCopiedData: !access.copiedUsers.isEmpty)
        }
        Query(GetRunID.self) { grain, _, context in
            try grain.workflow.checkExists(context.grain.key)
            return grain.workflow.runID
        }
        Query(GetLineage.self) { grain, _ in
            guard !grain.workflow.isVacant else { return .vacant }
            return grain.workflow.parent == nil ? .independent : .child
        }
        Query(GetQueryValue.self) { grain, query, context in
            try grain.workflow.checkExists(context.grain.key)
            return grain.workflow.queryValues[query.name]
        }
        QueryHandler(GetDocument.self, reading: .journal) { grain, query, context in
            let snapshot = try grain.snapshot(context, untilFinished: query.untilFinished)
            return JSONDocument(
                WorkflowDocument(snapshot: snapshot, state: grain.storedState, journal: context.elements).workflow.json)
        }
        QueryHandler(GetEvents.self, reading: .journal) { grain, query, context in
            let snapshot = try grain.snapshot(context, untilFinished: false)
            return try WorkflowEvents(snapshot, grain.storedState).since(query.after, context.elements)
        }
        QueryHandler(FindApproval.self, reading: .journal) { grain, find, context in
            try grain.workflow.checkExists(context.grain.key)
            return try grain.approvals(context).number(of: find)
        }
        QueryHandler(GetPendingApprovals.self, reading: .journal) { grain, _, context in
            try grain.approvals(context).pendingRequests()
        }
    }

    // MARK: Ending steps

    private func tasks(_ key: String) -> TaskAttempts { TaskAttempts(of: workflow, key: key) }

    private mutating func taskDidEnd(_ result: AgentResult, _ turn: inout Turn) async throws {
        turn.workflows.taskWindow.remove(task: result.taskId, of: turn.key, at: turn.now)
        let tasks = tasks(turn.key)
        guard let step = tasks.step(ofTask: result.taskId, in: execution.steps.pending), step.kind.isTask else {
            return
        }
        workflow.model = result.model ?? workflow.model
        switch try tasks.receive(result, for: step, in: &execution.steps.pending, turn: turn) {
        case .completes(let completion): try await deliver(completion, &turn)
        case .retries: try execution.scheduleCheck(&turn)
        case .obsolete: break
        }
    }

    private mutating func grainDidReply(_ answer: CommandReply, _ turn: inout Turn) async throws {
        guard let number = answer.requestID.split(atLast: "#").flatMap({ Int($0.tail) }),
            let step = pendingStep(number, ofKind: [.command, .query, .start])
        else { return }
        if workflow.name == Schedule.name, step.kind == .start, case .failure(let error) = answer.outcome,
            error.code == .conflict
        {
            let run = StepID(workflow: turn.key, number: number).childID
            try turn.tell(DisownWorkflow(schedule: turn.key), to: WorkflowGrain.type, key: run)
        }
        let result = answer.outcome.map { Payload(text: String(decoding: $0, as: UTF8.self), isJSON: true) }
        try await deliver(StepCompletion(step.name, at: turn.now, result), &turn)
    }

    private mutating func childDidEnd(_ end: StepEnded, _ turn: inout Turn) async throws {
        guard workflow.isParent(ofChildStartedAt: end.childStartedAt),
            let step = pendingStep(end.step, ofKind: [.workflow])
        else { return }
        let result: Result<Payload, OrchestraError>
        switch end.outcome {
        case .success(let output): result = .success(output)
        case .failure(let stored):
            let error = stored.error
            let kind = try turn.request(of: step)?.kind ?? .workflow
            // A child that takes the place of a task fails in the same way as the task would.
            let cause = kind.isTask ? error.causeCode ?? error.code : error.code
            result = .failure(OrchestraError(kind.failureCode, error.message, causeCode: cause.rawValue))
        }
        var completion = StepCompletion(step.name, at: turn.now, result)
        // A schedule does not pass the result of one run to the next.
        if workflow.name != Schedule.name {
            try workflow.access.addContributors(end.contributors ?? [], mayApprove: true)
            if end.hasForeignInput == true { try workflow.access.markForeignInput() }
        }
        completion.carriesApproval = end.carriesApproval
        if end.carriesApproval == true { workflow.approvals.carriesApproval = true }
        try await deliver(completion, &turn)
    }

    mutating func receive(_ signal: DeliverSignal, _ turn: inout Turn) async throws {
        let end = try await execution.receive(signal, in: &workflow, turn: &turn)
        try conclude(end, &turn)
    }

    private mutating func decide(_ submission: SubmitApproval, _ turn: inout Turn) async throws -> Approval {
        let caller = turn.identity
        try workflow.checkExists(turn.key)
        guard let step = pendingStep(submission.step, ofKind: [.approval]) else {
            throw try await submission.notPendingError(in: workflow, turn)
        }
        var decision = try await submission.checkedDecision(on: step, of: workflow, turn: &turn)
        let hasText = decision.note != nil || decision.edited != nil
        if hasText { try workflow.access.recordInput(from: caller) }
        switch try turn.request(of: step)?.approval?.rule {
        case .requesterOnly:
            // If the work has no authenticated requester, the user who confirms it becomes its requester.
            try workflow.access.addRequester(caller)
        case .requesterMayApprove:
            // Such a request, like the turn of a person in a team, asks for input instead of a second person's consent.
            if hasText { try workflow.access.addRequester(caller) }
        case .requesterMayReject, .othersOnly, nil: break
        }
        // An approver whose decision is too large gets an error, and the step keeps waiting.
        let completion = StepCompletion(step.name, at: turn.now, .success(try Payload(decision)))
        try await deliver(completion, &turn, rejectsOversized: true)
        let answer = decision.resolution?.rawValue ?? (decision.isApproved ? "approve" : "reject")
        turn.audit(
            "decide", by: caller,
            details: [
                "approval": StepID(workflow: turn.key, number: submission.step).description, "decision": answer,
                "by": decision.decidedBy ?? "-",
            ])
        // The reply is stored, and its sender already has these texts.
        decision.note = nil
        decision.edited = nil
        return decision
    }

    private mutating func receive(_ decision: PermitDecision, _ turn: inout Turn) async throws {
        switch try workflow.permit.receive(decision, &turn) {
        case .granted:
            guard let step = tasks(turn.key).step(ofTask: decision.permitID, in: execution.steps.pending),
                step.kind == .admission
            else { return }
            try await deliver(StepCompletion(step.name, at: turn.now, .success(.empty)), &turn)
        case .replaced:
            let reason = "Debounced: a later workflow with the same key replaced this one."
            let end = try await execution.cancel(&workflow, reason: reason, turn: &turn)
            try conclude(end, &turn)
        case .obsolete:
            break
        }
    }

    /// Returns a pending step. Its kind is checked, because a late result may belong to an earlier workflow with the
    /// same id.
    private func pendingStep(_ number: Int, ofKind kinds: [StepKind]) -> PendingStep? {
        execution.steps.pending[number: number].flatMap { kinds.contains($0.kind) ? $0 : nil }
    }

    private mutating func deliver(_ completion: StepCompletion, _ turn: inout Turn, rejectsOversized: Bool = false)
        async throws
    {
        let end = try await execution.advance(
            &workflow, with: [.completion(completion)], turn: &turn, rejectsOversized: rejectsOversized)
        try conclude(end, &turn)
    }

    // MARK: Reading

    /// Returns the workflow's status without its output.
    func summary(_ key: String) -> WorkflowSnapshot {
        WorkflowSnapshot(workflowID: key, state: storedState).withoutOutput
    }

    private func snapshot(_ context: QueryContext, untilFinished: Bool) throws -> WorkflowSnapshot {
        try workflow.checkExists(context.grain.key)
        // A caller who waits for a suspended workflow must learn that it is suspended.
        if untilFinished, workflow.isRunning, status != .suspended { throw QueryNotReady() }
        return WorkflowSnapshot(workflowID: context.grain.key, state: storedState)
    }

    /// The status, as in a snapshot. Every turn reads it, so it does not copy the pending steps into `storedState`.
    private var status: WorkflowSnapshot.Status {
        WorkflowSnapshot.Status(
            workflow.status, isSuspended: execution.supervisor.suspension != nil || execution.steps.pause != nil,
            isScheduled: execution.hasNotBegun && execution.supervisor.checkAt == workflow.startedAt)
    }

    private func approvals(_ context: QueryContext) -> ApprovalLookup {
        ApprovalLookup(workflow: workflow, execution: execution, journal: context.elements, key: context.grain.key)
    }

    private var listing: GrainListing? {
        guard !workflow.isVacant, !workflow.isInternal else { return nil }
        var attributes = workflow.searchAttributes
        if execution.steps.pending.contains(where: { $0.kind == .approval }) {
            attributes.merge(ApprovalRequest.listingAttributes) { _, builtIn in builtIn }
        }
        for user in workflow.access.copiedUsers {
            attributes.merge(GrainListing.attributes(ofCopiesFrom: user)) { _, builtIn in builtIn }
        }
        return GrainListing(
            name: workflow.name, status: status.rawValue, at: workflow.acceptedAt, owner: workflow.access.ownerID,
            attributes: attributes)
    }
}

extension WorkflowState {
    /// The state of an id that no workflow has.
    static let vacant = WorkflowState(
        workflow: "", status: .running, acceptedAt: Timestamp(millisecondsSinceEpoch: 0),
        startedAt: Timestamp(millisecondsSinceEpoch: 0), execution: ExecutionState())
}
