import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Delivers history events to the workflow's function and performs the steps that it requests.
///
/// Both happen in the same turn, so a result and the steps that follow from it commit in one transaction.
extension WorkflowGrain {
    /// The limits on the work of one turn. The rest is left for the next turn.
    private static let stepsPerTurn = 1_000
    private static let bytesPerTurn = 2 << 20
    private static let roundsPerTurn = 100
    /// The limits on reading the journal in one turn. Pages are small because an entry can have a megabyte.
    private static let historyPerTurn = (bytes: 8 << 20, entries: 10_000, page: 16)

    /// Starts the function, or sets a reminder if its start time is in the future.
    ///
    /// The version is chosen when the function starts. If this silo does not have the workflow yet, as can happen
    /// during a deployment, the workflow is suspended until a silo does.
    mutating func begin(_ turn: inout Turn) async throws {
        guard state.startedAt <= turn.now else {
            state.execution.checkAt = state.startedAt
            return try scheduleCheck(&turn)
        }
        try await advance([], &turn)
    }

    /// Journals events, delivers them to the function, and performs the steps that it requests.
    ///
    /// - Parameters:
    ///   - isCheck: Whether a suspended function is retried.
    ///   - rejectsOversized: Whether a result that is too large for the journal fails the turn. Otherwise it fails its
    ///     step.
    mutating func advance(
        _ events: [HistoryEvent], _ turn: inout Turn, isCheck: Bool = false, rejectsOversized: Bool = false
    ) async throws {
        guard state.status == .running else { return }
        turn.traceParent = state.traceParent
        turn.identity = try identity()
        let events = try record(events, &turn, rejectsOversized: rejectsOversized)
        if turn.calls?.isPoisonMessage == true {
            return try suspendUntilResumed("Every silo that ran the workflow's function has crashed.", &turn)
        }
        if state.execution.suspension != nil {
            guard isCheck else { return try scheduleCheck(&turn) }
            state.execution.suspension = nil
            isRetryingSuspension = true
        }
        if try suspendIfOverQuota(&turn) { return }
        guard let run = try await currentRun(delivering: events, &turn) else { return try scheduleCheck(&turn) }
        for _ in 0..<WorkflowGrain.roundsPerTurn {
            let progress = await run.settle(limit: WorkflowGrain.stepsPerTurn, bytes: WorkflowGrain.bytesPerTurn)
            apply(progress.metadata, &turn)
            var results: [HistoryEvent] = []
            var size: Int = 0
            var hasMore: Bool = progress.hasMore
            for (index, command) in progress.commands.enumerated() {
                guard !isFull(turn, with: size) else {
                    run.mailbox.putBack(progress.commands[index...])
                    hasMore = true
                    break
                }
                if command.request.kind == .continueAsNew { return try continueAsNew(command.request, &turn) }
                guard let completion = try beginStep(command, &turn) else { continue }
                results.append(.completion(completion))
                size += completion.size
            }
            if !progress.cancelled.isEmpty {
                try abandonSteps(named: progress.cancelled, "The parent workflow cancelled the step.", &turn)
            }
            switch progress.state {
            case .ended(let result) where !hasMore: return try end(result, &turn)
            case .suspended(let error): return try suspend(error, &turn)
            case .busy(let step):
                if let step {
                    turn.workflows.logger.warning(
                        "A workflow's function is blocking its thread. Move slow work into an activity.",
                        metadata: ["workflow": "\(turn.key)", "name": "\(state.workflow)", "after": "\(step)"])
                }
                if progress.hasThread { recordLongRun(run) }
                checkBusyRun(turn)
                run.deliver(try record(results, &turn))
                return try scheduleCheck(&turn)
            case .waiting, .ended:
                isRetryingSuspension = false
                if !hasMore { state.execution.settledEvents = state.execution.eventCount + 1 }
                state.execution.checks = 0
                state.execution.longRuns = 0
                run.isKnownToTakeLong = false
                if results.isEmpty, !hasMore {
                    state.execution.checkAt = nil
                    guard let signal = try nextUnreadSignal(turn) else { return try scheduleCheck(&turn) }
                    turn.identity = try identity()
                    results = [.completion(signal)]
                }
            }
            run.deliver(try record(results, &turn))
            if isFull(turn, with: 0) { break }
        }
        // Continue in the next turn, so that other grains are not delayed.
        state.execution.checkAt = turn.now
        try scheduleCheck(&turn)
    }

    private mutating func apply(_ metadata: RunMetadata, _ turn: inout Turn) {
        if let status = metadata.customStatus { state.execution.customStatus = status.truncated(toBytes: 1_000) }
        state.queryValues = metadata.queryValues ?? state.queryValues
        state.searchAttributes = metadata.searchAttributes ?? state.searchAttributes
        state.priority = metadata.priority?.rawValue ?? state.priority
        state.fairnessKey = metadata.fairnessKey ?? state.fairnessKey
        turn.childScheduling = (state.priority, state.fairnessKey)
    }

