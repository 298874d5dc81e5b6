import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The results of steps from before a reset or a fork that the current execution may still reuse.
struct InheritedResults: Sendable {
    /// The result of a step that a reset or fork may reuse.
    struct EarlierResult {
        var request: StepRequest
        var completion: StepCompletion
        /// The indexes of the result and of the request among the entries that were searched.
        var entry: Int32
        var requestEntry: Int32

        var step: String { request.name }
        var isGrantedApproval: Bool {
            guard request.kind == .approval, completion.failure == nil else { return false }
            // An unreadable decision counts as granted, because a reset then requests the approval again.
            guard let decision = try? completion.decoded() as Approval else { return true }
            return decision.isApproved || decision.resolution == .retry
        }
    }

    /// The positions of the results in the journal.
    private(set) var stored: [InheritedResult]

    init(_ stored: [InheritedResult] = []) { self.stored = stored }

    /// Returns the results that a reset to a step keeps. They replace these results.
    ///
    /// - Parameters:
    ///   - entries: The journal of the execution that is reset.
    ///   - first: The index of the first of those entries.
    /// - Throws: The errors of ``results(before:_:)``.
    func keptByReset(
        to step: String, in entries: [JournalEntry], startingAt first: Int32
    ) throws(OrchestraError) -> InheritedResults {
        let earlier = try InheritedResults.results(before: step, entries)
        // Until the function has reached all results of an earlier reset, the journal may show only part of an action.
        let hasUnreachedApprovedResults = stored.contains(where: \.isApproved)
        let completed =
            hasUnreachedApprovedResults ? [] : InheritedResults.completedActions(among: earlier, in: entries)
        // An approval stays valid only if nothing can run under it again.
        let kept = earlier.filter {
            !$0.isGrantedApproval || $0.request.approval?.authorizes.map(completed.contains) == true
        }
        let approved = Set(kept.filter(\.isGrantedApproval).compactMap(\.request.approval?.authorizes))
        return InheritedResults(
            kept.map {
                InheritedResult(
                    step: $0.step, entry: first + $0.entry, request: first + $0.requestEntry,
                    isApproved: $0.request.kind != .approval && approved.contains($0.request.actionName))
            })
    }

    /// Returns the names of the actions that have run, whose last step has succeeded, and of which no step is repeated.
    private static func completedActions(among kept: [EarlierResult], in entries: [JournalEntry]) -> Set<String> {
        let results = Dictionary(kept.map { ($0.step, $0.completion) }) { _, last in last }
        let actions = Dictionary(grouping: entries.compactMap(\.step), by: \.actionName)
        let completed = actions.filter { name, steps in
            results[name] != nil && steps.allSatisfy { results[$0.name] != nil }
                && steps.last.flatMap { results[$0.name]?.failure } == nil
        }
        return Set(completed.keys)
    }

    /// Journals a result that a fork has brought from the original workflow.
    mutating func add(_ completion: StepCompletion, _ turn: inout Turn) throws {
        let entry = try turn.record(.resultInherited(completion))
        stored.append(InheritedResult(step: completion.step, entry: Int32(entry)))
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
            // The key may have been revoked since.
            if request.kind == .query, request.target == IsKeyActive.name { continue }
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

    /// Removes and returns the result that a step inherits, or returns `nil` if the step must run.
    mutating func take(for request: StepRequest, _ turn: Turn) throws -> StepCompletion? {
        guard let index = stored.firstIndex(where: { $0.step == request.name }) else {
            return nil
        }
        let known = stored.remove(at: index)
        var result: StepCompletion
        switch try turn.journalEntry(known.entry) {
        case .resultInherited(let earlier), .event(.completion(let earlier)): result = earlier
        default: return nil
        }
        let fingerprint =
            try known.request.flatMap { try turn.journalEntry($0)?.step?.fingerprint } ?? result.fingerprint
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
