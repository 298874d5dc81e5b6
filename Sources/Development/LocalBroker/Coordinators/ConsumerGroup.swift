import OrchestraCore

/// The membership of one consumer group, implemented as a state machine for Kafka's classic group protocol.
///
/// A rebalance creates a new generation in two phases:
///
/// 1. *Join*. Every member sends JoinGroup. The coordinator holds the requests until all members have joined or the
///    rebalance times out, and removes dynamic members that did not join. It then sends every member the new generation
///    number. The leader also receives the subscriptions of all members.
/// 2. *Sync*. The leader sends the assignment in its SyncGroup request. Until then, the coordinator holds the SyncGroup
///    requests of the other members.
///
/// A generation therefore has at most one assignment, and a member must present that generation to receive it. A member
/// that is late or was removed receives ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID or REBALANCE_IN_PROGRESS. A static member
/// receives FENCED_INSTANCE_ID if another process has taken over its instance ID.
///
/// The rules follow `GroupCoordinator.scala` and `GroupMetadata.scala` in Apache Kafka 3.x, with one difference. If a
/// member repeats a held request, Kafka drops the earlier request. This implementation fails it with
/// REBALANCE_IN_PROGRESS, so that every request receives exactly one response.
struct ConsumerGroup: Sendable {
    /// A member of the current or the next generation.
    struct Member: Sendable {
        var memberID: String
        var instanceID: String?
        var clientID: String
        var clientHost: String
        var sessionTimeout: Duration
        var rebalanceTimeout: Duration
        var protocols: [GroupProtocol]
        var assignment: [UInt8] = []
        /// The time at which the member is evicted unless it contacts the coordinator. The deadline does not apply
        /// while one of the member's requests is held.
        var sessionDeadline: Timestamp
        var heldJoin: RequestToken?
        var heldSync: RequestToken?
        /// Whether the member still has to send SyncGroup for this generation.
        var isAwaitingSync = false

        var isHeld: Bool { heldJoin != nil || heldSync != nil }

        func metadata(for protocolName: String?) -> [UInt8] {
            protocols.first { $0.name == protocolName }?.metadata ?? []
        }
    }

    /// The state of the join phase, while the group waits for the members of a new generation.
    struct JoinPhase: Sendable {
        var deadline: Timestamp
        /// The part of the rebalance timeout that is left for extending the initial delay.
        ///
        /// This is set only for the first generation of an empty group. The group waits for `initialRebalanceDelay`,
        /// and repeats the wait as long as new members arrive.
        var remainingDelay: Duration?
        var hasNewMember = false
    }

    enum State: Sendable {
        /// The group has no members, but may have offsets. Next state: `preparingRebalance`.
        case empty(since: Timestamp)
        /// The members are joining. Next states: `completingRebalance`, `empty`.
        case preparingRebalance(JoinPhase)
        /// The leader is computing the assignment. Next states: `stable`, `preparingRebalance`.
        case completingRebalance
        /// The assignment is available to all members. Next state: `preparingRebalance`.
        case stable

        var kafkaName: String {
            switch self {
            case .empty: "Empty"
            case .preparingRebalance: "PreparingRebalance"
            case .completingRebalance: "CompletingRebalance"
            case .stable: "Stable"
            }
        }
    }

    let groupID: String
    let configuration: GroupCoordinator.Configuration
    var state: State
    var protocolType: String?
    var protocolName: String?
    var generation: Int32 = 0
    var leaderID: String?
    /// The members, in the order in which they joined.
    var members: [Member] = []
    /// The member IDs that were issued with MEMBER_ID_REQUIRED and have not joined yet, with their expiry times.
    var pendingMemberIDs: [String: Timestamp] = [:]
    /// The deadline by which every member of this generation must send SyncGroup.
    var syncDeadline: Timestamp?

    init(groupID: String, configuration: GroupCoordinator.Configuration, now: Timestamp) {
        self.groupID = groupID
        self.configuration = configuration
        state = .empty(since: now)
    }

    /// Restores a group from its stored row. Every member gets a full session timeout, starting at `now`.
    init(restoring row: GroupRow, configuration: GroupCoordinator.Configuration, now: Timestamp) {
        groupID = row.groupID
        self.configuration = configuration
        protocolType = row.protocolType
        protocolName = row.protocolName
        generation = row.generation
        leaderID = row.leaderID
        members = row.members.map { member in
            let sessionTimeout = Duration.milliseconds(member.sessionTimeoutMilliseconds)
            return Member(
                memberID: member.memberID, instanceID: member.instanceID, clientID: member.clientID,
                clientHost: member.clientHost, sessionTimeout: sessionTimeout,
                rebalanceTimeout: .milliseconds(member.rebalanceTimeoutMilliseconds), protocols: member.protocols,
                assignment: member.assignment, sessionDeadline: now.advanced(by: sessionTimeout))
        }
        state = members.isEmpty ? .empty(since: row.emptySince ?? now) : .stable
    }