    /// Returns whether the turn has used so much of its size or time limit that further work must wait for the next
    /// turn.
    ///
    /// The thresholds are low, because a single step can use much of the remainder.
    func isFull(_ turn: Turn, with size: Int) -> Bool {
        let limits = turn.environment.limits
        guard turn.outputs.outgoingBytes + size <= limits.maximumTurnBytes / 4 else { return true }
        guard let calls = turn.calls, let deadline = calls.deadline else { return false }
        return calls.now() + limits.turnTime / 2 > deadline
    }

    /// Appends events to the journal and removes their steps from the pending ones.
    ///
    /// - Returns: The events as they were journaled. A result that was too large has become a failure.
    /// - Throws: ``OrchestraError`` with `tooLarge` for such a result if `rejectsOversized` is set.
    private mutating func record(
        _ events: [HistoryEvent], _ turn: inout Turn, rejectsOversized: Bool = false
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
            if let caller = event.completion?.caller { try adopt(caller: caller, &turn) }
        }
        state.execution.eventCount += Int32(events.count)
        for completion in recorded.lazy.compactMap(\.completion) {
            guard let step = pendingSteps.remove(named: completion.step) else { continue }
            trace(step, error: completion.failure?.code, turn)
            // A step that has failed has no decision to announce.
            if step.kind == .approval, let decision: Approval = try? completion.decoded() {
                try notify(.decided(decision), of: step, &turn)
            }
        }
        return recorded
    }

    /// Returns the cached run, or a new one that replays the journal. Returns `nil` if the function cannot run in this
    /// turn.
    private mutating func currentRun(delivering events: [HistoryEvent], _ turn: inout Turn) async throws -> WorkflowRun?
    {
        let catalog = turn.workflows
        // A slow run would never become idle if every turn replayed it from the start.
        if let run = live?.claim(), !catalog.alwaysReplays || run.isKnownToTakeLong {
            run.deliver(events)
            return run
        }
        guard !state.workflow.isEmpty, try !suspendIfCrashing(&turn) else { return nil }
        let origin = GetReplayOrigin.Reply(state)
        guard try readHistory(from: origin.firstEntry, turn) else {
            // The silo caches the entries that were read only if the turn changes the state, so the time must differ.
            state.execution.checkAt = turn.now.advanced(by: .milliseconds(1))
            return nil
        }
        let journal = WorkflowJournal(origin, exchange(&history, with: []))
        do throws(OrchestraError) {
            let (run, version) = try journal.begin(state.workflow, id: turn.key, catalog)
            state.execution.version = Int32(version)
            live = CachedRun(run)
            return live?.claim()
        } catch {
            try suspend(error, &turn)
            return nil
        }
    }

    /// Drops the cached run. The next turn that needs the function replays it.
    mutating func evictRun() {
        live = nil
        history = []
    }

    /// Reads as much of the journal as fits into one turn.
    ///
    /// - Returns: Whether the whole journal has been read.
    private mutating func readHistory(from first: Int, _ turn: Turn) throws -> Bool {
        var bytes = 0
        var entries = 0
        while bytes < WorkflowGrain.historyPerTurn.bytes, entries < WorkflowGrain.historyPerTurn.entries {
            let (page, _, count) = turn.readElements(
                ofList: DurableList.journal.name, from: first + history.count, limit: WorkflowGrain.historyPerTurn.page)
            history += try page.map { try JournalEntry(json: $0) }
            // The page is empty if the silo no longer has the partition.
            if page.isEmpty || first + history.count >= count { return true }
            bytes += page.reduce(0) { $0 + $1.count }
            entries += page.count
        }
        return false
    }

    /// Returns the journal from an index to its end.
    func journal(from first: Int, _ turn: Turn) async throws -> [JournalEntry] {
        var entries: [JournalEntry] = []
        var next: Int? = first
        while let first = next {
            let page = try await turn.elements(of: .journal, from: first, limit: 1_000)
            entries += page.elements
            // The page is empty if the silo no longer has the partition.
            next = page.elements.isEmpty ? nil : page.next
        }
        return entries
    }

    func entry(_ index: Int32, _ turn: Turn) throws -> JournalEntry? {
        try turn.readElements(ofList: DurableList.journal.name, from: Int(index), limit: 1).elements.first
            .map { try JournalEntry(json: $0) }
    }

    private mutating func end(_ result: Result<Payload, OrchestraError>, _ turn: inout Turn) throws {
        if state.execution.cancelledAt != nil { return try finish(.cancelled(reason: state.error), &turn) }
        switch result {
        case .failure(let error): try finish(.failed(error), &turn)
        case .success(let output):
            let size = output.text.utf8.count
            let limit = outputLimit(turn)
            guard size > limit else { return try finish(.completed(output), &turn) }
            let error = OrchestraError(
                .tooLarge, "The workflow's output has \(size) bytes, and the limit is \(limit).",
                nextStep: "Return a reference instead of the data.")
            try finish(.failed(error), &turn)
        }
    }
}
