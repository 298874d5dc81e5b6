public import OrchestraCore
import OrchestraRecords

/// The decision on an approval request.
public struct Approval: Codable, Sendable, Hashable {
    /// Whether the action may run.
    public var isApproved: Bool
    /// The approver's reason or comment.
    public var note: String?
    /// The content of the request as the approver edited it, or `nil` if it is unchanged.
    public var edited: String?
    /// The approver's name. It is `nil` after a timeout, and when an unauthenticated approver gave no name.
    public var decidedBy: String?
    /// For a request about an unknown outcome, the answer. It is `nil` for other requests and after a timeout.
    public internal(set) var resolution: OutcomeResolution?
    var timedOut: Bool?

    /// Whether the request timed out, so that its escalation policy made the decision instead of a person.
    public var isTimedOut: Bool { timedOut == true }

    /// Creates a decision.
    ///
    /// - Parameters:
    ///   - isApproved: Whether the action may run.
    ///   - note: A reason or comment. The default is none.
    ///   - edited: The edited content. The default leaves the content unchanged.
    ///   - decidedBy: The approver's name. The cluster replaces it with the name of an authenticated approver.
    public init(isApproved: Bool, note: String? = nil, edited: String? = nil, decidedBy: String? = nil) {
        self.isApproved = isApproved
        self.note = note
        self.edited = edited
        self.decidedBy = decidedBy
    }

    /// Creates the answer to a request about an unknown outcome. See ``ApprovalRequest/Kind/unknownOutcome(error:)``.
    ///
    /// - Parameters:
    ///   - resolution: What became of the action.
    ///   - note: A comment, such as a booking number. The default is none.
    ///   - decidedBy: The person's name. The cluster replaces it with the name of an authenticated user.
    public init(resolution: OutcomeResolution, note: String? = nil, decidedBy: String? = nil) {
        self.init(isApproved: resolution == .happened, note: note, decidedBy: decidedBy)
        self.resolution = resolution
    }

    /// Returns the decision as it is recorded for a request of the given kind.
    ///
    /// For an unknown outcome, a plain approval means that the action happened, and a rejection means to retry it.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the decision does not fit the request.
    func checked(for kind: ApprovalRequest.Kind) throws(OrchestraError) -> Approval {
        switch kind {
        case .approval:
            guard resolution == nil else {
                throw OrchestraError(
                    .invalidArgument, "This request is not about an unknown outcome.", nextStep: "Approve or reject it."
                )
            }
            return self
        case .unknownOutcome:
            guard edited == nil else {
                throw OrchestraError(
                    .invalidArgument, "A request about an unknown outcome cannot be edited.",
                    nextStep: "Say whether the action happened, should be retried, or failed.")
            }
            return Approval(
                resolution: resolution ?? (isApproved ? .happened : .retry), note: note, decidedBy: decidedBy)
        }
    }

    static func timeout(isApproved: Bool) -> Approval {
        var approval = Approval(isApproved: isApproved, note: isApproved ? nil : "No approver answered in time.")
        approval.timedOut = true
        return approval
    }
}

/// A person's answer about an action whose outcome is unknown.
public enum OutcomeResolution: String, Codable, Sendable, Hashable, CaseIterable {
    /// The action took effect, so it must not run again.
    case happened
    /// The action did not take effect, and it should run again.
    case retry
    /// The action did not take effect, and it should not run again.
    case failed
}

/// The action to take when an approval request times out.
public indirect enum Escalation: Codable, Sendable, Hashable {
    /// Rejects the request.
    case reject
    /// Approves the request.
    case approve
    /// Asks another group in the same step. The values are the group, its timeout, and the action to take at that
    /// timeout.
    case escalate(to: String, timeout: Duration, onTimeout: Escalation = .reject)
}

/// The decisions that a requester may make on their own request.
package enum ApprovalRule: String, Codable, Sendable, Hashable {
    /// The requester can withdraw the request by rejecting it, but cannot approve it.
    case requesterMayReject
    /// The requester decides like any other member of the group.
    case requesterMayApprove
    /// Only the requester decides.
    case requesterOnly
    /// The requester cannot decide, because either answer can cause an action.
    case othersOnly

    /// The group that requests with ``requesterOnly`` are listed under.
    package static let requesterGroup = "requester"
}

/// The input of an approval step.
package struct ApprovalContent: Codable, Sendable, Hashable {
    package var title: String
    package var details: String
    /// For a tool call, the agent and the tool as `AGENT/TOOL`.
    package var tool: String?
    /// For a request about an unknown outcome, the error that has left the outcome unknown.
    private var error: String?

    package init(title: String, details: String, tool: String? = nil) {
        self.title = title
        self.details = details
        self.tool = tool
    }

    /// Creates the content of a request about an outcome that an error has left unknown.
    package init(title: String, details: String, unknownOutcome error: String) {
        self.init(title: title, details: details)
        self.error = error
    }

    var kind: ApprovalRequest.Kind { error.map { .unknownOutcome(error: $0) } ?? .approval }
}

