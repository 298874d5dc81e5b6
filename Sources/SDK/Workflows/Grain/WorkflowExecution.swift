import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// One execution of a workflow's function, from a start, a reset or a continue-as-new to its end.
///
/// It delivers history events to the function and performs the steps that the function requests. Both happen in the
/// same turn, so a result and the steps that follow from it commit in one transaction. A method that can run the
/// function returns the ``End`` if the execution has ended, and the grain then finishes or restarts the workflow.
struct WorkflowExecution: Sendable {
    /// The way in which an execution ends.
    enum End {
        case returned(Result<Payload, OrchestraError>)
        case continuedAsNew(input: Payload)
        case cancelled
    }

    /// The name of the one reminder that serves all steps.
    static let reminder = "steps"
    /// The time that a cancelled function has to compensate.
    private static let gracePeriod = Duration.seconds(60)
    /// The limits on the work of one turn. The rest is left for the next turn.
    private static let stepsPerTurn = 1_000
    private static let bytesPerTurn = 2 << 20
    private static let roundsPerTurn = 100

    var steps: WorkflowSteps
    var inbox: SignalInbox
    var supervisor: RunSupervisor
    /// The index of the journal entry at which this execution starts.
    var firstEntry: Int32
    /// The number of times that the journal has been emptied for a new execution.
    var continuations: Int32
    /// The start of the grace period, if the workflow has been cancelled.
    private var cancelledAt: Timestamp?
    private var eventCount: Int32
    /// The journal has every step that was requested after fewer history events than this.
    private var settledEvents: Int32

    init(_ state: ExecutionState) {
        steps = WorkflowSteps(state)
        inbox = SignalInbox(state.unreadSignals)
        supervisor = RunSupervisor(state)
        firstEntry = state.firstEntry
        continuations = state.continuations
        cancelledAt = state.cancelledAt
        eventCount = state.eventCount
        settledEvents = state.settledEvents
    }

    func save(to state: inout ExecutionState) {
        steps.save(to: &state)
        state.unreadSignals = inbox.unread
        supervisor.save(to: &state)
        state.firstEntry = firstEntry
        state.continuations = continuations
        state.cancelledAt = cancelledAt
        state.eventCount = eventCount
        state.settledEvents = settledEvents
    }

    /// Returns the execution that follows this one. It continues the step numbers and has the unread signals.
    func successor() -> WorkflowExecution {
        WorkflowExecution(
            ExecutionState(stepCount: steps.count, unreadSignals: inbox.unread, continuations: continuations))
    }

    var isCancelled: Bool { cancelledAt != nil }
    /// Whether the workflow's function has never run. The step count does not tell, because a reused id continues it.
    var hasNotBegun: Bool { supervisor.version == 0 && firstEntry == 0 && continuations == 0 }
    /// Whether this execution has received an event. For a conversation, this means that it is answering a message.
    var hasEvents: Bool { eventCount > 0 }

    func replayOrigin(of workflow: WorkflowInstance) -> GetReplayOrigin.Reply {
        GetReplayOrigin.Reply(
            version: Int(supervisor.version), firstEntry: Int(firstEntry), settledEvents: Int(settledEvents),
            startedAt: workflow.startedAt, continuations: Int(continuations), owner: workflow.access.encodedOwner)
    }

    // MARK: Running the function

    /// Starts the function, or sets a reminder if its start time is in the future.
    ///
    /// The version is chosen when the function starts. If this silo does not have the workflow yet, as can happen
    /// during a deployment, the workflow is suspended until a silo does.
    mutating func begin(_ workflow: inout WorkflowInstance, turn: inout Turn) async throws -> End? {
        guard workflow.startedAt <= turn.now else {
            supervisor.checkAt = workflow.startedAt
            try scheduleCheck(&turn)
            return nil
        }
        return try await advance(&workflow, with: [], turn: &turn)
    }

