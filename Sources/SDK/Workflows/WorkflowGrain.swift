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
/// Applications usually access this grain through ``WorkflowHandle``.
public struct WorkflowGrain: Grain {
    /// The grain type, `workflow`.
    public static let type: GrainType = "workflow"

    /// The persistent state, except for the pending steps. A workflow that has not been started has an empty name.
    var state: WorkflowState
    /// The pending steps. The array in `state` is always empty, so use ``storedState`` for the complete state.
    var pendingSteps = PendingSteps()
    /// The running function, if it is cached in memory.
    var live: CachedRun?
    /// The journal entries that have been read for a replay. Reading a long journal takes several turns.
    var history: [JournalEntry] = []
    /// Whether the function is being retried after a suspension and has not become idle since.
    var isRetryingSuspension = false

    /// Creates the state of a workflow that has not been started.
    public init() {
        let never = Timestamp(millisecondsSinceEpoch: 0)
        state = WorkflowState(
            workflow: "", status: .running, acceptedAt: never, startedAt: never, execution: ExecutionState())
    }

    init(state: WorkflowState) {
        self.state = state
        pendingSteps = PendingSteps(exchange(&self.state.execution.pendingSteps, with: []))
    }

    /// The persistent state, including the pending steps.
    package var storedState: WorkflowState {
        var stored = state
        stored.execution.pendingSteps = pendingSteps.all
        return stored
    }

    /// The Avro format in which the state is stored.
    public static var stateFormat: StateFormat<WorkflowGrain> {
        .avro(WorkflowState.self, load: { WorkflowGrain(state: $0) }, save: { $0.storedState }, listing: { $0.listing })
    }

