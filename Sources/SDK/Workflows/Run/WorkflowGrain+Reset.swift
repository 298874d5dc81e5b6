import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Restarts a workflow, either from one of its steps (reset) or with a new input (continue-as-new).
extension WorkflowGrain {
    /// Runs the function again with the same input, in the latest version, and repeats a step and all later ones.
    ///
    /// Earlier steps keep their results if their kind, target and input are unchanged.
    mutating func reset(to step: String, _ turn: inout Turn) async throws {
        var function = state.execution
        guard state.status != .cancelled, function.cancelledAt == nil else {
            throw OrchestraError(
                .conflict, "The workflow \"\(turn.key)\" was cancelled and cannot be reset.",
                nextStep: "Fork it, or start a new workflow.")
        }
        try WorkflowGrain.checkPublic(turn.workflows.latest(state.workflow), for: turn.identity)
        let entries = try await journal(from: Int(function.firstEntry), turn)
        let earlier = try WorkflowGrain.results(before: step, entries)
        let names = Set(earlier.filter { $0.completion.failure == nil }.map(\.step))
        // An approval stays valid only if the one action that it authorized has succeeded and is not repeated.
        let known = earlier.filter {
            !$0.isGrantedApproval || $0.request.approval?.authorizes.map(names.contains) == true
        }
        let approved = Set(known.filter(\.isGrantedApproval).compactMap(\.request.approval?.authorizes))
        let caller = turn.identity
        try addRequester(caller)
        state.earlierApprovals = state.approvals
        let signals = WorkflowGrain.receivedSignals(in: entries, except: Set(known.map(\.step)))
        try abandonSteps("The parent workflow was reset.", &turn)
        try releasePermit(&turn)
        state.queryValues = [:]
        isRetryingSuspension = false
        if state.status != .running {
            function.parent = nil
            state.finishedAt = nil
            state.output = nil
        }
        turn.cancelReminder(WorkflowGrain.retentionReminder)
        if state.status == .running { traceEnd(turn) }
        state.status = .running
        state.error = nil
        state.errorCode = nil
        state.startedAt = turn.now
        evictRun()
        state.traceParent = nil
        // The start entry is reused with its seed, so that the function generates the same random numbers for the
        // inherited steps.
        let input = entries.first { $0.input != nil } ?? .started(input: .empty)
        state.execution = ExecutionState(
            stepCount: function.stepCount,
            unreadSignals: signals.map {
                UnreadSignal(name: $0.name, entry: $0.entry + function.firstEntry, size: $0.size)
            }
                + function.unreadSignals,
            parent: function.parent,
            firstEntry: Int32(turn.count(of: .journal)),
            inheritedResults: known.map {
                InheritedResult(
                    step: $0.step, entry: $0.entry + function.firstEntry,
                    request: $0.requestEntry + function.firstEntry,
                    isApproved: approved.contains($0.step))
            },
            continuations: function.continuations)
        try turn.record(input)
        try inherit(PastDecision.all(in: entries, of: turn.key), &turn)
        try await begin(&turn)
        audit("reset", by: caller, details: ["step": step], turn: turn)
    }

    /// Keeps the decisions that were made before a reset or fork visible in the run that begins now.
    mutating func inherit(_ decisions: [PastDecision], _ turn: inout Turn) throws {
        state.pastDecisions =
            decisions.isEmpty ? nil : Int32(try turn.record(.decisionsInherited(decisions)))
    }

    /// Restarts the workflow with a new input and an empty history.
    mutating func continueAsNew(_ request: StepRequest, _ turn: inout Turn) throws {
        let function = state.execution
        if function.cancelledAt != nil { return try finish(.cancelled(reason: state.error), &turn) }
        try abandonSteps("The parent workflow continued as new.", &turn)
        try didContinueAsNew(&turn)
        try releasePermit(&turn)
        traceEnd(turn)
        state.startedAt = turn.now
        state.traceParent = nil
        state.earlierApprovals = state.approvals
        state.pastDecisions = nil
        evictRun()
        state.execution = ExecutionState(
            stepCount: function.stepCount, customStatus: function.customStatus, parent: function.parent,
            continuations: function.continuations)
        // Unread signals carry over to the new execution.
        let signals = try function.unreadSignals.map { try signal($0, turn) }
        let input = Payload(text: request.input ?? "", isJSON: true)
        let size = signals.reduce(0) { $0 + $1.text.text.utf8.count }
        if size < outputLimit(turn) {
            turn.removeAll(from: .journal)
            // Written entries carry over and may mention any blob. The new journal holds its own blobs again.
            if turn.count(of: DurableList<JSONDocument>.written) == 0 { try turn.releaseBlobs() }
            state.execution.continuations += 1
            try turn.record(.started(input: input))
            for (signal, unread) in zip(signals, function.unreadSignals) {
                let entry = try turn.record(.signalReceived(signal))
                state.execution.unreadSignals.append(
                    UnreadSignal(name: signal.signal, entry: Int32(entry), size: unread.size))
            }
        } else {
            // The signals are too large to copy, so the old journal is kept until a later continue-as-new.
            let start = JournalEntry.started(input: input, seed: turn.count(of: .journal))
            state.execution.firstEntry = Int32(try turn.record(start))
            state.execution.unreadSignals = function.unreadSignals
        }
        // The new execution starts in its own turn, so that a workflow that restarts endlessly cannot delay other
        // grains.
        state.execution.checkAt = turn.now
        try scheduleCheck(&turn)
    }