    /// Journals events, delivers them to the function, and performs the steps that it requests.
    ///
    /// - Parameters:
    ///   - isCheck: Whether a suspended function is retried.
    ///   - rejectsOversized: Whether a result that is too large for the journal fails the turn. Otherwise it fails its
    ///     step.
    mutating func advance(
        _ workflow: inout WorkflowInstance, with newEvents: [HistoryEvent], turn: inout Turn, isCheck: Bool = false,
        rejectsOversized: Bool = false
    ) async throws -> End? {
        guard workflow.isRunning else { return nil }
        turn.traceParent = workflow.tracer.traceParent
        turn.identity = try workflow.access.identity()
        // Only successful results may wait for a replay. A failure or a signal often makes the function cancel steps.
        let areOnlyResults = !newEvents.isEmpty && newEvents.allSatisfy(steps.isSuccessfulWork)
        let events = try record(newEvents, in: &workflow, turn: &turn, rejectsOversized: rejectsOversized)
        let pendingCount = steps.pending.count
        let need = RunSupervisor.ReplayNeed(
            pendingCount: pendingCount, canWait: areOnlyResults && pendingCount > 0 && !isCancelled)
        if try mayRun(workflow, isCheck: isCheck, turn: &turn),
            let run = try supervisor.run(
                delivering: events, from: replayOrigin(of: workflow), of: workflow, need: need, turn: &turn),
            let end = try await drive(run, in: &workflow, turn: &turn)
        {
            return end
        }
        // The wait for memory must not use up the time that the function has to compensate.
        if isCancelled, supervisor.isPostponed(at: turn.now) { cancelledAt = turn.now }
        try scheduleCheck(&turn)
        return nil
    }

    /// Returns whether the function may run in this turn. If it may not, the workflow is suspended.
    private mutating func mayRun(_ workflow: WorkflowInstance, isCheck: Bool, turn: inout Turn) throws -> Bool {
        if turn.calls?.isPoisonMessage == true {
            try supervisor.suspendUntilResumed(
                workflow, reason: "Every silo that ran the workflow's function has crashed.", turn: &turn)
            return false
        }
        if supervisor.suspension != nil {
            guard isCheck else { return false }
            supervisor.liftSuspension()
        }
        // The workflow waits while its tenant is far over its storage quota. A cancelled workflow must be able to end.
        let oversized = turn.grainQuotaSuspension
        guard let reason = oversized ?? turn.quotaSuspension, !isCancelled, !freesStorage(workflow, turn) else {
            return true
        }
        let suspension = Suspension(code: OrchestraError.Code.quotaExceeded.rawValue, message: reason)
        try supervisor.suspend(workflow, with: suspension, turn: &turn)
        // Every check loads the whole history.
        if oversized != nil { supervisor.checkAt = turn.now + .hours(1) }
        return false
    }

    private func freesStorage(_ workflow: WorkflowInstance, _ turn: Turn) -> Bool {
        // A workflow whose input cannot be read is not exempt from the quota.
        guard let function = turn.workflows.latest(workflow.name), function.mayFreeStorage,
            case .started(let input, _)? = try? turn.journalEntry(firstEntry)
        else { return false }
        return function.freesStorage(input)
    }

