import Foundation
public import OrchestraCore
public import OrchestraGrains
import OrchestraRecords

/// One page of a list of workflows.
public struct WorkflowList: Sendable {
    /// The workflows on this page, without their outputs.
    public var workflows: [WorkflowSnapshot]
    /// The cursor to pass as `after` for the next page, or `nil` on the last page.
    public var next: String?
    /// Whether workflows may be missing because their partition was moving between silos.
    public var isIncomplete: Bool
}

/// One page of a list of pending approval requests.
public struct ApprovalRequestList: Sendable {
    /// The requests on this page.
    public var requests: [ApprovalRequest]
    /// The cursor to pass as `after` for the next page, or `nil` on the last page.
    public var next: String?
    /// Whether requests may be missing because their partition was moving between silos.
    public var isIncomplete: Bool
}

/// A pending approval request.
///
/// See ``WorkflowContext/requestApproval(_:details:approvers:timeout:onTimeout:allowsSelfApproval:authorizes:step:)``.
public struct ApprovalRequest: Codable, Sendable, Hashable {
    /// The kind of answer that a request asks for.
    public enum Kind: Codable, Sendable, Hashable {
        /// The request asks whether an action may run.
        case approval
        /// The request asks what became of an action that may or may not have taken effect. Answer it with
        /// ``Approval/init(resolution:note:decidedBy:)``.
        ///
        /// - Parameter error: The error that has left the outcome unknown.
        case unknownOutcome(error: String)
    }

    /// The kind of answer that the request asks for.
    public var kind: Kind
    /// The request's id, in the form `<workflow id>/<step number>`.
    public var id: String
    /// The id of the workflow that made the request.
    public var workflowID: String
    /// The name of the step that made the request.
    public var step: String
    /// The question that is shown to the approver.
    public var title: String
    /// The content to approve.
    public var details: String
    /// The group that can currently decide the request.
    public var approvers: String
    /// The time at which the request was made.
    public var since: Timestamp
    /// The time at which the request is escalated to another group or decided automatically.
    public var deadline: Timestamp
    /// The decisions that were made before this workflow, or one of its ancestors, was reset or forked, oldest first.
    /// They are those on the same step or the same content, and the latest five on the same tool.
    public var pastDecisions: [PastDecision]
    /// The name of the user whose message or workflow led to the request, or `nil` for an anonymous caller.
    public var requester: String?
    /// The names of the other users who have contributed to the work, with a message, a signal, a reset or a fork. They
    /// cannot approve the request either. Users outside the workflow's tenant are not listed.
    public var contributors: [String]
    /// For a tool call, the agent and the tool as `AGENT/TOOL`. The details are then the call's arguments.
    public var tool: String?

    /// Creates the request for a pending step, or returns `nil` if the step is not an approval.
    init?(
        _ step: StepRequest, _ waiting: PendingStep, workflow: String, requester: Caller?, pastDecisions: [PastDecision]
    ) {
        guard step.kind == .approval, let content = ApprovalContent(json: step.input) else { return nil }
        self.pastDecisions = PastDecision.relevant(among: pastDecisions, toStep: step.name, content: content)
        id = StepID(workflow: workflow, number: waiting.number).description
        workflowID = workflow
        self.step = step.name
        kind = content.kind
        title = content.title
        details = content.details
        tool = content.tool
        self.requester = requester?.user
        contributors = requester?.otherRequesterNames(in: Tenant(owning: workflow)) ?? []
        approvers = step.approvers(after: Int(waiting.escalations))
        since = Timestamp(millisecondsSinceEpoch: step.at)
        deadline = waiting.dueAt
    }

    /// The attributes that a workflow's listing has while a request is pending. Applications cannot set this name.
    static let listingAttributes = ["$awaitsApproval": "true"]

    /// Returns the step that has made the request with the given id.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` for a text that is not such an id.
    package static func parse(id: String) throws(OrchestraError) -> StepID {
        guard let step = StepID(id) else {
            throw OrchestraError(
                .notFound, "\"\(id.prefix(100))\" is not the id of an approval request.",
                nextStep: "Use an id such as order-7/3 from the list of requests.")
        }
        return step
    }
}

/// The query for a workflow's status without its output, which can be large.
struct GetSummary: GrainQuery {
    typealias Reply = WorkflowSnapshot
    static let name = "GetSummary"
}

/// The query for a workflow's pending approval requests.
package struct GetPendingApprovals: GrainQuery {
    package typealias Reply = [ApprovalRequest]
    package static let name = "GetPendingApprovals"

    package init() {}
}

extension OrchestraClient {
    /// Lists the workflows that match a filter, without their outputs, newest first.
    ///
    /// - Parameters:
    ///   - filter: The conditions. The default matches every workflow.
    ///   - limit: The maximum number of workflows, 1 to 1,000. The default is 50.
    ///   - after: The ``WorkflowList/next`` cursor of the previous page. The default returns the first page.
    ///   - timeout: The timeout. The default is 10 seconds.
    /// - Returns: One page of workflows.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid limit, cursor or search attribute.
    public func workflows(
        matching filter: WorkflowFilter = WorkflowFilter(), limit: Int = 50, after: String? = nil,
        timeout: Duration = .seconds(10)
    ) async throws(OrchestraError) -> WorkflowList {
        let wanted = try filter.search(in: tenant ?? .none, query: GetSummary.name, limit: limit)
        let (workflows, next, isIncomplete) = try await search(
            wanted, as: WorkflowSnapshot.self, after: after, timeout: timeout)
        return WorkflowList(workflows: workflows, next: next, isIncomplete: isIncomplete)
    }

