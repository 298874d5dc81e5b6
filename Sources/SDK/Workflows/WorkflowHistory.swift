package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// The input and the steps of a workflow's current execution, as a client reads them from the journal.
package struct WorkflowHistory: Sendable {
    package struct Step: Sendable {
        package var request: StepRequest
        /// The result of a step that has succeeded.
        package var value: Payload?
        /// The error of a step that has failed.
        package var failure: StoredError?
        /// The id of the child workflow that has performed the step, if there is one.
        package var child: String?

        /// The content of an approval request.
        package var approvalDetails: String? { ApprovalContent(json: request.input)?.details }
    }

    package var snapshot: WorkflowSnapshot
    package var input: Payload
    package var steps: [Step] = []
    fileprivate var entries: [JournalEntry]

    /// Returns the steps that a reset runs again.
    ///
    /// - Throws: The same errors as the reset.
    package func stepsRepeatedByReset(to step: String) throws(OrchestraError) -> [Step] {
        let kept = Set(try InheritedResults.results(before: step, entries).map(\.step))
        return steps.filter { !kept.contains($0.request.name) }
    }

    /// Returns the steps that a fork can run again. A new decision can change the input of every step that follows it.
    ///
    /// - Throws: The same errors as the fork.
    package func stepsRepeatedByFork(from step: String) throws(OrchestraError) -> [Step] {
        let repeated = Set(try stepsRepeatedByReset(to: step).map(\.request.name))
        let firstApproval = steps.firstIndex { $0.request.kind == .approval } ?? steps.endIndex
        return steps[..<firstApproval].filter { repeated.contains($0.request.name) } + steps[firstApproval...]
    }

    /// Returns the decisions that a reset or a fork shows to approvers.
    ///
    /// - Parameter logged: The decisions from the workflow's log.
    package func pastDecisions(logged: [PastDecision]) -> [PastDecision] {
        PastDecision.all(in: entries, of: snapshot.workflowID, logged: logged, since: snapshot.startedAt)
    }
}

extension OrchestraClient {
    /// Reads the history of a workflow. Values that are in the blob store remain references.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the workflow does not exist or the caller may not read it.
    package func history(of id: String) async throws(OrchestraError) -> WorkflowHistory {
        let workflow = try grain(WorkflowGrain.self, key: id)
        let first = try await workflow.query(GetReplayOrigin()).value.firstEntry
        let entries = try await workflow.journal(from: first, timeout: .seconds(30))
        var history = WorkflowHistory(
            snapshot: try await workflow.query(GetStatus()).value, input: entries.first?.input ?? .empty,
            entries: entries)
        let ends = Dictionary(entries.compactMap(\.completion).map { ($0.step, $0) }) { _, last in last }
        for request in entries.compactMap(\.step) {
            let end = ends[request.name]
            // A pending or failed step may have no child after all, so callers must tolerate `notFound`.
            let hasChild = request.mayHaveChild(after: end)
            history.steps.append(
                WorkflowHistory.Step(
                    request: request, value: end?.value, failure: end?.failure,
                    child: hasChild && end?.isInherited != true
                        ? StepID(workflow: workflow.id.key, number: request.number).childID : nil))
        }
        return history
    }
}