    /// The events, commands, queries and reminders that the grain handles.
    public static let handlers = Handlers<Self> {
        On(.workflowStartEvents) { grain, event, turn in try await grain.startOrFail(event, &turn) }
        On(.agentResults) { grain, result, turn in try await grain.taskDidEnd(result, &turn) }
        Publishes(.agentTasks)
        DurableList.journal
        BlobHolds.list
        children
        dependents
        DurableList<JSONDocument>.written
        HandlerEntry.answers(stepReply) { grain, answer, turn in try await grain.grainDidReply(answer, &turn) }
        Reminder(stepReminder) { grain, turn in try await grain.checkSteps(&turn) }
        Reminder(retentionReminder) { grain, turn in try grain.expire(&turn) }
        Reminder(erasureReminder) { grain, turn in try grain.continueErasure(&turn) }
        Reminder(idleReminder) { grain, turn in try grain.expireIfIdle(&turn) }
        Command(DeleteWorkflow.self) { grain, _, turn in
            try grain.authorize(turn.identity, to: .manage, turn.key)
            grain.audit("delete", by: turn.identity, details: [:], turn: turn)
            try grain.delete(&turn)
            return NoReply()
        }
        Command(EraseData.self) { grain, erasure, turn in
            try grain.erase(erasure, &turn)
            return NoReply()
        }
        Command(AddDependents.self) { grain, command, turn in
            try grain.add(command, &turn)
            return NoReply()
        }
        Command(StartWorkflow.self) { grain, start, turn in try await grain.handleStart(start, &turn) }
        Command(StepEnded.self) { grain, end, turn in
            try await grain.childDidEnd(end, &turn)
            return NoReply()
        }
        Command(DeliverSignal.self) { grain, signal, turn in
            try await grain.receive(signal, &turn)
            return NoReply()
        }
        Command(SubmitApproval.self) { grain, decide, turn in try await grain.submitApproval(decide, &turn) }
        Command(CancelWorkflow.self) { grain, cancel, turn in try await grain.cancel(cancel, &turn) }
        Command(ResumeWorkflow.self) { grain, _, turn in
            try grain.authorize(turn.identity, to: .change, turn.key)
            try await grain.resume(&turn)
            return WorkflowSnapshot(workflowID: turn.key, state: grain.storedState).withoutOutput
        }
        Command(ResetWorkflow.self) { grain, reset, turn in
            try grain.authorize(turn.identity, to: .manage, turn.key)
            try await grain.reset(to: reset.step, &turn)
            return WorkflowSnapshot(workflowID: turn.key, state: grain.storedState).withoutOutput
        }
        Query(GetStatus.self) { grain, query, context in
            if query.isForChange == true { try grain.authorize(context.caller, to: .change, context.grain.key) }
            return try grain.snapshot(context, untilFinished: query.untilFinished)
        }
        Query(GetReplayOrigin.self) { grain, _, context in
            try grain.authorize(context.caller, to: .read, context.grain.key)
            return GetReplayOrigin.Reply(grain.state)
        }
        Query(GetRunID.self) { grain, _, context in
            try grain.authorize(context.caller, to: .read, context.grain.key)
            return grain.state.runId
        }
        Query(GetLineage.self) { grain, _, context in try grain.lineage(context) }
        Query(GetQueryValue.self) { grain, query, context in
            try grain.authorize(context.caller, to: .read, context.grain.key)
            return grain.state.queryValues[query.name]
        }
        Query(AwaitsTask.self) { grain, query, context in
            let isAwaited = grain.awaits(query, context.grain.key)
            if isAwaited, query.waits == true { throw QueryNotReady() }
            return isAwaited
        }
        Query(GetCheckpoint.self) { grain, query, context in
            grain.step(ofTask: query.task, context.grain.key).flatMap(grain.pendingStep)?.checkpoint
        }
        Query(GetCrashCount.self) { grain, query, context in
            grain.pendingStep(ofTask: query.task, attempts: query.attempts, context.grain.key)?.crashes
        }
        Command(ClearCrashes.self) { grain, clear, turn in
            if let step = grain.pendingStep(ofTask: clear.task, attempts: clear.attempts, turn.key) {
                grain.updateStep(step.number) { $0.crashes = 0 }
            }
            return NoReply()
        }
        Command(ClaimTask.self) { grain, claim, turn in try grain.grant(claim, turn) }
        Command(ReportProgress.self) { grain, report, turn in
            try grain.store(report, turn.key)
            return NoReply()
        }
        Command(PermitDecision.self) { grain, decision, turn in
            try await grain.receive(decision, &turn)
            return NoReply()
        }
        QueryHandler(FindApproval.self, reading: .journal) { grain, find, context in
            try grain.authorize(context.caller, to: .read, context.grain.key)
            return try grain.number(of: find, context.elements, context.grain.key)
        }
        QueryHandler(GetDocument.self, reading: .journal) { grain, query, context in
            let snapshot = try grain.snapshot(context, untilFinished: query.untilFinished)
            return JSONDocument(
                WorkflowDocument(snapshot: snapshot, state: grain.storedState, journal: context.elements).json)
        }
        QueryHandler(GetEvents.self, reading: .journal) { grain, query, context in
            let snapshot = try grain.snapshot(context, untilFinished: false)
            return try WorkflowEvents(snapshot, grain.storedState).since(query.after, context.elements)
        }
        Query(GetSummary.self) { grain, _, context in
            try grain.snapshot(context, untilFinished: false).withoutOutput
        }
        QueryHandler(GetPendingApprovals.self, reading: .journal) { grain, _, context in
            if !grain.state.workflow.isEmpty { try grain.authorize(context.caller, to: .read, context.grain.key) }
            return grain.approvalRequests(context.elements, context.grain.key)
        }
    }

    static let retentionReminder = "retention"
    /// The bytes that are reserved for the envelope and other fields, next to an output in the state or a signal in the
    /// journal.
    static let reservedSize = 16 << 10

    // MARK: Starting and finishing

    static func notFound(_ key: String) -> OrchestraError {
        OrchestraError(.notFound, "There is no workflow \"\(key)\".")
    }

    func checkExists(_ key: String) throws(OrchestraError) {
        // A stray result or command reaches a grain whose workflow does not exist.
        guard !state.workflow.isEmpty else { throw WorkflowGrain.notFound(key) }
    }

    private func snapshot(_ context: QueryContext, untilFinished: Bool) throws -> WorkflowSnapshot {
        try authorize(context.caller, to: .read, context.grain.key)
        // A waiting query runs after every commit, so the common case avoids building the snapshot.
        if untilFinished, state.status == .running, state.execution.suspension == nil,
            state.execution.pauseReason == nil
        {
            throw QueryNotReady()
        }
        let snapshot = WorkflowSnapshot(workflowID: context.grain.key, state: storedState)
        // A caller who waits for a suspended workflow must learn that it is suspended.
        if untilFinished, !snapshot.isFinished, snapshot.status != .suspended { throw QueryNotReady() }
        return snapshot
    }

