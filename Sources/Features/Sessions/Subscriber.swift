package import OrchestraCore
import OrchestraWorkflows

/// The part of an identity that determines which notifications it may read.
package struct Subscriber: Codable, Sendable, Hashable {
    private var owner: String?
    /// The user's name, percent-encoded so that it is compared by byte.
    private var user: String?
    private var groups: Set<String> = []
    private(set) var readsAllWorkflows = false
    /// Whether the credential names no groups, in which case it can list the approval requests of all groups.
    private var seesAllApprovals = false
    /// Whether the credential can also decide those requests, which makes it a member of every group.
    private(set) var isInEveryGroup = false
    /// Whether no access rules apply, as for the anonymous caller of an open gateway.
    private var isUnrestricted = false

    package init(_ caller: Caller) {
        owner = caller.ownerID
        user = caller.user?.percentEncoded()
        groups = caller.groups
        readsAllWorkflows = caller.has(.read) || caller.has(.manage)
        seesAllApprovals = caller.has(.anyGroup)
        isInEveryGroup = caller.has(.anyGroup) && caller.has(.decide)
        isUnrestricted = !caller.isRestricted
    }

    /// Creates the subscriber for a subscription that a member makes for a group. It never includes the member's
    /// personal notifications.
    init(group: String, createdBy member: Subscriber) {
        groups = [group]
        readsAllWorkflows = member.readsAllWorkflows
    }

    func isMember(of group: String) -> Bool { isInEveryGroup || groups.contains(group) }

    func mayRead(_ notification: NotificationEvent) -> Bool {
        let audience = notification.audience
        if isUnrestricted || audience.includesEveryone || audience.groups.contains(where: isMember) { return true }
        if audience.users.contains(where: { $0.percentEncoded() == user }) { return true }
        guard audience.includesReaders else { return false }
        if owner != nil, owner == audience.owner { return true }
        return readsAllWorkflows && (seesAllApprovals || audience.approvers?.contains(where: groups.contains) ?? true)
    }

    /// Returns whether this subscriber may read everything that another one of the same session may read.
    func covers(_ other: Subscriber) -> Bool {
        (readsAllWorkflows || !other.readsAllWorkflows) && (seesAllApprovals || !other.seesAllApprovals)
            && (isInEveryGroup || !other.isInEveryGroup) && other.groups.allSatisfy(isMember)
    }

    /// Returns a subscriber that may read everything that this one or another identity of the same user may read.
    func union(_ other: Subscriber) -> Subscriber {
        var result = self
        result.groups.formUnion(other.groups)
        result.readsAllWorkflows = readsAllWorkflows || other.readsAllWorkflows
        result.seesAllApprovals = seesAllApprovals || other.seesAllApprovals
        result.isInEveryGroup = isInEveryGroup || other.isInEveryGroup
        return result
    }
}