    // MARK: - Queries

    var isEmpty: Bool { if case .empty = state { true } else { false } }

    /// The time at which the group became empty, or `nil` if it is not empty.
    var emptySince: Timestamp? { if case .empty(let since) = state { since } else { nil } }

    var row: GroupRow {
        GroupRow(
            groupID: groupID, protocolType: protocolType, protocolName: protocolName, generation: generation,
            leaderID: leaderID,
            members: members.map {
                GroupRow.Member(
                    memberID: $0.memberID, instanceID: $0.instanceID, clientID: $0.clientID,
                    clientHost: $0.clientHost, sessionTimeoutMilliseconds: $0.sessionTimeout.wholeMilliseconds,
                    rebalanceTimeoutMilliseconds: $0.rebalanceTimeout.wholeMilliseconds, protocols: $0.protocols,
                    assignment: $0.assignment)
            },
            emptySince: emptySince)
    }

    var description: GroupDescription {
        let isStable = if case .stable = state { true } else { false }
        return GroupDescription(
            state: state.kafkaName, protocolType: protocolType ?? "", protocolName: isStable ? protocolName ?? "" : "",
            members: members.map {
                GroupDescription.Member(
                    memberID: $0.memberID, instanceID: $0.instanceID, clientID: $0.clientID,
                    clientHost: $0.clientHost, metadata: isStable ? $0.metadata(for: protocolName) : [],
                    assignment: isStable ? $0.assignment : [])
            })
    }

    func index(of memberID: String) -> Int? { members.firstIndex { $0.memberID == memberID } }

    func index(ofInstance instanceID: String) -> Int? { members.firstIndex { $0.instanceID == instanceID } }

    /// Finds the member that a request claims to come from.
    func member(_ memberID: String, instanceID: String?) -> Result<Int, KafkaErrorCode> {
        if let instanceID {
            guard let index = index(ofInstance: instanceID) else { return .failure(.unknownMemberID) }
            return members[index].memberID == memberID ? .success(index) : .failure(.fencedInstanceID)
        }
        guard let index = index(of: memberID) else { return .failure(.unknownMemberID) }
        return .success(index)
    }

    /// The next time at which ``expire(now:directives:)`` must be called.
    var nextDeadline: Timestamp? {
        var deadline = syncDeadline
        func consider(_ other: Timestamp) { deadline = min(deadline ?? other, other) }
        if case .preparingRebalance(let joinPhase) = state { consider(joinPhase.deadline) }
        for member in members where !member.isHeld { consider(member.sessionDeadline) }
        for promised in pendingMemberIDs.values { consider(promised) }
        return deadline
    }

    // MARK: - Helpers

    mutating func touch(_ index: Int, now: Timestamp) {
        members[index].sessionDeadline = now.advanced(by: members[index].sessionTimeout)
    }

    /// The longest rebalance timeout of any member.
    ///
    /// The minimum is 10 ms. Otherwise a client with a timeout of zero could turn a rebalance that cannot complete into
    /// a busy loop.
    var rebalanceTimeout: Duration {
        guard let longest = members.map(\.rebalanceTimeout).max() else { return .zero }
        return max(longest, .milliseconds(10))
    }

    /// Selects the protocol that most members prefer among those that all members support. Ties follow the first
    /// member's order of preference.
    func selectProtocol() -> String? {
        guard let first = members.first else { return nil }
        let candidates = first.protocols.map(\.name).filter { name in
            members.allSatisfy { $0.protocols.contains { $0.name == name } }
        }
        var votes: [String: Int] = [:]
        for member in members {
            if let choice = member.protocols.first(where: { candidates.contains($0.name) })?.name {
                votes[choice, default: 0] += 1
            }
        }
        return candidates.reduce(nil as String?) { best, candidate in
            guard let best else { return candidate }
            return votes[candidate, default: 0] > votes[best, default: 0] ? candidate : best
        }
    }

    /// Returns whether a member with these protocols is compatible with the group.
    func supports(_ type: String, _ protocols: [GroupProtocol]) -> Bool {
        guard !type.isEmpty, !protocols.isEmpty else { return false }
        guard !members.isEmpty else { return true }
        return protocolType == type
            && protocols.contains { offered in
                members.allSatisfy { $0.protocols.contains { $0.name == offered.name } }
            }
    }
}