    private static func idInUse(_ key: String) -> OrchestraError {
        OrchestraError(
            .conflict, "The id \"\(key)\" belongs to another workflow, input, time, fork or user.",
            nextStep: "Choose another id.")
    }

    /// Creates the workflow and starts its function, unless the event is a duplicate.
    mutating func start(_ event: WorkflowStartEvent, _ turn: inout Turn) async throws {
        let input = Payload(text: event.input, isJSON: event.inputIsJSON)
        var event = event
        // Other workflows and other Kafka producers send no digest.
        if event.inputDigest.isEmpty { event.inputDigest = input.digest(of: event.workflow, at: event.startAt) }
        if repeatsDeletedStart(event) { return }
        guard isVacant else {
            guard let parent = event.parent else {
                // A different start under a used id becomes a dead letter, so that it is not lost without a trace.
                if WorkflowSnapshot(workflowID: turn.key, state: state).isRepeated(by: event) { return }
                throw WorkflowGrain.idInUse(turn.key)
            }
            // Ignore a duplicate. An earlier run of the parent can have the same id and step, so the time is compared
            // too.
            guard parent != state.execution.parent || event.acceptedAt != state.acceptedAt else { return }
            let error = StoredError(OrchestraError(.conflict, "The id \"\(turn.key)\" belongs to another workflow."))
            return try report(.failure(error), to: parent, &turn)
        }
        try await create(event, command: nil, &turn)
    }

    /// Starts a run. The grain must be new, or its finished run must have been discarded.
    ///
    /// - Parameter command: The command that starts the run, which can carry a signal or the results of a fork.
    private mutating func create(_ event: WorkflowStartEvent, command: StartWorkflow?, _ turn: inout Turn) async throws
    {
        guard event.workflowId == turn.key, !event.workflow.isEmpty else {
            throw OrchestraError(
                .invalidArgument,
                "The start event of the workflow \"\(event.workflow)\" has the id \"\(event.workflowId)\" and the "
                    + "key \"\(turn.key)\".",
                nextStep: "Use the workflowId as the record's key, and set the workflow's name.")
        }
        try removeTombstone(&turn)
        state.workflow = event.workflow
        state.acceptedAt = event.acceptedAt
        state.startedAt = max(event.startAt ?? turn.now, turn.now)
        state.traceParent = event.traceParent
        state.inputDigest = event.inputDigest
        // A partition's time never goes back, and an id is free again only after its retention time.
        state.runId = String(turn.now.millisecondsSinceEpoch, radix: 36)
        let owner = try event.caller.map { try Caller(encoded: $0) } ?? turn.identity
        state.owner = owner.inherited.addingRequesters(command?.requesters ?? []).encoded
        state.ownerId = owner.ownerID
        state.execution.parent = event.parent
        state.priority = event.priority
        state.fairnessKey = event.fairnessKey.truncated(toBytes: 200)
        let input = Payload(text: event.input, isJSON: event.inputIsJSON)
        try turn.record(.started(input: input))
        if event.parent == nil {
            try turn.workflows.observer?.didStart(event.workflow, input: input, owner: owner, &turn)
        }
        // Cache the entry, so that the first run need not read it from the journal.
        if state.startedAt <= turn.now { history = [.started(input: input)] }
        try inherit(command?.decisions ?? [], &turn)
        for completion in command?.known ?? [] {
            let entry = try turn.record(.resultInherited(completion))
            state.execution.inheritedResults.append(InheritedResult(step: completion.step, entry: Int32(entry)))
        }
        if let signal = command?.signal { try storeUnread(prepared(signal, turn), &turn) }
        try await begin(&turn)
    }