extension ApprovalContent {
    init?(json: String?) {
        guard let decoded = try? MessageCoding.decode(ApprovalContent.self, from: Bytes((json ?? "").utf8)) else {
            return nil
        }
        self = decoded
    }
}

/// The record of a decision: who has decided what, and when.
public struct PastDecision: Codable, Sendable, Hashable {
    /// The id of the approval request.
    public var id: String
    /// The name of the step that made the request.
    public var step: String
    /// The question that the approver answered.
    public var title: String
    /// The content that the approver saw. It is shortened to 2,000 bytes, except that a workflow's list of decisions
    /// has the whole content that was approved.
    public var details: String
    /// For a tool call, the agent and the tool as `AGENT/TOOL`.
    public var tool: String?
    /// The decision. Its texts are shortened in the same way as ``details``.
    public var decision: Approval
    /// The time of the decision.
    public var decidedAt: Timestamp

    private static let textLength = 2_000
    /// The size as JSON up to which approved content fits into one record of the log, in bytes.
    private static let maximumContentSize = 3 << 20
    /// The number of decisions that an execution inherits.
    private static let maximumCount = 100
    /// The number of decisions on other calls of the same tool that a request shows.
    private static let otherCallCount = 5

    /// Records a decision on a request, or returns `nil` if the step is not an approval.
    init?(_ approval: Approval, on request: StepRequest, id: StepID, at time: Timestamp) {
        guard let content = ApprovalContent(json: request.input) else { return nil }
        self.id = id.description
        step = request.name
        title = content.title
        details = content.details
        tool = content.tool
        decision = approval
        decidedAt = time
        self = shortened
        // A requester can remove the journal, and must not be able to hide what was approved behind a long text.
        let approved = approval.edited ?? content.details
        guard approval.isApproved || approval.resolution == .retry,
            approved.utf8.count + approved.jsonEscapeOverhead <= PastDecision.maximumContentSize
        else { return }
        if approval.edited == nil { details = approved } else { decision.edited = approved }
    }

    /// The record with only the start of each text.
    var shortened: PastDecision {
        let length = PastDecision.textLength
        var short = self
        short.title = title.truncated(toBytes: length)
        short.details = details.truncated(toBytes: length)
        short.decision.note = decision.note?.truncated(toBytes: length)
        short.decision.edited = decision.edited?.truncated(toBytes: length)
        short.decision.decidedBy = decision.decidedBy?.truncated(toBytes: length)
        return short
    }

    /// Returns the decisions that concern a request. An inbox has many requests, so each shows only these.
    ///
    /// After a reset, a model can repeat a call in another step and with other words, so the latest decisions on the
    /// same tool are included.
    static func relevant(among decisions: [PastDecision], toStep step: String, content: ApprovalContent)
        -> [PastDecision]
    {
        let sameTool = decisions.filter { $0.tool != nil && $0.tool == content.tool }.suffix(otherCallCount).map(\.id)
        return decisions.filter { $0.step == step || $0.isAbout(content) || sameTool.contains($0.id) }
    }

    /// Returns whether the approver saw the same content, as far as it is recorded.
    private func isAbout(_ content: ApprovalContent) -> Bool {
        !details.isEmpty && details == content.details.truncated(toBytes: PastDecision.textLength)
    }

    /// Collects the decisions that a reset or fork of an execution must show again, oldest first.
    ///
    /// - Parameters:
    ///   - entries: The journal of the execution, which has its own decisions and those that it has inherited.
    ///   - workflow: The workflow's id.
    ///   - logged: The decisions from the workflow's log, which include those of its descendants.
    ///   - start: The time at which the execution has started.
    package static func all(
        in entries: [JournalEntry], of workflow: String, logged: [PastDecision], since start: Timestamp
    ) -> [PastDecision] {
        var decisions: [PastDecision] = []
        var requests: [String: StepRequest] = [:]
        for entry in entries {
            if case .decisionsInherited(let earlier) = entry { decisions += earlier }
            if let step = entry.step, step.kind == .approval { requests[step.name] = step }
            // A step that has failed has no decision.
            guard let completion = entry.completion, completion.isInherited != true,
                let request = requests[completion.step], let approval: Approval = try? completion.decoded(),
                let decision = PastDecision(
                    approval, on: request, id: StepID(workflow: workflow, number: request.number),
                    at: Timestamp(millisecondsSinceEpoch: completion.at))
            else { continue }
            decisions.append(decision.shortened)
        }
        let known = Set(decisions.map(\.id))
        decisions += logged.filter { $0.decidedAt >= start && !known.contains($0.id) }
        return limited(decisions.sorted { $0.decidedAt < $1.decidedAt }, to: maximumCount)
    }

    /// Drops the oldest approvals first, so that repeated resets cannot push a rejection out.
    static func limited(_ all: [PastDecision], to count: Int) -> [PastDecision] {
        var decisions = all
        while decisions.count > count {
            // The earliest rejections are kept, because later ones may come from the user who keeps resetting.
            decisions.remove(at: decisions.firstIndex(where: \.decision.isApproved) ?? count / 2)
        }
        return decisions
    }
}