    /// Performs the function's steps until it waits, ends or has used up the turn.
    private mutating func drive(_ run: WorkflowRun, in workflow: inout WorkflowInstance, turn: inout Turn) async throws
        -> End?
    {
        for _ in 0..<WorkflowExecution.roundsPerTurn {
            let progress = await run.settle(
                limit: WorkflowExecution.stepsPerTurn, bytes: WorkflowExecution.bytesPerTurn)
            if case .suspended(let error) = progress.state, error.code == .memoryExhausted {
                // The run has no steps, and its metadata may be from the middle of a replay.
                supervisor.postpone(turn)
                return nil
            }
            workflow.apply(progress.metadata, &turn)
            var results: [HistoryEvent] = []
            var size = 0
            var hasMore = progress.hasMore
            for (index, command) in progress.commands.enumerated() {
                guard !turn.isFull(adding: size) else {
                    run.mailbox.putBack(progress.commands[index...])
                    hasMore = true
                    break
                }
                if command.request.kind == .continueAsNew {
                    return isCancelled
                        ? .cancelled : .continuedAsNew(input: Payload(text: command.request.input ?? "", isJSON: true))
                }
                guard let completion = try steps.begin(command, inbox: inbox, in: &workflow, turn: &turn) else {
                    continue
                }
                results.append(.completion(completion))
                size += completion.size
            }
            if !progress.cancelled.isEmpty {
                try steps.abandon(
                    named: progress.cancelled, reason: "The parent workflow cancelled the step.", in: workflow,
                    turn: &turn)
            }
            switch progress.state {
            case .ended(let result) where !hasMore:
                return isCancelled ? .cancelled : .returned(result)
            case .suspended(let error):
                try supervisor.suspend(workflow, for: error, turn: &turn)
                return nil
            case .busy(let step):
                if let step {
                    turn.workflows.logger.warning(
                        "A workflow's function is blocking its thread. Move slow work into an activity.",
                        metadata: ["workflow": "\(turn.key)", "name": "\(workflow.name)", "after": "\(step)"])
                }
                supervisor.recordBusy(run, holdsThread: progress.hasThread, turn: turn)
                run.deliver(try record(results, in: &workflow, turn: &turn))
                return nil
            case .waiting, .ended:
                supervisor.recordIdle(run)
                if !hasMore { settledEvents = eventCount + 1 }
                if results.isEmpty, !hasMore {
                    supervisor.checkAt = nil
                    guard let (signal, request) = try inbox.takeNext(for: steps.pending, turn: turn) else {
                        run.reservation?.markIdle(run, size: run.pendingSize)
                        // The next event then replays the function, which loads its values again.
                        if !run.loadedValues.mayStayWhileIdle { supervisor.evictRun() }
                        return nil
                    }
                    if let sender = signal.caller {
                        try workflow.access.recordSignal(from: Caller(encoded: sender))
                    } else {
                        // A fork has inherited the signal, so anyone may have written it.
                        try workflow.access.markForeignInput()
                    }
                    turn.identity = try workflow.access.identity()
                    results = [.completion(StepCompletion(signal, for: request, at: turn.now))]
                }
            }
            run.deliver(try record(results, in: &workflow, turn: &turn))
            if turn.isFull() { break }
        }
        // Continue in the next turn, so that other grains are not delayed.
        supervisor.checkAt = turn.now
        return nil
    }

    /// Appends events to the journal and removes their steps from the pending ones.
    ///
    /// - Returns: The events as they were journaled. A result that was too large has become a failure.
    /// - Throws: ``OrchestraError`` with `tooLarge` for such a result if `rejectsOversized` is set.
    private mutating func record(
        _ events: [HistoryEvent], in workflow: inout WorkflowInstance, turn: inout Turn, rejectsOversized: Bool = false
    ) throws -> [HistoryEvent] {
        guard !events.isEmpty else { return [] }
        var recorded: [HistoryEvent] = []
        for var event in events {
            do {
                try turn.record(.event(event))
            } catch let error as OrchestraError where error.code == .tooLarge && !rejectsOversized {
                guard let step = event.completion?.step else { throw error }
                event = .completion(StepCompletion(step, at: turn.now, .failure(error)))
                try turn.record(.event(event))
            }
            recorded.append(event)
            if let completion = event.completion, let caller = completion.caller {
                // An execution that follows a reset does not start at the beginning of the journal.
                let isRepeated = completion.isInherited == true || firstEntry > 0
                try workflow.access.adopt(caller: caller, isRepeated: isRepeated, &turn)
            }
        }
        eventCount += Int32(events.count)
        for completion in recorded.lazy.compactMap(\.completion) {
            try steps.end(with: completion, in: workflow, turn: &turn)
        }
        return recorded
    }

    // MARK: Signals