    private mutating func cancel(_ cancel: CancelWorkflow, _ turn: inout Turn) async throws -> WorkflowSnapshot {
        if turn.isNew, let parent = cancel.parent {
            // The cancellation arrived before the start event, which will find the workflow already cancelled.
            state.workflow = "unknown"
            state.acceptedAt = turn.now
            state.startedAt = turn.now
            try finish(.cancelled(reason: "The step \(parent) cancelled the workflow before it started."), &turn)
        }
        try authorize(turn.identity, to: .change, turn.key)
        let mayCancel = cancel.parent == nil || cancel.parent == state.execution.parent
        if state.status == .running, mayCancel, cancel.onlyPreventsStart != true {
            let reason = cancel.reason ?? "cancelled"
            guard reason.utf8.count <= 4_096 else {
                throw OrchestraError(
                    .invalidArgument, "The cancellation reason has \(reason.utf8.count) bytes.",
                    nextStep: "Use at most 4,096 bytes.")
            }
            try await cancelFunction(reason, &turn)
        }
        return WorkflowSnapshot(workflowID: turn.key, state: storedState).withoutOutput
    }

    /// The way in which a workflow ends.
    enum Ending {
        case completed(Payload)
        case failed(OrchestraError)
        case cancelled(reason: String?)
    }

    mutating func finish(_ ending: Ending, _ turn: inout Turn) throws {
        state.output = nil
        state.error = nil
        state.errorCode = nil
        state.finishedAt = turn.now
        let outcome: StepCompletion.Outcome
        switch ending {
        case .completed(let output):
            try turn.holdBlobs(in: Bytes(output.text.utf8))
            state.status = .completed
            state.output = output.text
            state.execution.outputIsJSON = output.isJSON
            // A large output leaves no room for unread signals. A failed workflow keeps them, because it may be reset.
            state.execution.unreadSignals = []
            outcome = .success(output)
        case .failed(let error):
            let code = error.code.rawValue.truncated(toBytes: 100)
            let message = WorkflowGrain.shortened(error.wholeMessage)
            state.status = .failed
            state.error = message
            state.errorCode = code
            outcome = .failure(
                StoredError(code: code, message: message, causeCode: error.causeCode?.rawValue.truncated(toBytes: 100)))
        case .cancelled(let reason):
            state.status = .cancelled
            state.error = reason.map(WorkflowGrain.shortened)
            outcome = .failure(
                StoredError(code: OrchestraError.Code.workflowCancelled.rawValue, message: state.error ?? "cancelled"))
        }
        traceEnd(turn)
        evictRun()
        try abandonSteps("The parent workflow has ended.", &turn)
        state.execution.suspension = nil
        turn.cancelReminder(WorkflowGrain.stepReminder)
        let retention = turn.workflows.latest(state.workflow)?.retention ?? turn.workflows.retention
        try turn.schedule(WorkflowGrain.retentionReminder, at: turn.now.advanced(by: retention))
        try releaseScheduleQuota(&turn)
        try releasePermit(&turn)
        if state.deletedAt == nil { try notifyOfEnd(&turn) }
        if let parent = state.execution.parent { try report(outcome, to: parent, &turn) }
    }

    /// Sends this workflow's result to the parent workflow.
    ///
    /// - Parameter parent: The parent's step, as `id/number`.
    private func report(_ outcome: StepCompletion.Outcome, to parent: String, _ turn: inout Turn) throws {
        guard let (id, step) = WorkflowGrain.split(parent: parent) else { return }
        var end = StepEnded(step: step, outcome: outcome)
        if case .success = outcome, state.carriesApproval { end.carriesApproval = true }
        try turn.tell(end, to: WorkflowGrain.type, key: id)
    }

    /// Splits a parent's step, which has the form `id/number`.
    static func split(parent: String) -> (id: String, step: Int)? {
        guard let slash = parent.lastIndex(of: "/"), let step = Int(parent[parent.index(after: slash)...]) else {
            return nil
        }
        return (String(parent[..<slash]), step)
    }

    static func shortened(_ error: String) -> String {
        Secrets.shared.redacting(error).truncated(toBytes: reservedSize / 4)
    }

    /// Returns the maximum size of an output that fits into the state, in bytes.
    func outputLimit(_ turn: Turn) -> Int {
        let identities = (state.owner?.utf8.count ?? 0) + (state.caller?.utf8.count ?? 0)
        let values = QueryValues.size(of: state.queryValues) + QueryValues.size(of: state.searchAttributes)
        return turn.environment.limits.maximumStateSize - WorkflowGrain.reservedSize - identities - values
    }

    // MARK: Messages

