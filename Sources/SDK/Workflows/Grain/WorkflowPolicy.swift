import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// A way of using a workflow that a user needs a right for.
package enum WorkflowRight: String, Codable, Sendable {
    /// Read the status, the steps and the messages.
    case read
    /// Signal, resume or cancel the workflow.
    case change
    /// Reset, fork or delete the workflow, or read its inputs and the instructions of its agents.
    case manage
}

/// The rules for what users may do with a workflow.
extension WorkflowGrain: BuiltInGrain {
    private typealias Rule = AccessPolicy<WorkflowGrain>.Rule

    package static let access = AccessPolicy<WorkflowGrain>(
        [
            .command(StartWorkflow.self, inspecting: { try $0.authorizeStart($1, $2) }),
            .command(CancelWorkflow.self, if: allows(.change)),
            .command(ResumeWorkflow.self, if: allows(.change)),
            .command(DeliverSignal.self, if: allows(.change)),
            .command(SubmitApproval.self, if: { try $0.authorizeDecision($1) }),
            .command(ResetWorkflow.self, if: { try $0.authorizeRepetition($1) }),
            .command(DeleteWorkflow.self, if: allows(.manage)),

            .query(GetStatus.self, inspecting: { try $0.authorize($2, to: $1.requiredRight ?? .read) }),
            .query(GetSummary.self, if: allows(.read)),
            .query(GetDocument.self, if: allows(.read)),
            .query(GetEvents.self, if: allows(.read)),
            .query(GetQueryValue.self, if: allows(.read)),
            .query(GetRunID.self, if: allows(.read)),
            .query(FindApproval.self, if: allows(.read)),
            .query(GetLineage.self, if: allowsWaiting),
            .query(GetPendingApprovals.self, if: allowsWaiting),
            .query(GetReplayOrigin.self, if: allows(.manage)),
            .query(GetForkOrigin.self, if: { try $0.authorizeRepetition($1) }),

            .list(DurableList<JSONDocument>.written, if: allowsWaiting),
            .list(.approvals, if: allowsWaiting),
            .list(.journal, if: allows(.manage)),
        ], search: AccessRules.Search(all: .tenantReaders, own: [.run]))

    /// The number of journal entries among which an execution requests its first task.
    private static let entriesBeforeFirstTask = 10

    private static func allows(_ right: WorkflowRight) -> Rule.Check {
        { grain, request in try grain.authorize(request, to: right) }
    }

    /// Allows a read that is empty while no workflow has the id, so that a listener can wait for the start.
    private static let allowsWaiting: Rule.Check = { grain, request in
        if !grain.workflow.isVacant { try grain.authorize(request, to: .read) }
    }

    /// Checks that the workflow exists and that the user has a right to it.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the user may not even read the workflow, and otherwise with
    ///   `forbidden`.
    private func authorize(_ request: AccessRequest, to right: WorkflowRight) throws(OrchestraError) {
        let caller = request.caller
        let isOwner = caller.has(.run) && caller.ownerID == workflow.access.ownerID
        guard !workflow.isVacant, !workflow.isInternal, isOwner || caller.has(anyOf: .tenantReaders) else {
            throw WorkflowInstance.notFound(request.key)
        }
        switch right {
        case .read: return
        case .manage: try request.require(anyOf: [.manage])
        case .change:
            guard isOwner || caller.has(.manage) else {
                throw OrchestraError(
                    .forbidden, "The workflow \"\(request.key)\" belongs to another user.",
                    nextStep: "Use a key or token with the scope workflows:manage.")
            }
        }
    }

    /// An approver needs no right to the workflow. The request's own rule then says who may decide it.
    private func authorizeDecision(_ request: AccessRequest) throws(OrchestraError) {
        if !request.caller.has(.decide) { try authorize(request, to: .read) }
    }

    private func authorizeStart(_ start: StartWorkflow, _ request: AccessRequest) throws(OrchestraError) {
        let function = try request.workflows.latest(named: start.workflow)
        let isAdministrative = function.isAdministrative && start.origin == nil
        try request.require(anyOf: isAdministrative || start.origin != nil ? [.manage] : [.run])
        if start.signal != nil, !workflow.isVacant { try authorize(request, to: .change) }
        // A repeated start, or a signal to a running workflow, creates nothing.
        guard workflow.isVacant || start.signal != nil && !workflow.isRunning else { return }
        _ = try ChosenWorkflowID(request.key)
        if !isAdministrative { try function.checkPublic() }
        // A turn cannot read a blob. The gateway that has stored a large input has checked it.
        guard BlobReference(start.input.text) == nil else { return }
        try request.workflows.publicAgents.check(start.input, of: function, among: request.workflows.latest)
    }

    /// Lets a user reset or fork only a workflow that they could have started.
    private func authorizeRepetition(_ request: AccessRequest) throws {
        try authorize(request, to: .manage)
        let catalog = request.workflows
        guard let function = catalog.latest(workflow.name) else { return }
        try function.checkPublic()
        guard function.isDelegating else { return }
        let first = Int(execution.firstEntry)
        let input = try request.journalEntry(first)?.input ?? .empty
        do {
            if BlobReference(input.text) == nil {
                try catalog.publicAgents.check(input, of: function, among: catalog.latest)
            } else {
                // A turn cannot read a blob, but the first task names the agent too.
                let entries = try (first..<first + WorkflowGrain.entriesBeforeFirstTask).compactMap(
                    request.journalEntry)
                let task = entries.compactMap(\.step).first { $0.kind.isTask }
                try catalog.publicAgents.check(agent: task?.target ?? "")
            }
        } catch let error as OrchestraError {
            throw OrchestraError(
                .forbidden, "The workflow \"\(request.key)\" cannot be run again on its own. \(error.message)",
                nextStep: "Fork or reset the workflow that runs it.")
        }
    }
}

extension AccessRequest {
    fileprivate var workflows: WorkflowCatalog { WorkflowCatalog.cast(dependency) }

    fileprivate func journalEntry(_ index: Int) throws -> JournalEntry? {
        try element(DurableList.journal.name, index).map { try JournalEntry(json: $0) }
    }
}