    /// Completes a step that waits for the signal, or stores the signal for a later step.
    ///
    /// If the workflow is busy with an earlier signal, the signal's ``BusyPolicy`` can instead reject it or interrupt
    /// the pending steps.
    mutating func receive(_ original: DeliverSignal, in workflow: inout WorkflowInstance, turn: inout Turn) async throws
        -> End?
    {
        try workflow.checkExists(turn.key)
        if let runID = original.runID, runID != workflow.runID { throw OrchestraError.replacedRun(of: turn.key) }
        guard workflow.isRunning else {
            throw OrchestraError(.conflict, "The workflow \"\(turn.key)\" has ended with status \(workflow.status).")
        }
        let signal = try SignalInbox.prepared(original, turn)
        let hasUnread = inbox.contains(signalNamed: signal.signal)
        if original.ifBusy == .reject, hasEvents || hasUnread {
            throw OrchestraError(
                .conflict, "\"\(turn.key)\" is still working on an earlier message.",
                nextStep: "Send the message again later, or set ifBusy to queue or interrupt.")
        }
        if original.ifBusy == .interrupt, hasEvents, !isCancelled {
            try inbox.store(signal, &turn)
            try steps.abandon(reason: "A new message interrupted the parent workflow.", in: workflow, turn: &turn)
            return try await advance(&workflow, with: [.interruption(at: turn.now.millisecondsSinceEpoch)], turn: &turn)
        }
        // A function that is behind may no longer be waiting for the signal, so the signal is stored until the function
        // catches up.
        let waiting = supervisor.isBehind ? nil : try request(waitingFor: signal.signal, turn)
        // Signals with the same name that arrived earlier come first.
        if let waiting, !hasUnread {
            try workflow.access.recordSignal(from: turn.identity)
            let completion = StepCompletion(signal, for: waiting, at: turn.now)
            return try await advance(&workflow, with: [.completion(completion)], turn: &turn, rejectsOversized: true)
        }
        try inbox.store(signal, &turn)
        // The function may have caught up by now.
        guard supervisor.isBehind || waiting != nil, turn.now >= workflow.startedAt else { return nil }
        // The signal can arrive just before the reminder of a delayed start.
        guard try await mayBegin(workflow, turn: &turn) else { return nil }
        return try await advance(&workflow, with: [], turn: &turn)
    }

    private func request(waitingFor signal: String, _ turn: Turn) throws -> StepRequest? {
        for step in steps.pending where step.kind == .signal {
            if let request = try turn.request(of: step), request.target == signal { return request }
        }
        return nil
    }

    /// Returns the numbers of the steps whose signals have already arrived.
    private func signalledSteps(_ turn: Turn) throws -> Set<Int32> {
        Set(try inbox.signalledSteps(among: steps.pending, turn: turn).map(\.step.number))
    }

    // MARK: Time

    /// Sets the reminder to the earliest time at which something is due.
    func scheduleCheck(_ turn: inout Turn) throws {
        let signalled = supervisor.isBehind ? try signalledSteps(turn) : []
        let nextStep = steps.nextCheck(except: signalled, turn: turn)
        let endOfGrace = cancelledAt?.advanced(by: WorkflowExecution.gracePeriod)
        if let next = [supervisor.checkAt, nextStep, endOfGrace].compactMap(\.self).min() {
            try turn.schedule(WorkflowExecution.reminder, at: next)
        } else {
            turn.cancelReminder(WorkflowExecution.reminder)
        }
    }

    /// Handles the reminder: times out steps, retries tasks, and runs a function that is due.
    mutating func check(_ workflow: inout WorkflowInstance, turn: inout Turn) async throws -> End? {
        guard workflow.isRunning else { return nil }
        if let end = cancelledAt?.advanced(by: WorkflowExecution.gracePeriod), turn.now >= end {
            // The grace period restarts if it ended during an outage. That happens only once, because a partition can
            // be slow all the time.
            guard turn.now > end.advanced(by: WorkflowSteps.usualDelay), try cancellationTime(turn) == cancelledAt
            else {
                return .cancelled
            }
            cancelledAt = turn.now
        }
        guard try await mayBegin(workflow, turn: &turn) else { return nil }
        let checkAt = supervisor.checkAt
        // A step whose signal has already arrived must not time out.
        let signalled = try signalledSteps(turn)
        if !signalled.isEmpty, !supervisor.isBehind { supervisor.checkAt = turn.now }
        let events = try steps.handleDue(except: signalled, in: workflow, turn: &turn)
        let isFunctionDue = checkAt.map { $0 <= turn.now } ?? false
        guard events.isEmpty, !isFunctionDue else {
            return try await advance(&workflow, with: events, turn: &turn, isCheck: checkAt != nil)
        }
        try scheduleCheck(&turn)
        return nil
    }

