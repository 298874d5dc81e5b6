package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// An entry in the log of the approval requests of a workflow and all its descendants.
///
/// A workflow passes each entry on to its parent. Unlike the journal, the log outlasts continue-as-new and resets, and
/// it is removed only with the workflow.
package enum ApprovalLogEntry: Codable, Sendable {
    /// The request was made or escalated. Only the workflow that made it has its contents.
    case opened(id: StepID)
    case decided(id: StepID, decision: PastDecision)
    /// The workflow has stopped waiting for the decision.
    case withdrawn(id: StepID)
    /// A workflow with this id has had requests, whose entries were removed with it.
    case erased

    /// The number of entries in which resets, forks and transcripts look for decisions. A decision takes two.
    fileprivate static let latestCount = 1_000
    /// The size of a log from which further decisions are shortened, in bytes. A silo loads the log with its workflow.
    fileprivate static let maximumUnshortenedSize = 16 << 20

    var decision: PastDecision? {
        guard case .decided(_, let decision) = self else { return nil }
        return decision
    }

    fileprivate var shortened: ApprovalLogEntry {
        guard case .decided(let id, let decision) = self else { return self }
        return .decided(id: id, decision: decision.shortened)
    }
}

extension DurableList where Element == ApprovalLogEntry {
    package static let approvals = DurableList("approvals")
}

/// The command with which a child workflow adds an entry to its parent's log.
struct LogApproval: GrainCommand {
    typealias Reply = NoReply
    var entry: ApprovalLogEntry
    /// See ``WorkflowInstance/isParent(ofChildStartedAt:)``.
    var childStartedAt: Timestamp?
}

extension WorkflowInstance {
    /// Logs a change of an approval request, and publishes its notification.
    func report(_ change: WorkflowNotifier.ApprovalChange, of step: PendingStep, _ turn: inout Turn) throws {
        let id = StepID(workflow: turn.key, number: step.number)
        switch change {
        case .opened: try log(.opened(id: id), &turn)
        case .withdrawn: try log(.withdrawn(id: id), &turn)
        case .decided(let approval):
            let decision = try turn.request(of: step).flatMap { PastDecision(approval, on: $0, id: id, at: turn.now) }
            try log(decision.map { .decided(id: id, decision: $0) } ?? .withdrawn(id: id), &turn)
        }
        try notifier.notify(change, of: step, &turn)
    }

    /// Adds an entry to the logs of this workflow and its ancestors. A deleted workflow only passes it on.
    func log(_ entry: ApprovalLogEntry, _ turn: inout Turn) throws {
        if !isVacant {
            let hasRoom =
                turn.committedSize(ofList: DurableList.approvals.name) < ApprovalLogEntry.maximumUnshortenedSize
            try turn.append(hasRoom ? entry : entry.shortened, to: .approvals)
        }
        guard let parent else { return }
        try turn.tell(
            LogApproval(entry: entry, childStartedAt: acceptedAt), to: WorkflowGrain.type, key: parent.workflow)
    }
}

extension Turn {
    /// Returns the shortened decisions among the latest entries of the workflow's log.
    func latestDecisions() throws(OrchestraError) -> [PastDecision] {
        let first = max(count(of: .approvals) - ApprovalLogEntry.latestCount, 0)
        return try allElements(ofList: DurableList.approvals.name, from: first)
            .map { element throws(OrchestraError) in try MessageCoding.decode(ApprovalLogEntry.self, from: element) }
            .compactMap(\.decision?.shortened)
    }

    /// Returns whether the workflow's log may have a decision. It reads only the latest entries.
    func mayHaveDecisions() throws(OrchestraError) -> Bool {
        if count(of: .approvals) > ApprovalLogEntry.latestCount { return true }
        return try !latestDecisions().isEmpty
    }
}

extension GrainReference<WorkflowGrain> {
    /// Returns the decisions on one page of the log, and the index of the next page if there is one.
    package func decisions(from first: Int, limit: Int) async throws(OrchestraError) -> (
        decisions: [PastDecision], next: Int?
    ) {
        let page = try await elements(of: .approvals, from: first, limit: limit).page
        return (page.elements.compactMap(\.decision), page.next)
    }

    /// Returns all decisions of the workflow and its descendants, oldest first.
    package func decisions() async throws(OrchestraError) -> [PastDecision] { try await allDecisions(from: 0) }

    /// Returns the shortened decisions among the latest entries of the log, oldest first.
    package func latestDecisions() async throws(OrchestraError) -> [PastDecision] {
        let count = try await elements(of: .approvals, limit: 1).page.count
        return count == 0
            ? [] : try await allDecisions(from: max(count - ApprovalLogEntry.latestCount, 0)).map(\.shortened)
    }

    private func allDecisions(from start: Int) async throws(OrchestraError) -> [PastDecision] {
        var all: [PastDecision] = []
        var next: Int? = start
        while let first = next {
            let page = try await decisions(from: first, limit: 1_000)
            all += page.decisions
            next = page.next
        }
        return all
    }
}

/// Follows the pending approval requests of a workflow and all its descendants.
package struct PendingApprovalFeed: Sendable {
    /// The workflow. A reader can replace the reference between two calls, so that another account counts the replies.
    package var workflow: GrainReference<WorkflowGrain>
    /// The index of the next entry of the log, and the workflow's version when the previous one was read.
    private var position = 0
    private var version: UInt64?
    /// The requests that the log shows as pending, and that have not been returned yet.
    private var unreported: Set<StepID> = []

    package init(_ workflow: GrainReference<WorkflowGrain>) { self.workflow = workflow }

    /// Returns the pending requests that were made or escalated since the previous call. After an error, call it again.
    ///
    /// - Parameter timeout: The time to wait for a change of the workflow, or `nil` to return at once.
    package mutating func next(waitingUpTo timeout: Duration?) async throws(OrchestraError) -> [ApprovalRequest] {
        try await readLog(waitingUpTo: unreported.isEmpty ? timeout : nil)
        var requests: [ApprovalRequest] = []
        for id in Set(unreported.map(\.workflow)).sorted() {
            requests += try await pendingRequests(of: id).filter { StepID($0.id).map(unreported.contains) == true }
        }
        unreported = []
        return requests
    }

    private mutating func readLog(waitingUpTo timeout: Duration?) async throws(OrchestraError) {
        var newerThan = timeout == nil ? nil : version
        while true {
            let (page, current) = try await workflow.elements(
                of: .approvals, from: position, limit: 1_000, timeout: timeout ?? .seconds(10), newerThan: newerThan)
            for entry in page.elements {
                switch entry {
                case .opened(let id): unreported.insert(id)
                case .decided(let id, _), .withdrawn(let id): unreported.remove(id)
                case .erased: unreported = []
                }
            }
            position += page.elements.count
            version = page.next == nil ? current : nil
            guard page.next != nil else { return }
            newerThan = nil
        }
    }

    private func pendingRequests(of id: String) async throws(OrchestraError) -> [ApprovalRequest] {
        let source = GrainReference<WorkflowGrain>(
            id: try GrainID(type: WorkflowGrain.type, key: id), handler: workflow.handler)
        do {
            return try await source.query(GetPendingApprovals()).value
        } catch {
            // A descendant that works on another user's message belongs to that user.
            guard error.code == .notFound else { throw error }
            return []
        }
    }
}
