import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Remembers a workflow's approval requests across its executions.
struct ApprovalLedger: Sendable {
    /// The number of approval step names that a workflow remembers. Beyond it, every name counts as reused.
    private static let rememberedNames = 256
    /// The number of earlier decisions that fit into a child's start event next to the largest input.
    private static let decisionsPerChild = 20

    /// The hashes of the step names of all requests, and of those that earlier executions have made.
    private var names: [Int32]
    private var earlierNames: [Int32]
    /// The index of the journal entry with the decisions that the current execution has inherited.
    private var pastDecisionsEntry: Int32?
    /// Whether the workflow's output depends on an approval that does not name the step that it authorizes.
    var carriesApproval: Bool
    /// The partition's time at which the approval log began, or `nil` in the state of an earlier build.
    var logStartedAt: Timestamp?

    init(_ state: WorkflowState) {
        names = state.approvals
        earlierNames = state.earlierApprovals
        pastDecisionsEntry = state.pastDecisions
        carriesApproval = state.carriesApproval
        logStartedAt = state.logStartedAt
    }

    func save(to state: inout WorkflowState) {
        state.approvals = names
        state.earlierApprovals = earlierNames
        state.pastDecisions = pastDecisionsEntry
        state.carriesApproval = carriesApproval
        state.logStartedAt = logStartedAt
    }

    /// Remembers that a request has been made.
    mutating func record(_ request: StepRequest) {
        if request.approval?.authorizes == nil { carriesApproval = true }
        let hash = ApprovalLedger.hash(of: request.name)
        guard names.count < ApprovalLedger.rememberedNames, !names.contains(hash) else { return }
        names.append(hash)
    }

    /// Marks all requests so far as those of an earlier execution.
    mutating func endExecution() {
        earlierNames = names
        pastDecisionsEntry = nil
    }

    /// Keeps the decisions that were made before a reset or fork visible in the execution that begins now.
    mutating func inherit(_ decisions: [PastDecision], _ turn: inout Turn) throws {
        pastDecisionsEntry = decisions.isEmpty ? nil : Int32(try turn.record(.decisionsInherited(decisions)))
    }

    /// Returns the decisions that the current execution has inherited from a reset or a fork.
    ///
    /// - Parameter journal: The encoded journal.
    func pastDecisions(in journal: [Bytes]) -> [PastDecision] {
        guard let index = pastDecisionsEntry.map(Int.init), journal.indices.contains(index) else { return [] }
        // The decisions are only background for an approver, so an unreadable entry must not hide the request.
        guard case .decisionsInherited(let decisions) = try? JournalEntry(json: journal[index]) else { return [] }
        return decisions
    }

    /// Returns the inherited decisions of the workflow whose turn this is.
    func pastDecisions(_ turn: Turn) throws -> [PastDecision] {
        guard let pastDecisionsEntry,
            case .decisionsInherited(let decisions) = try turn.journalEntry(pastDecisionsEntry)
        else { return [] }
        return decisions
    }

    /// Returns the latest inherited decisions as JSON, so that the requests of a child workflow show them too.
    func decisionsForChild(_ turn: Turn) throws -> String? {
        let decisions = try pastDecisions(turn)
        guard !decisions.isEmpty else { return nil }
        return try MessageCoding.text(PastDecision.limited(decisions, to: ApprovalLedger.decisionsPerChild))
    }

    /// Returns whether an earlier execution may have made a request with this step name.
    func isReused(_ name: String) -> Bool {
        earlierNames.count >= ApprovalLedger.rememberedNames || earlierNames.contains(ApprovalLedger.hash(of: name))
    }

    /// Returns the same hash for all Unicode spellings of a name, because an approver cannot tell them apart.
    private static func hash(of name: String) -> Int32 { murmur2(name.composedUTF8) }
}

/// Answers the queries about a workflow's approval requests.
struct ApprovalLookup {
    let workflow: WorkflowInstance
    let execution: WorkflowExecution
    /// The encoded journal.
    let journal: [Bytes]
    /// The workflow's id.
    let key: String

    private var pendingSteps: [PendingStep] { execution.steps.pending.filter { $0.kind == .approval } }

    func pendingRequests() throws -> [ApprovalRequest] {
        let steps = pendingSteps
        let past = steps.isEmpty ? [] : workflow.approvals.pastDecisions(in: journal)
        return try steps.compactMap { waiting in
            guard journal.indices.contains(Int(waiting.entry)),
                let step = try JournalEntry(json: journal[Int(waiting.entry)]).step
            else { return nil }
            return ApprovalRequest(
                step, waiting, workflow: key, requester: workflow.access.displayedRequester, pastDecisions: past)
        }
    }

    /// Returns the step number of a request.
    ///
    /// - Throws: `QueryNotReady` until the request is made. ``OrchestraError`` with `conflict` if an earlier run made a
    ///   request with the same name, because the approver may have read that one.
    func number(of find: FindApproval) throws -> Int {
        if let step = pendingSteps.first(where: { $0.name.hasSameBytes(as: find.step) }) {
            guard !workflow.approvals.isReused(step.name) else {
                let details = try pendingRequests().first { $0.step == step.name }?.details ?? ""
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
        for entry in journal.dropFirst(Int(execution.firstEntry)) {
            guard let step = try JournalEntry(json: entry).step else { continue }
            if step.name.hasSameBytes(as: find.step), step.kind == .approval { return step.number }
        }
        guard workflow.isRunning else {
            let reason = workflow.error.map { ": \($0)" } ?? "."
            throw OrchestraError(
                .conflict, "The workflow \"\(key)\" ended without requesting the approval \"\(find.step)\"\(reason)")
        }
        guard find.waits == false else { throw QueryNotReady() }
        let names = execution.steps.pending.prefix(20).map { "\"\($0.name)\"" }.joined(separator: ", ")
        throw OrchestraError(
            .notFound,
            "The workflow \"\(key)\" has not requested the approval \"\(find.step)\"."
                + (names.isEmpty ? "" : " It is waiting for \(names)."),
            nextStep: "Check the name of the step, or wait longer.")
    }
}