    /// Returns `false` for a delayed start that is due, if the API key of its owner or of a waiting signal is no longer
    /// valid or cannot be checked now.
    private mutating func mayBegin(_ workflow: WorkflowInstance, turn: inout Turn) async throws -> Bool {
        let isDelayedStart = workflow.startedAt > workflow.acceptedAt && hasNotBegun
        guard isDelayedStart, workflow.startedAt <= turn.now, !isCancelled else { return true }
        let callers = try [workflow.access.owner()] + inbox.senders(turn)
        let revoked: Set<String>
        do {
            revoked = try await turn.revokedKeys(of: callers)
        } catch {
            // The silo that has the keys is unavailable.
            supervisor.checkAt = turn.now + .seconds(5)
            try scheduleCheck(&turn)
            return false
        }
        if revoked.isEmpty { return true }
        let reason =
            "The API key that started the workflow, or that sent it a signal, was revoked or has expired. "
            + "Resume the workflow to run it anyway, without the signals of such keys."
        try supervisor.suspend(
            workflow, with: Suspension(code: OrchestraError.Code.unauthorized.rawValue, message: reason), turn: &turn)
        supervisor.checkAt = nil
        try scheduleCheck(&turn)
        return false
    }

    // MARK: Resuming and cancelling

    /// Retries a suspended function, or ends a pause and makes the caller the owner.
    mutating func resume(_ workflow: inout WorkflowInstance, turn: inout Turn) async throws -> End? {
        if let pause = steps.pause {
            var completion = StepCompletion(pause.name, at: turn.now, .success(.empty))
            completion.caller = try workflow.access.identity(takenOverBy: turn.identity.inherited).recorded
            try workflow.access.transfer(to: turn.identity)
            return try await advance(&workflow, with: [.completion(completion)], turn: &turn, isCheck: true)
        }
        guard supervisor.suspension != nil else { return nil }
        if hasNotBegun {
            // A message runs under the identity of its sender, which may have been revoked because of its rights.
            let revoked = try await turn.revokedKeys(of: inbox.senders(turn))
            try inbox.removeSignals(sentWith: revoked, turn)
        }
        if hasNotBegun, turn.identity.authority == .user { try workflow.access.recordLateStart(by: turn.identity) }
        return try await advance(&workflow, with: [], turn: &turn, isCheck: true)
    }

    /// Cancels the function's pending steps and starts the grace period in which it can compensate.
    mutating func cancel(_ workflow: inout WorkflowInstance, reason: String, turn: inout Turn) async throws -> End? {
        guard !isCancelled else { return nil }
        workflow.recordCancellation(reason: reason)
        cancelledAt = turn.now
        try steps.abandon(reason: reason, in: workflow, turn: &turn)
        // A function that has not begun has nothing to compensate, and its keys may have been revoked in the meantime.
        guard turn.now >= workflow.startedAt, !hasNotBegun else { return .cancelled }
        // A suspended function can still compensate if it is able to resume within the grace period.
        let event = HistoryEvent.cancellation(at: turn.now.millisecondsSinceEpoch)
        return try await advance(&workflow, with: [event], turn: &turn, isCheck: supervisor.checkAt != nil)
    }

    /// Returns the time of the cancellation from the journal. The state has the start of the grace period, which can be
    /// later.
    private func cancellationTime(_ turn: Turn) throws -> Timestamp? {
        for index in (firstEntry..<max(Int32(turn.count(of: .journal)), firstEntry))
            .reversed()
        {
            if case .event(.cancellation(let at)) = try turn.journalEntry(index) {
                return Timestamp(millisecondsSinceEpoch: at)
            }
        }
        return nil
    }
}
