import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Lists, finds and decides the approval requests of a workflow.
extension WorkflowGrain {
    /// The number of approval step names that a workflow remembers. Beyond it, every name counts as reused.
    private static let rememberedApprovalNames = 256

    private var pendingApprovals: [PendingStep] {
        pendingSteps.filter { $0.kind == .approval }
    }

    /// Returns the workflow's pending approval requests.
    ///
    /// - Parameters:
    ///   - elements: The encoded journal.
    ///   - key: The workflow's id.
    func approvalRequests(_ elements: [Bytes], _ key: String) -> [ApprovalRequest] {
        let past = pendingApprovals.isEmpty ? [] : state.pastDecisions(in: elements)
        return pendingApprovals.compactMap { waiting in
            guard elements.indices.contains(Int(waiting.entry)),
                let entry = try? JournalEntry(json: elements[Int(waiting.entry)])
            else { return nil }
            return entry.step.flatMap {
                ApprovalRequest($0, waiting, workflow: key, requester: state.requester, pastDecisions: past)
            }
        }
    }

    // MARK: Finding a request by its step name

    /// Remembers that a request has been made.
    mutating func recordApprovalRequest(_ request: StepRequest) {
        if request.approval?.authorizes == nil { state.carriesApproval = true }
        let hash = murmur2(request.name.utf8)
        guard state.approvals.count < WorkflowGrain.rememberedApprovalNames, !state.approvals.contains(hash) else {
            return
        }
        state.approvals.append(hash)
    }

    /// Returns the step number of a request.
    ///
    /// - Throws: `QueryNotReady` until the request is made. ``OrchestraError`` with `conflict` if an earlier run made a
    ///   request with the same name, because the approver may have read that one.
    func number(of find: FindApproval, _ elements: [Bytes], _ key: String) throws -> Int {
        if let step = pendingApprovals.first(where: { $0.name == find.step }) {
            let earlier = state.earlierApprovals
            guard earlier.count < WorkflowGrain.rememberedApprovalNames, !earlier.contains(murmur2(step.name.utf8))
            else {
                let details = approvalRequests(elements, key).first { $0.step == step.name }?.details ?? ""
                throw OrchestraError(
                    .conflict,
                    "The request \"\(step.name)\" replaces an earlier request with the same name. It now shows: "
                        + details.truncated(toBytes: 2_000),
                    nextStep: "Read the new request and decide it by its id, \(key)/\(step.number).")
            }
            return Int(step.number)
        }
        // A late approver gets the number of the decided request. Submitting to it returns an error that names the
        // approver who decided.
        let steps = elements.dropFirst(Int(state.execution.firstEntry)).lazy.compactMap {
            try? JournalEntry(json: $0).step
        }
        if let step = steps.first(where: { $0.name == find.step && $0.kind == .approval }) { return step.number }
        guard state.status == .running else {
            let reason = state.error.map { ": \($0)" } ?? "."
            throw OrchestraError(
                .conflict, "The workflow \"\(key)\" ended without requesting the approval \"\(find.step)\"\(reason)")
        }
        guard find.waits == false else { throw QueryNotReady() }
        let names = pendingSteps.prefix(20).map { "\"\($0.name)\"" }.joined(separator: ", ")
        throw OrchestraError(
            .notFound,
            "The workflow \"\(key)\" has not requested the approval \"\(find.step)\"."
                + (names.isEmpty ? "" : " It is waiting for \(names)."),
            nextStep: "Check the name of the step, or wait longer.")
    }

    // MARK: Deciding

    mutating func submitApproval(_ decide: SubmitApproval, _ turn: inout Turn) async throws -> Approval {
        let caller = turn.identity
        try checkExists(turn.key)
        if !caller.has(.decide) { try authorize(caller, to: .read, turn.key) }
        guard let waiting = pendingApprovals.first(where: { $0.number == decide.step }),
            let request = try stepRequest(of: waiting, turn)
        else { throw try await notPendingError(of: decide, turn) }
        var decision = decide.decision
        if caller.isRestricted {
            let linked = try await turn.workflows.observer?.linkedUsers(of: identity().requesters, &turn) ?? []
            try check(caller, mayDecide: request, waiting, with: decide, linkedUsers: linked)
        }
        decision = try decision.checked(for: ApprovalContent(json: request.input)?.kind ?? .approval)
        decision.decidedBy = caller.isRestricted ? caller.user : decision.decidedBy
        decision.timedOut = nil
        if decision.note != nil || decision.edited != nil { try recordInput(from: caller) }
        try await completeStep(decide.step, ofKind: [.approval], result: .success(try Payload(decision)), turn: &turn)
        let details = [
            "approval": "\(turn.key)/\(decide.step)",
            "decision": decision.resolution?.rawValue ?? (decision.isApproved ? "approve" : "reject"),
            "by": decision.decidedBy ?? "-",
        ]
        audit("decide", by: caller, details: details, turn: turn)
        // The reply is stored, and its sender already has these texts.
        decision.note = nil
        decision.edited = nil
        return decision
    }