    /// The result of a step that a reset or fork may reuse.
    struct EarlierResult {
        var request: StepRequest
        var completion: StepCompletion
        /// The indexes of the result and of the request among the entries that were searched.
        var entry: Int32
        var requestEntry: Int32

        var step: String { request.name }
        var isGrantedApproval: Bool {
            request.kind == .approval && (try? completion.decoded() as Approval)?.isApproved == true
        }
    }

    /// Returns the results of the steps that were requested before a given step or at the same time.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` for an unknown step, or `conflict` if a result depends on an
    ///   approval in a child workflow.
    static func results(before step: String, _ entries: [JournalEntry]) throws(OrchestraError) -> [EarlierResult] {
        let steps = entries.lazy.compactMap(\.step)
        guard let end = steps.first(where: { $0.name == step })?.after else {
            let names = steps.suffix(20).map(\.name).joined(separator: ", ")
            throw OrchestraError(
                .notFound, "The workflow has no step \"\(step)\" in its journal.",
                nextStep: names.isEmpty ? "Start a new workflow instead." : "Its latest steps are: \(names).")
        }
        var requests: [String: (request: StepRequest, index: Int)] = [:]
        var results: [EarlierResult] = []
        for (index, entry) in entries.enumerated() {
            if let request = entry.step { requests[request.name] = (request, index) }
            guard let completion = entry.completion, let (request, place) = requests[completion.step] else { continue }
            // A permit belongs to one execution.
            if request.kind == .admission { continue }
            // A step that failed at the same time is repeated, too.
            guard request.after < end || request.after == end && request.name != step && completion.failure == nil
            else {
                continue
            }
            // Reusing this result could repeat the approved action, and running the child again would repeat all its
            // steps.
            guard completion.carriesApproval != true else {
                throw OrchestraError(
                    .conflict,
                    "The step \"\(request.name)\" ran a child workflow with an approval, which cannot be reused "
                        + "for \"\(step)\".",
                    nextStep:
                        "Reset or fork from \"\(request.name)\", or name the authorized step in the child's approval.")
            }
            results.append(
                EarlierResult(request: request, completion: completion, entry: Int32(index), requestEntry: Int32(place))
            )
        }
        return results
    }

    /// Returns the signals that were received by steps that a reset repeats, with their positions in the journal.
    private static func receivedSignals(
        in entries: [JournalEntry], except known: Set<String>
    ) -> [UnreadSignal] {
        var names: [String: String] = [:]
        for step in entries.lazy.compactMap(\.step) where step.kind == .signal && !known.contains(step.name) {
            names[step.name] = step.target
        }
        return entries.enumerated().compactMap { index, entry in
            guard let completion = entry.completion, completion.failure == nil, let name = names[completion.step] else {
                return nil
            }
            return UnreadSignal(name: name, entry: Int32(index), size: Int32(clamping: completion.size))
        }
    }

    /// Returns the result that a step inherits from before a reset or fork, or `nil` if the step must run.
    mutating func inheritedResult(for request: StepRequest, _ turn: Turn) throws -> StepCompletion? {
        guard let index = state.execution.inheritedResults.firstIndex(where: { $0.step == request.name }) else {
            return nil
        }
        let known = state.execution.inheritedResults.remove(at: index)
        var result: StepCompletion
        switch try entry(known.entry, turn) {
        case .resultInherited(let stored), .event(.completion(let stored)): result = stored
        default: return nil
        }
        let fingerprint = try known.request.flatMap { try entry($0, turn)?.step?.fingerprint } ?? result.fingerprint
        guard fingerprint == request.fingerprint else {
            guard known.isApproved else { return nil }
            let error = OrchestraError(
                .conflict, "The step \"\(request.name)\" has changed since it was approved, so it was not run again.",
                nextStep: "Reset the workflow to the approval step.")
            return StepCompletion(request.name, at: turn.now, .failure(error))
        }
        result.at = turn.now.millisecondsSinceEpoch
        result.fingerprint = nil
        result.isInherited = true
        return result
    }
}