    /// Lists pending approval requests, starting with those of the oldest workflows.
    ///
    /// - Parameters:
    ///   - group: The approver group to filter by. The default includes all groups.
    ///   - limit: The page size, 1 to 1,000. A page can be longer if a workflow has several requests, and shorter if
    ///     the requests are large. The default is 50.
    ///   - after: The ``ApprovalRequestList/next`` cursor of the previous page. The default returns the first page.
    ///   - timeout: The timeout. The default is 10 seconds.
    /// - Returns: One page of requests.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid limit or cursor.
    public func pendingApprovals(
        for group: String? = nil, limit: Int = 50, after: String? = nil, timeout: Duration = .seconds(10)
    ) async throws(OrchestraError) -> ApprovalRequestList {
        try await pendingApprovals(forGroups: group.map { [$0] }, limit: limit, after: after, timeout: timeout)
    }

    /// Decides exactly the request that an approver has read.
    ///
    /// - Parameters:
    ///   - request: A request from `pendingApprovals(for:limit:after:timeout:)` or from a conversation's events.
    ///   - decision: The decision.
    ///   - timeout: The timeout. The default is 10 seconds.
    /// - Throws: ``OrchestraError`` with `conflict` if the request was decided or replaced, or with `forbidden` if the
    ///   caller may not decide it.
    public func submitApproval(
        _ request: ApprovalRequest, _ decision: Approval, timeout: Duration = .seconds(10)
    ) async throws(OrchestraError) {
        let step = try ApprovalRequest.parse(id: request.id)
        _ = try await grain(WorkflowGrain.self, key: step.workflow).send(
            SubmitApproval(step: step.number, decision), timeout: timeout)
    }

    /// Lists the pending approval requests of several groups, or of all groups if `groups` is `nil`.
    package func pendingApprovals(
        forGroups groups: Set<String>?, limit: Int, after: String? = nil, timeout: Duration
    ) async throws(OrchestraError) -> ApprovalRequestList {
        // A caller without groups matches no request, so the scan is skipped.
        if groups?.isEmpty == true { return ApprovalRequestList(requests: [], next: nil, isIncomplete: false) }
        var wanted = GrainSearch(WorkflowGrain.type, query: GetPendingApprovals.name, limit: limit)
        wanted.attributes = ApprovalRequest.listingAttributes
        wanted.isOldestFirst = true
        let end = clock.now + timeout
        var found = ApprovalRequestList(requests: [], next: after, isIncomplete: false)
        repeat {
            do throws(OrchestraError) {
                let (questions, next, isIncomplete) = try await search(
                    wanted, as: [ApprovalRequest].self, after: found.next, timeout: end - clock.now)
                found.requests += questions.flatMap(\.self).filter { groups?.contains($0.approvers) ?? true }
                found.next = next
                found.isIncomplete = found.isIncomplete || isIncomplete
            } catch {
                // Return the partial result. The next call continues from its cursor.
                guard error.code == .deadlineExceeded, found.next != after else { throw error }
                return found
            }
        } while found.next != nil && found.requests.count < limit && clock.now < end
            && found.requests.reduce(0, { $0 + $1.details.utf8.count }) < FoundGrains.maximumBytes / 2
        return found
    }

    /// Runs a search on all silos.
    package func find(_ wanted: GrainSearch, timeout: Duration) async throws(OrchestraError) -> FoundGrains {
        let reply = try await handler.handle(SiloMessage.search(wanted).request(timeLeft: timeout))
        return try MessageCoding.decodeReply(FoundGrains.self, to: "a list", from: reply.payload)
    }

    func search<Element: Decodable>(
        _ wanted: GrainSearch, as _: Element.Type, after: String?, timeout: Duration
    ) async throws(OrchestraError) -> (elements: [Element], next: String?, isIncomplete: Bool) {
        var wanted = wanted
        wanted.tenant = tenant
        if let after {
            guard let place = GrainSearch.Place(cursor: after) else {
                throw OrchestraError(
                    .invalidArgument, "\"\(after)\" is not a valid cursor.",
                    nextStep: "Use the value of `next` from the previous page.")
            }
            wanted.after = place
        }
        let found = try await find(wanted, timeout: timeout)
        var elements: [Element] = []
        for case let reply? in found.grains.map(\.reply) {
            elements.append(try MessageCoding.decodeReply(Element.self, to: "a list", from: Bytes(reply.utf8)))
        }
        let isFull = found.grains.count == wanted.limit || found.cutAfter != nil
        return (elements, isFull ? found.grains.last?.place.cursor : nil, !found.isComplete)
    }
}

extension GrainSearch.Place {
    /// The pagination cursor that clients receive.
    fileprivate var cursor: String { "\(at.millisecondsSinceEpoch).\(key)" }

    fileprivate init?(cursor: String) {
        // Search bytes instead of characters, because a key can start with a combining character that merges with the
        // dot.
        guard let place = cursor.utf8.firstIndex(of: UInt8(ascii: ".")), let at = Int64(cursor[..<place]) else {
            return nil
        }
        self.init(
            at: Timestamp(millisecondsSinceEpoch: at),
            key: String(cursor.unicodeScalars[cursor.utf8.index(after: place)...]))
    }
}
