import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Checks a decision against the rules of its request.
extension SubmitApproval {
    /// Returns the decision as it is journaled.
    ///
    /// - Parameter step: The pending approval step that the command names.
    /// - Throws: ``OrchestraError`` if the sender may not decide the request, or if the decision does not fit it.
    func checkedDecision(on step: PendingStep, of workflow: WorkflowInstance, turn: inout Turn) async throws
        -> Approval
    {
        let caller = turn.identity
        guard let request = try turn.request(of: step) else { throw try await notPendingError(in: workflow, turn) }
        if caller.isRestricted {
            let requester = try workflow.access.identity()
            let linked = try await turn.workflows.observer?.linkedUsers(of: requester.requesters, &turn) ?? []
            try check(
                caller, mayDecide: request, group: request.approvers(after: Int(step.escalations)),
                requester: requester, linkedUsers: linked,
                mayRead: workflow.isReadable(by: caller, catalog: turn.workflows))
        }
        var checked = try decision.checked(for: ApprovalContent(json: request.input)?.kind ?? .approval)
        if caller.isRestricted { checked.decidedBy = caller.user }
        checked.timedOut = nil
        return checked
    }

    private func check(
        _ caller: Caller, mayDecide request: StepRequest, group: String, requester: Caller, linkedUsers: Set<String>,
        mayRead: Bool
    ) throws(OrchestraError) {
        let rule = request.approval?.rule ?? .requesterMayReject
        if rule == .requesterOnly, requester.isRestricted {
            guard caller.ownerID != requester.ownerID else { return }
            throw OrchestraError(.forbidden, "Only the user who requested this action can confirm it.")
        }
        guard caller.has(.decide) else {
            throw OrchestraError(.forbidden, "Deciding this request needs the scope workflows:decide.")
        }
        guard caller.has(.anyGroup) || caller.groups.contains(group) else {
            let groups = caller.groups.isEmpty ? "no group" : caller.groups.sorted().joined(separator: ", ")
            let approvers = mayRead ? "the group \(group)" : "another group"
            throw OrchestraError(.forbidden, "This request is for \(approvers), and you belong to \(groups).")
        }
        // The other requesters of a direct caller are the same person's linked accounts.
        let accounts = caller.authority == .user ? caller.requesters : Set([caller.requesterID].compactMap(\.self))
        guard !accounts.isDisjoint(with: requester.requesters.union(linkedUsers)) else { return }
        let isApproved = decision.isApproved
        let isAllowed =
            switch rule {
            case .requesterMayApprove, .requesterOnly: true
            case .requesterMayReject: !isApproved
            case .othersOnly: false
            }
        guard isAllowed, excludesRequester != true else {
            throw OrchestraError(
                .forbidden, "You requested this action, so you cannot \(isApproved ? "approve" : "decide") it.",
                nextStep: "Ask another member of the group \(group).")
        }
    }

    /// Returns the error for a request that is not pending. It names the decision and its approver, but only to the
    /// request's approvers and to the workflow's readers.
    func notPendingError(in workflow: WorkflowInstance, _ turn: Turn) async throws -> OrchestraError {
        let caller = turn.identity
        let mayRead = workflow.isReadable(by: caller, catalog: turn.workflows)
        var request: StepRequest?
        for entry in try await turn.journalEntries(from: 0) {
            // After a reset, the same name belongs to a different request.
            if entry.input != nil, request != nil { break }
            if let step = entry.step {
                if step.number == self.step, step.kind == .approval { request = step }
            } else if let completion = entry.completion, let request, completion.step == request.name {
                // The journal does not say whether the request was escalated, so only its first group counts.
                let isInGroup = caller.has(.anyGroup) || caller.groups.contains(request.target)
                guard mayRead || isInGroup && request.approval?.rule != .requesterOnly else { break }
                // A step that has failed has no decision.
                let approval: Approval? = try? completion.decoded()
                let approver = approval?.decidedBy.map { " by \($0)" } ?? ""
                var verdict = approval?.isApproved == true ? "approved" : "rejected"
                if let resolution = approval?.resolution { verdict = "resolved as \"\(resolution.rawValue)\"" }
                return OrchestraError(.conflict, "The request was already \(verdict)\(approver).")
            }
        }
        guard request == nil else {
            return OrchestraError(.conflict, "The workflow is no longer waiting for this decision.")
        }
        guard mayRead else { return WorkflowInstance.notFound(turn.key) }
        return OrchestraError(
            .notFound, "The workflow \"\(turn.key)\" has no approval request \(step).",
            nextStep: "Check the id. The request may also have been decided in an earlier turn of a conversation.")
    }
}
