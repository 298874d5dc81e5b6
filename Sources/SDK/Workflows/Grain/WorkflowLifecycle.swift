import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The transitions that replace or end a workflow's execution.
extension WorkflowGrain {
    // MARK: Starting

    /// Starts a workflow, or records it as failed if its first commit is too large, its tenant is over its quota, or
    /// its first turn times out repeatedly.
    ///
    /// The sender of a start event has already received a successful response. If the event became a dead letter, the
    /// sender would hold an id that is never found.
    mutating func startOrFail(_ event: WorkflowStartEvent, _ turn: inout Turn) async throws {
        guard workflow.isVacant, !repeatsDeletedStart(event) else { return try await start(event, &turn) }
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
        workflow.startedAt = turn.now
        execution.supervisor.checkAt = nil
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

    private static func idInUse(_ key: String) -> OrchestraError {
        OrchestraError(
            .conflict, "The id \"\(key)\" belongs to another workflow, input, time, fork or user.",
            nextStep: "Choose another id.")
    }

    /// Creates the workflow and starts its function, unless the event is a duplicate.
    private mutating func start(_ event: WorkflowStartEvent, _ turn: inout Turn) async throws {
        let input = Payload(text: event.input, isJSON: event.inputIsJSON)
        var event = event
        // Other workflows and other Kafka producers send no digest.
        if event.inputDigest.isEmpty { event.inputDigest = input.digest(of: event.workflow, at: event.startAt) }
        if repeatsDeletedStart(event) { return }
        guard workflow.isVacant else {
            guard let parent = event.parent.flatMap({ StepID($0) }) else {
                // A different start under a used id becomes a dead letter, so that it is not lost without a trace.
                if summary(turn.key).isRepeated(by: event) { return }
                throw WorkflowGrain.idInUse(turn.key)
            }
            // Ignore a duplicate. An earlier run of the parent can have the same id and step, so the time is compared
            // too.
            guard parent != workflow.parent || event.acceptedAt != workflow.acceptedAt else { return }
            let error = StoredError(OrchestraError(.conflict, "The id \"\(turn.key)\" belongs to another workflow."))
            disown(from: parent.workflow)
            // The sender is not this workflow's parent, so it must not learn who has contributed.
            let end = StepEnded(step: parent.number, outcome: .failure(error))
            try turn.tell(end, to: WorkflowGrain.type, key: parent.workflow)
            return
        }
        try await create(event, command: nil, &turn)
    }

    mutating func handleStart(_ command: StartWorkflow, _ turn: inout Turn) async throws -> String {
        var start = command
        let caller = turn.identity
        let event = WorkflowStartEvent(
            workflowId: turn.key, workflow: start.workflow, input: start.input.text, inputDigest: start.digest,
            acceptedAt: turn.now, gateway: "", traceParent: turn.traceParent, inputIsJSON: start.input.isJSON,
            startAt: start.startAt, priority: start.priority ?? 0, fairnessKey: start.fairnessKey ?? "")
        // A run that replaces a finished one continues its approval log, but only for a user who could read it.
        let mayReadLog = caller.ownerID == workflow.access.ownerID || caller.has(anyOf: .tenantReaders)
        let logStartedAt = !workflow.isVacant && mayReadLog ? workflow.approvals.logStartedAt : turn.now
        if !workflow.isVacant, let signal = start.signal {
            let existing = summary(turn.key)
            guard workflow.name == start.workflow, existing.acceptsRepeatedStart(from: caller) else {
                throw WorkflowGrain.idInUse(turn.key)
            }
            if workflow.isRunning {
                guard !execution.isCancelled else {
                    throw OrchestraError(
                        .conflict, "The workflow \"\(turn.key)\" is being cancelled and may not read the signal.",
                        nextStep: "Send the signal again when the workflow has ended.")
                }
                try await receive(signal, &turn)
                return turn.key
            }
            // The new run keeps the approval log, which has the data of the earlier users.
            if try mayLogDecisions(turn) {
                guard mayReadLog else { throw WorkflowGrain.idInUse(turn.key) }
                start.copiedUsers = Set(
                    try workflow.access.copiedUsers + [workflow.access.owner().requesterID].compactMap(\.self))
            }
            try discardFinishedRun(&turn)
        } else if !workflow.isVacant {
            let known = summary(turn.key)
            guard known.isRepeated(by: event), known.acceptsRepeatedStart(from: caller) else {
                throw WorkflowGrain.idInUse(turn.key)
            }
            try known.checkNotCancelledSchedule()
            return turn.key
        }
        if start.isChecked != true {
            let workflows = turn.workflows
            let function = try workflows.requireLatest(start.workflow)
            // The node that moved a large input to the blob store has checked it. A schedule must be checked here.
            if BlobReference(start.input.text) == nil || start.workflow == Schedule.name {
                try function.check(start.input, isStored: start.inputIsStored == true, among: workflows.latest)
                turn.outputs.freesStorage = function.freesStorage(start.input)
            }
        }
        try await create(event, command: start, &turn)
        workflow.approvals.logStartedAt = logStartedAt
        if let origin = start.origin { turn.audit("fork", by: caller, details: ["original": origin]) }
        return turn.key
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
        try workflow.erasure.removeTombstone(&turn)
        workflow.name = event.workflow
        workflow.acceptedAt = event.acceptedAt
        workflow.approvals.logStartedAt = turn.now
        workflow.startedAt = max(event.startAt ?? turn.now, turn.now)
        workflow.tracer.traceParent = event.traceParent
        workflow.inputDigest = event.inputDigest
        let owner = try event.caller.map { try Caller(encoded: $0) } ?? turn.identity
        // A partition's time never goes back, so a later run under the same id gets another run id. It can stand still
        // after the clock was set back, so the owner distinguishes runs too. The digest is short because the run id is
        // a part of the idempotency keys of activities.
        let ownerDigest = owner.ownerID.map { shortDigest(of: $0).prefix(4) } ?? ""
        workflow.runID = String(turn.now.millisecondsSinceEpoch, radix: 36) + ownerDigest
        workflow.access = WorkflowAccess(
            owner: owner, requesters: command?.requesters ?? [],
            copiedUsers: command?.copiedUsers ?? Set(event.copiedUsers))
        if let command, command.origin != nil { try workflow.access.recordFork(ofWorkOf: command.originalOwnerID) }
        if command?.hasForeignInput == true { try workflow.access.markForeignInput() }
        workflow.parent = event.parent.flatMap { StepID($0) }
        workflow.startedBy = workflow.parent?.workflow ?? command?.schedule
        workflow.priority = event.priority
        workflow.fairnessKey = event.fairnessKey.truncated(toBytes: 200)
        let input = Payload(text: event.input, isJSON: event.inputIsJSON)
        try turn.record(.started(input: input))
        for source in turn.workflows.latest(event.workflow)?.sources(of: input) ?? [] {
            try turn.register(asDependentOf: source)
        }
        if let lifetime = command?.lifetime {
            try turn.schedule(WorkflowGrain.lifetimeReminder, at: turn.now + lifetime)
        }
        if event.parent == nil {
            try turn.workflows.observer?.didStart(event.workflow, input: input, owner: owner, &turn)
        }
        if workflow.startedAt <= turn.now { execution.supervisor.preload(input: input) }
        let parentsDecisions = try event.pastDecisions.map {
            try MessageCoding.decode([PastDecision].self, from: Bytes($0.utf8))
        }
        try workflow.approvals.inherit(command?.decisions ?? parentsDecisions ?? [], &turn)
        for completion in command?.known ?? [] { try execution.steps.inherited.add(completion, &turn) }
        if let signal = command?.signal { try execution.inbox.store(SignalInbox.prepared(signal, turn), &turn) }
        let end = try await execution.begin(&workflow, turn: &turn)
        try conclude(end, &turn)
    }

    /// Returns whether an event repeats the start of the deleted workflow, which it must not bring back.
    private func repeatsDeletedStart(_ event: WorkflowStartEvent) -> Bool {
        workflow.erasure.isDeleted && event.acceptedAt <= workflow.acceptedAt && event.parent == nil
    }

    /// Deletes a finished run, so that a new run can have its id.
    private mutating func discardFinishedRun(_ turn: inout Turn) throws {
        // Readers and workers cache the written entries of an id, so they must never be replaced.
        guard turn.count(of: DurableList<JSONDocument>.written) == 0, !workflow.erasure.isDeleted else {
            throw WorkflowGrain.idInUse(turn.key)
        }
        // The approval log stays, so that a requester cannot remove the record of a decision.
        turn.removeAll(from: .journal)
        turn.cancelReminder(WorkflowGrain.retentionReminder)
        try turn.releaseBlobs()
        let continuations = execution.continuations
        vacate()
        execution.continuations = continuations + 1
    }

    /// Forgets the workflow, except for what keeps its steps from being confused with those of a later one.
    ///
    /// The step count gives a new workflow's children and approval requests new ids. The hashes of the requests' names
    /// keep a decision that names a step from reaching a new request.
    private mutating func vacate() {
        var approvals = workflow.approvals
        approvals.endExecution()
        approvals.carriesApproval = false
        var state = WorkflowState.vacant
        state.execution.stepCount = execution.steps.count
        approvals.save(to: &state)
        self = WorkflowGrain(state: state)
    }

    // MARK: Ending

    mutating func cancel(_ cancel: CancelWorkflow, _ turn: inout Turn) async throws {
        if turn.isNew, let parent = cancel.parent {
            // The cancellation arrived before the start event, which will find the workflow already cancelled.
            workflow.name = "unknown"
            workflow.acceptedAt = turn.now
            workflow.startedAt = turn.now
            try finish(.cancelled(reason: "The step \(parent) cancelled the workflow before it started."), &turn)
        }
        try workflow.checkExists(turn.key)
        let mayCancel = cancel.parent == nil || cancel.parent == workflow.parent
        if workflow.isRunning, mayCancel, cancel.onlyPreventsStart != true {
            let reason = cancel.reason ?? "cancelled"
            guard reason.utf8.count <= 4_096 else {
                throw OrchestraError(
                    .invalidArgument, "The cancellation reason has \(reason.utf8.count) bytes.",
                    nextStep: "Use at most 4,096 bytes.")
            }
            try recordInterference(turn)
            let end = try await execution.cancel(&workflow, reason: reason, turn: &turn)
            try conclude(end, &turn)
        }
    }

    /// Records a user who ends a running child workflow. Its failure and the reason can steer what the parent does
    /// next.
    private mutating func recordInterference(_ turn: Turn) throws {
        guard workflow.parent != nil, turn.identity.authority == .user else { return }
        try workflow.access.recordIntervention(by: turn.identity)
    }

    /// Finishes or restarts the workflow if its execution has ended.
    mutating func conclude(_ end: WorkflowExecution.End?, _ turn: inout Turn) throws {
        switch end {
        case nil: break
        case .cancelled: try finish(.cancelled(reason: workflow.error), &turn)
        case .continuedAsNew(let input): try continueAsNew(with: input, &turn)
        case .returned(.failure(let error)): try finish(.failed(error), &turn)
        case .returned(.success(let output)):
            let size = output.text.utf8.count
            let limit = workflow.outputLimit(turn)
            guard size > limit else { return try finish(.completed(output), &turn) }
            let error = OrchestraError(
                .tooLarge, "The workflow's output has \(size) bytes, and the limit is \(limit).",
                nextStep: "Return a reference instead of the data.")
            try finish(.failed(error), &turn)
        }
    }

    private mutating func finish(_ ending: WorkflowInstance.Ending, _ turn: inout Turn) throws {
        if case .completed(let output) = ending {
            try turn.holdBlobs(in: Bytes(output.text.utf8))
            // A large output leaves no room for unread signals. A failed workflow keeps them, because it may be reset.
            execution.inbox = SignalInbox()
        }
        let outcome = workflow.finish(ending, at: turn.now)
        workflow.tracer.traceEnd(of: workflow, turn)
        execution.supervisor.stop()
        try execution.steps.abandon(reason: "The parent workflow has ended.", in: workflow, turn: &turn)
        turn.cancelReminder(WorkflowExecution.reminder)
        try turn.schedule(WorkflowGrain.retentionReminder, at: turn.now.advanced(by: retention(turn)))
        try workflow.releaseScheduleQuota(&turn)
        try workflow.permit.release(&turn)
        if !workflow.erasure.isDeleted { try workflow.notifier.notifyOfEnd(&turn) }
        if let parent = workflow.parent { try report(outcome, to: parent, &turn) }
    }

    /// Sends this workflow's result to the step of the parent workflow.
    private func report(_ outcome: StepCompletion.Outcome, to parent: StepID, _ turn: inout Turn) throws {
        var end = StepEnded(step: parent.number, outcome: outcome, childStartedAt: workflow.acceptedAt)
        if case .success = outcome, workflow.approvals.carriesApproval { end.carriesApproval = true }
        let contributors = try workflow.access.owner().fields.otherRequesters
        if !contributors.isEmpty { end.contributors = contributors }
        if try workflow.access.identity().fields.hasForeignInput { end.hasForeignInput = true }
        try turn.tell(end, to: WorkflowGrain.type, key: parent.workflow)
    }

    // MARK: Restarting

    /// Runs the function again with the same input, in the latest version, and repeats a step and all later ones.
    ///
    /// Earlier steps keep their results if their kind, target and input are unchanged.
    mutating func reset(to step: String, _ turn: inout Turn) async throws {
        guard workflow.status != .cancelled, !execution.isCancelled else {
            throw OrchestraError(
                .conflict, "The workflow \"\(turn.key)\" was cancelled and cannot be reset.",
                nextStep: "Fork it, or start a new workflow.")
        }
        let caller = turn.identity
        let first = execution.firstEntry
        let entries = try await turn.journalEntries(from: Int(first))
        let inherited = try execution.steps.inherited.keptByReset(to: step, in: entries, startingAt: first)
        let decisions = PastDecision.all(
            in: entries, of: turn.key, logged: try turn.latestDecisions(), since: workflow.startedAt)
        try workflow.access.recordIntervention(by: caller)
        try replaceExecution(reason: "The parent workflow was reset.", &turn)
        workflow.reopen()
        turn.cancelReminder(WorkflowGrain.retentionReminder)
        execution.steps.inherited = inherited
        execution.inbox.restoreSignals(in: entries, startingAt: first, except: Set(inherited.stored.map(\.step)))
        // The start entry is reused with its seed, so that the function generates the same random numbers for the
        // inherited steps.
        execution.firstEntry = Int32(try turn.record(entries.first { $0.input != nil } ?? .started(input: .empty)))
        try workflow.approvals.inherit(decisions, &turn)
        let end = try await execution.begin(&workflow, turn: &turn)
        try conclude(end, &turn)
        turn.audit("reset", by: caller, details: ["step": step])
    }

    /// Restarts the workflow with a new input and an empty history. Unread signals carry over.
    private mutating func continueAsNew(with input: Payload, _ turn: inout Turn) throws {
        try replaceExecution(reason: "The parent workflow continued as new.", &turn)
        if let retention = turn.workflows.idleRetention[workflow.name] {
            try turn.schedule(WorkflowGrain.idleReminder, at: turn.now + retention)
        }
        try WorkflowErasure.forgetOldChildren(&turn)
        let signals = try execution.inbox.readAll(turn)
        if signals.reduce(0, { $0 + $1.text.text.utf8.count }) < workflow.outputLimit(turn) {
            turn.removeAll(from: .journal)
            // Written entries carry over and may mention any blob. The new journal holds its own blobs again.
            if turn.count(of: DurableList<JSONDocument>.written) == 0 { try turn.releaseBlobs() }
            execution.continuations += 1
            try turn.record(.started(input: input))
            try execution.inbox.rewrite(signals, &turn)
        } else {
            // The signals are too large to copy, so the old journal is kept until a later continue-as-new.
            execution.firstEntry = Int32(try turn.record(.started(input: input, seed: turn.count(of: .journal))))
        }
        // The new execution starts in its own turn, so that a workflow that restarts endlessly cannot delay other
        // grains.
        execution.supervisor.checkAt = turn.now
        try execution.scheduleCheck(&turn)
    }

    /// Ends the current execution and prepares the next one.
    ///
    /// - Parameter reason: The reason with which pending child workflows are cancelled.
    private mutating func replaceExecution(reason: String, _ turn: inout Turn) throws {
        try execution.steps.abandon(reason: reason, in: workflow, turn: &turn)
        try workflow.permit.release(&turn)
        // An administrative workflow continues as new only to drop its input, so its trace is finite.
        let keepsTrace = workflow.isRunning && turn.workflows.latest(workflow.name)?.isAdministrative == true
        if !keepsTrace {
            if workflow.isRunning { workflow.tracer.traceEnd(of: workflow, turn) }
            workflow.tracer.traceParent = nil
        }
        workflow.startedAt = turn.now
        workflow.approvals.endExecution()
        execution = execution.successor()
    }

    // MARK: Deleting

    /// Ends the workflow without running its function, and removes its data.
    mutating func delete(_ turn: inout Turn) throws {
        workflow.erasure.markDeleted(at: turn.now)
        if workflow.isRunning {
            try recordInterference(turn)
            try finish(.cancelled(reason: "The workflow was deleted."), &turn)
        }
        if workflow.parent == nil, !workflow.runID.isEmpty { try workflow.notifier.notifyOfDeletion(&turn) }
        try becomeTombstone(&turn)
        try beginErasure(&turn)
    }

    /// Deletes a workflow at its user's request.
    ///
    /// A requester must not remove the record of a decision. A workflow that may have one keeps its owner, its status
    /// and its approval log until its retention ends.
    mutating func discard(_ turn: inout Turn) throws {
        guard !workflow.erasure.isDeleted else { return }
        guard try mayLogDecisions(turn) else { return try delete(&turn) }
        workflow.erasure.markDeleted(at: turn.now)
        if workflow.isRunning { try finish(.cancelled(reason: nil), &turn) }
        try workflow.notifier.notifyOfDeletion(&turn)
        try removeHistory(&turn)
        workflow.removeResults()
        workflow.approvals.endExecution()
        execution.inbox = SignalInbox()
        execution = execution.successor()
        try beginErasure(&turn)
    }

    /// Returns whether the approval log may have a decision, or may still receive one from a descendant.
    private func mayLogDecisions(_ turn: Turn) throws -> Bool {
        let mayHaveOpenRequests = workflow.status != .completed || turn.count(of: .approvals) > 0
        if mayHaveOpenRequests, turn.count(of: WorkflowErasure.children) > 0 { return true }
        return try turn.mayHaveDecisions()
    }

    private mutating func beginErasure(_ turn: inout Turn) throws {
        workflow.erasure.begin()
        try continueErasure(&turn)
    }

    /// Tells the next children and dependent grains about the deletion.
    mutating func continueErasure(_ turn: inout Turn) throws {
        // A workflow that keeps its decisions is not vacant.
        let lifetime = workflow.isVacant ? WorkflowErasure.tombstoneLifetime : retention(turn)
        try workflow.erasure.proceed(lifetime: lifetime, &turn)
    }

    private func retention(_ turn: Turn) -> Duration {
        turn.workflows.latest(workflow.name)?.retention ?? turn.workflows.retention
    }

    private mutating func becomeTombstone(_ turn: inout Turn) throws {
        let acceptedAt = workflow.acceptedAt
        let parent = workflow.parent
        try removeContents(&turn)
        workflow.acceptedAt = acceptedAt
        // The tombstone passes on the decisions of descendants that are still on their way.
        workflow.parent = parent
        workflow.erasure.markDeleted(at: turn.now)
    }

    private mutating func removeContents(_ turn: inout Turn) throws {
        try removeHistory(&turn)
        if turn.count(of: .approvals) > 0 {
            turn.removeAll(from: .approvals)
            try turn.append(.erased, to: .approvals)
        }
        vacate()
    }

    /// Removes the journal, the written entries and their blobs, and cancels the workflow's reminders.
    private func removeHistory(_ turn: inout Turn) throws {
        try turn.releaseBlobs()
        turn.removeAll(from: .journal)
        turn.removeAll(from: DurableList<JSONDocument>.written)
        let reminders = [
            WorkflowGrain.retentionReminder, WorkflowGrain.idleReminder, WorkflowGrain.lifetimeReminder,
            WorkflowExecution.reminder,
        ]
        for reminder in reminders {
            turn.cancelReminder(reminder)
        }
    }

    /// Handles the deletion of a parent, or of the grain that started this internal workflow.
    mutating func erase(_ erasure: EraseData, _ turn: inout Turn) throws {
        guard !workflow.isVacant else { return }
        switch erasure.source {
        // Another workflow may have had the child's id.
        case .workflow(let source):
            let isChild = workflow.startedBy?.hasSameBytes(as: source) == true
            if isChild || turn.workflows.latest(workflow.name)?.isDerived == true { try delete(&turn) }
        case .everything: if workflow.isInternal { try delete(&turn) }
        case .user: break
        }
    }

    /// Keeps this workflow from being deleted with a workflow that has failed to start a child under its id.
    ///
    /// That workflow can have the id of this one's real parent, which has expired.
    mutating func disown(from stranger: String) {
        // No workflow has an empty id. A `nil` would be read as the state of an earlier build, which means the parent.
        if workflow.startedBy?.hasSameBytes(as: stranger) == true { workflow.startedBy = "" }
    }

    /// Removes a workflow at the end of its retention.
    mutating func expire(_ turn: inout Turn) throws {
        if let parent = workflow.parent {
            try WorkflowErasure.moveDependents(to: parent.workflow, turn: &turn)
        }
        let hasOnlyStepCount = workflow.isVacant && !workflow.erasure.isDeleted
        guard turn.count(of: .approvals) > 0, !hasOnlyStepCount else {
            try turn.releaseBlobs()
            return turn.deleteState()
        }
        // The step count stays for longer, so that a late decision cannot match a new request with the same id.
        try removeContents(&turn)
        try workflow.erasure.keepOnlyTombstone(for: WorkflowGrain.approvalIDRetention, &turn)
    }

    /// Removes a workflow that has received no signal for its idle retention time. The data in its dependents remains.
    mutating func expireIfIdle(_ turn: inout Turn) throws {
        guard workflow.isRunning, !execution.hasEvents, execution.inbox.unread.isEmpty,
            turn.workflows.idleRetention[workflow.name] != nil
        else { return }
        try turn.workflows.observer?.didRemove(workflow.name, owner: workflow.access.owner(), &turn)
        try becomeTombstone(&turn)
        // The children of a new workflow must not get the ids of those that are still retained.
        try workflow.erasure.keepOnlyTombstone(for: turn.workflows.retention, &turn)
    }
}