    private func check(
        _ caller: Caller, mayDecide request: StepRequest, _ waiting: PendingStep, with decide: SubmitApproval,
        linkedUsers: Set<String>
    ) throws(OrchestraError) {
        let requester = try identity()
        let rule = request.approval?.rule ?? .requesterMayReject
        if rule == .requesterOnly, requester.isRestricted {
            guard caller.ownerID != requester.ownerID else { return }
            throw OrchestraError(.forbidden, "Only the user who requested this action can confirm it.")
        }
        guard caller.has(.decide) else {
            throw OrchestraError(.forbidden, "Deciding this request needs the scope workflows:decide.")
        }
        let group = request.approvers(after: Int(waiting.escalations))
        guard caller.has(.anyGroup) || caller.groups.contains(group) else {
            let groups = caller.groups.isEmpty ? "no group" : caller.groups.sorted().joined(separator: ", ")
            throw OrchestraError(.forbidden, "This request is for the group \(group), and you belong to \(groups).")
        }
        // The other requesters of a direct caller are the same person's linked accounts.
        let accounts = caller.isDirect ? caller.requesters : Set([caller.requesterID].compactMap(\.self))
        guard !accounts.isDisjoint(with: requester.requesters.union(linkedUsers)) else { return }
        let isApproved = decide.decision.isApproved
        let isAllowed = rule == .requesterMayApprove || rule == .requesterMayReject && !isApproved
        guard isAllowed, decide.excludesRequester != true else {
            throw OrchestraError(
                .forbidden, "You requested this action, so you cannot \(isApproved ? "approve" : "decide") it.",
                nextStep: "Ask another member of the group \(group).")
        }
    }

    /// Returns the error for a request that is not pending. It names the approver who decided it.
    private func notPendingError(of decide: SubmitApproval, _ turn: Turn) async throws -> OrchestraError {
        var name: String?
        for entry in try await journal(from: 0, turn) {
            // After a reset, the same name belongs to a different request.
            if entry.input != nil, name != nil { break }
            if let step = entry.step {
                if step.number == decide.step, step.kind == .approval { name = step.name }
            } else if let completion = entry.completion, let name, completion.step == name {
                let approval: Approval? = try? completion.decoded()
                let approver = approval?.decidedBy.map { " by \($0)" } ?? ""
                var verdict = approval?.isApproved == true ? "approved" : "rejected"
                if let resolution = approval?.resolution { verdict = "resolved as \"\(resolution.rawValue)\"" }
                return OrchestraError(.conflict, "The request was already \(verdict)\(approver).")
            }
        }
        guard name == nil else {
            return OrchestraError(.conflict, "The workflow is no longer waiting for this decision.")
        }
        return OrchestraError(
            .notFound, "The workflow \"\(turn.key)\" has no approval request \(decide.step).",
            nextStep: "Check the id. The request may also have been decided in an earlier turn of a conversation.")
    }
}

extension WorkflowState {
    /// The name of the user for whom the workflow's steps run now.
    ///
    /// It is only displayed. Access checks decode the identity themselves, and fail if they cannot.
    var requester: String? { (try? Caller(encoded: caller ?? owner))?.user }

    /// Returns the decisions that the current run inherited from a reset or a fork.
    ///
    /// - Parameter elements: The encoded journal.
    func pastDecisions(in elements: [Bytes]) -> [PastDecision] {
        guard let index = pastDecisions.map(Int.init), elements.indices.contains(index) else { return [] }
        guard case .decisionsInherited(let decisions) = try? JournalEntry(json: elements[index]) else { return [] }
        return decisions
    }
}
