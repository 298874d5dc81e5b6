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

    private enum StartKind { case ordinary, administrative, fork }

    package static let access = AccessPolicy<WorkflowGrain>(
        [
            .command(
                StartWorkflow.self, inspecting: { grain, start, request in try grain.authorizeStart(start, request) }),
            .command(CancelWorkflow.self, if: allows(.change)),
            .command(ResumeWorkflow.self, if: allows(.change)),
            .command(DeliverSignal.self, if: { try $0.authorizeSignal($1) }),
            .command(SubmitApproval.self, if: { try $0.authorizeDecision($1) }),
            .command(ResetWorkflow.self, if: { try $0.authorizeRepetition($1) }),
            .command(DeleteWorkflow.self, if: allows(.manage)),

            .query(
                GetStatus.self,
                inspecting: { grain, query, request in try grain.authorize(request, to: query.requiredRight ?? .read) }),
            .query(GetSummary.self, if: allows(.read)),
            .query(GetDocument.self, if: allows(.read)),
            .query(GetEvents.self, if: allows(.read)),
            .query(GetQueryValue.self, if: allows(.read)),
            .query(GetRunID.self, if: allows(.read)),
            .query(GetProvenance.self, if: allows(.read)),
            .query(FindApproval.self, if: allows(.read)),
            .query(GetLineage.self, if: allowsWaiting),
            .query(GetPendingApprovals.self, if: allowsWaiting),
            .query(GetReplayOrigin.self, if: allows(.manage)),
            .query(GetForkOrigin.self, if: { try $0.authorizeRepetition($1) }),

            .list(DurableList<JSONDocument>.written, if: allowsWaiting),
            .list(.approvals, if: allowsWaiting),
            .list(.journal, if: allows(.manage)),
        ], search: AccessRules.Search(all: .tenantReaders, own: [.run]))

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
        guard workflow.isReadable(by: caller, catalog: request.workflows) else {
            throw WorkflowInstance.notFound(request.key)
        }
        switch right {
        case .read: return
        case .manage: try request.require(anyOf: [.manage])
        case .change:
            guard workflow.isOwned(by: caller, catalog: request.workflows) || caller.has(.manage) else {
                throw OrchestraError(
                    .forbidden, "The workflow \"\(request.key)\" belongs to another user.",
                    nextStep: "Use a key or token with the scope workflows:manage.")
            }
        }
    }

    private func authorizeSignal(_ request: AccessRequest) throws(OrchestraError) {
        try authorize(request, to: .change)
        guard workflow.parent != nil, request.workflows.latest(workflow.name)?.isSealed == true else { return }
        throw OrchestraError(
            .forbidden, "The workflow \"\(request.key)\" takes its instructions only from its parent.",
            nextStep: "Send the signal to the conversation or workflow that you have started.")
    }

    /// An approver needs no right to the workflow. The request's own rule then says who may decide it.
    private func authorizeDecision(_ request: AccessRequest) throws(OrchestraError) {
        if !request.caller.has(.decide) { try authorize(request, to: .read) }
    }

    private func authorizeStart(_ start: StartWorkflow, _ request: AccessRequest) throws(OrchestraError) {
        let catalog = request.workflows
        let function = try catalog.requireLatest(start.workflow)
        let kind: StartKind = start.origin != nil ? .fork : function.isAdministrative ? .administrative : .ordinary
        try request.require(anyOf: kind == .ordinary ? [.run] : [.manage])
        // The error must not reveal whether the other user has used an idempotency key.
        if !request.caller.has(.manage) { try PersonalWorkflowID.check(request.key, isAvailableTo: request.caller) }
        let hasSignal = start.signal != nil
        if hasSignal, !workflow.isVacant { try authorizeSignal(request) }
        // A repeated start, or a signal to a running workflow, creates nothing.
        let createsRun = workflow.isVacant || (hasSignal && !workflow.isRunning)
        guard createsRun else { return }
        _ = try ChosenWorkflowID(request.key, of: request.caller)
        if kind != .administrative { try function.checkPublic() }
        // A turn cannot read a blob. The client that has stored the input names its target, or has checked it.
        if let target = start.target {
            try catalog.publicAgents.check(target, among: catalog.latest)
        } else if BlobReference(start.input.text) == nil {
            try catalog.publicAgents.checkTarget(of: start.input, for: function, among: catalog.latest)
        }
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
                try catalog.publicAgents.checkTarget(of: input, for: function, among: catalog.latest)
            } else {
                // A turn cannot read a blob, but the first task names the agent too.
                try catalog.publicAgents.check(agent: request.firstTask(from: first)?.target ?? "")
            }
        } catch let error as OrchestraError {
            throw OrchestraError(
                .forbidden, "The workflow \"\(request.key)\" cannot be run again on its own. \(error.message)",
                nextStep: "Fork or reset the workflow that runs it.")
        }
    }
}

extension WorkflowInstance {
    /// Returns whether the workflow exists, and a caller of its tenant may read it.
    func isReadable(by caller: Caller, catalog: WorkflowCatalog) -> Bool {
        !isVacant && !isInternal && (caller.has(anyOf: .tenantReaders) || isOwned(by: caller, catalog: catalog))
    }

    /// Returns whether a caller has the rights of the workflow's owner.
    fileprivate func isOwned(by caller: Caller, catalog: WorkflowCatalog) -> Bool {
        // Administrative work has the data of other users, which its owner must not keep after losing the scope.
        caller.has(.run) && caller.ownerID == access.ownerID && catalog.latest(name)?.isAdministrative != true
    }
}

extension AccessRequest {
    fileprivate var workflows: WorkflowCatalog { WorkflowCatalog.cast(dependency) }

    /// Returns the first step at or after a journal index that has a task.
    fileprivate func firstTask(from first: Int) throws -> StepRequest? {
        var index = first
        while let entry = try journalEntry(index) {
            if let step = entry.step, step.kind.isTask { return step }
            index += 1
        }
        return nil
    }

    fileprivate func journalEntry(_ index: Int) throws -> JournalEntry? {
        try element(DurableList.journal.name, index).map { try JournalEntry(json: $0) }
    }
}
