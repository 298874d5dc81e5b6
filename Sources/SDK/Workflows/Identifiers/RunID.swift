package import OrchestraCore
package import OrchestraGrains

/// The query for the id that distinguishes a workflow from earlier and later ones with the same workflow id.
///
/// After a workflow has been deleted or has expired, any user of its tenant can start another one with its id. A check
/// of the workflow's owner therefore holds only for the run that was checked.
package struct GetRunID: GrainQuery {
    package typealias Reply = String

    package init() {}
}

extension GrainReference<WorkflowGrain> {
    /// Checks that the workflow's id still belongs to a run. Call it after the last of several reads, which then all
    /// come from that run.
    ///
    /// - Throws: ``OrchestraError`` with `conflict` if another run has the id, or with `notFound` if none has.
    package func checkRun(is runID: String, timeout: Duration = .seconds(10)) async throws(OrchestraError) {
        guard try await query(GetRunID(), timeout: timeout).value == runID else { throw .replacedRun(of: id.key) }
    }
}

extension OrchestraError {
    /// The error for an operation on a run that no longer has its workflow's id.
    package static func replacedRun(of workflowID: String) -> OrchestraError {
        OrchestraError(
            .conflict, "The workflow \"\(workflowID)\" has been removed, and another one may have its id.",
            nextStep: "Check who owns the id now, or use a new id.")
    }
}