    private mutating func handleStart(_ start: StartWorkflow, _ turn: inout Turn) async throws -> String {
        let caller = turn.identity
        guard start.origin == nil || !caller.isDirect || caller.has(.manage) else {
            throw OrchestraError(.forbidden, "Forking a workflow needs the scope workflows:manage.")
        }
        let event = WorkflowStartEvent(
            workflowId: turn.key, workflow: start.workflow, input: start.input.text, inputDigest: start.digest,
            acceptedAt: turn.now, gateway: "", traceParent: turn.traceParent, inputIsJSON: start.input.isJSON,
            startAt: start.startAt, priority: start.priority ?? 0, fairnessKey: start.fairnessKey ?? "")
        if !isVacant, let signal = start.signal {
            try authorize(caller, to: .change, turn.key)
            let existing = WorkflowSnapshot(workflowID: turn.key, state: state)
            guard state.workflow == start.workflow, existing.acceptsRepeatedStart(from: caller) else {
                throw WorkflowGrain.idInUse(turn.key)
            }
            if state.status == .running {
                guard state.execution.cancelledAt == nil else {
                    throw OrchestraError(
                        .conflict, "The workflow \"\(turn.key)\" is being cancelled and may not read the signal.",
                        nextStep: "Send the signal again when the workflow has ended.")
                }
                try await receive(signal, &turn)
                return turn.key
            }
            try discardFinishedRun(&turn)
        } else if !isVacant {
            let known = WorkflowSnapshot(workflowID: turn.key, state: state)
            guard known.isRepeated(by: event), known.acceptsRepeatedStart(from: caller) else {
                throw WorkflowGrain.idInUse(turn.key)
            }
            try known.checkNotCancelledSchedule()
            return turn.key
        }
        if start.isChecked != true {
            let workflows = turn.workflows
            guard let function = workflows.latest(start.workflow) else {
                throw OrchestraError(.notFound, "No workflow is named \"\(start.workflow)\" on this cluster.")
            }
            try WorkflowGrain.checkPublic(function, for: caller)
            // The node that moved a large input to the blob store has checked it. A schedule must be checked here.
            if BlobReference(start.input.text) == nil || start.workflow == Schedule.name {
                try function.check(start.input, isStored: start.inputIsStored == true, among: workflows.latest)
                if let schedule = try function.decode(start.input) as? Schedule {
                    try WorkflowGrain.checkPublic(workflows.latest(schedule.workflow), for: caller)
                }
            }
        }
        try await create(event, command: start, &turn)
        if let origin = start.origin { audit("fork", by: caller, details: ["original": origin], turn: turn) }
        return turn.key
    }

    /// Deletes a finished run, so that a new run can have its id.
    private mutating func discardFinishedRun(_ turn: inout Turn) throws {
        // Readers and workers cache the written entries of an id, so they must never be replaced.
        guard turn.count(of: DurableList<JSONDocument>.written) == 0 else { throw WorkflowGrain.idInUse(turn.key) }
        turn.removeAll(from: .journal)
        turn.cancelReminder(WorkflowGrain.retentionReminder)
        try turn.releaseBlobs()
        let earlier = state
        self = WorkflowGrain()
        // Step numbers continue, because they are part of the ids of child workflows and approval requests.
        state.execution.stepCount = earlier.execution.stepCount
        state.execution.continuations = earlier.execution.continuations + 1
        state.approvals = earlier.approvals
        state.earlierApprovals = earlier.approvals
    }

    private var listing: GrainListing? {
        guard !state.workflow.isEmpty, !isInternal else { return nil }
        var attributes = state.searchAttributes
        if pendingSteps.contains(where: { $0.kind == .approval }) {
            attributes.merge(ApprovalRequest.listingAttributes) { _, builtIn in builtIn }
        }
        return GrainListing(
            name: state.workflow, status: WorkflowSnapshot.Status(state).rawValue,
            at: state.acceptedAt,
            owner: state.ownerId, attributes: attributes)
    }

    private mutating func grainDidReply(_ answer: CommandReply, _ turn: inout Turn) async throws {
        guard let number = answer.requestID.split(separator: "#").last.flatMap({ Int($0) }) else { return }
        let result = answer.outcome.map { Payload(text: String(decoding: $0, as: UTF8.self), isJSON: true) }
        try await completeStep(number, ofKind: [.command, .query, .start], result: result, turn: &turn)
    }

}
