import OrchestraCore

/// Identifies a JoinGroup or SyncGroup request, whose response may be delayed.
///
/// The caller chooses a token that is unique within the broker process. The coordinator returns it in exactly one
/// ``GroupDirective/respondToJoin(_:_:)`` or ``GroupDirective/respondToSync(_:_:)``.
struct RequestToken: RawRepresentable, Hashable, Sendable, Comparable {
    var rawValue: UInt64

    static func < (left: RequestToken, right: RequestToken) -> Bool { left.rawValue < right.rawValue }
}

/// An assignment protocol that a member offers, with its subscription.
struct GroupProtocol: Sendable, Hashable {
    var name: String
    var metadata: [UInt8]
}

/// A JoinGroup request, independent of the protocol version.
struct JoinRequest: Sendable, Hashable {
    var groupID: String
    /// The member ID, which is empty on the first attempt.
    var memberID: String
    /// The instance ID of a static member (v5 and later).
    var instanceID: String?
    var clientID: String
    var clientHost: String
    var protocolType: String
    /// The supported assignment protocols, in order of preference.
    var protocols: [GroupProtocol]
    var sessionTimeout: Duration
    /// The rebalance timeout. Version 0 has no such field, so pass the session timeout.
    var rebalanceTimeout: Duration
    /// Whether a first join fails with MEMBER_ID_REQUIRED, so that the client retries with an ID (v4 and later).
    var requiresKnownMemberID: Bool
    /// Whether the response can instruct a restarted static leader to skip the assignment (v9 and later).
    var supportsSkippingAssignment: Bool = false

    var subscriptionBytes: Int { protocols.subscriptionBytes }
}

extension [GroupProtocol] {
    /// The total size of a member's subscription across all its protocols, in bytes.
    var subscriptionBytes: Int { reduce(0) { $0 + $1.metadata.count } }
}

struct JoinResult: Sendable, Hashable {
    struct Member: Sendable, Hashable {
        var memberID: String
        var instanceID: String?
        var metadata: [UInt8]
    }

    var error: KafkaErrorCode
    var generation: Int32 = -1
    var protocolType: String?
    /// The selected protocol, or `nil` if there is none. Versions before v7 encode `nil` as an empty string.
    var protocolName: String?
    var leaderID: String = ""
    /// Whether the leader should skip computing an assignment (v9 and later).
    var skipAssignment: Bool = false
    var memberID: String = ""
    /// All members, in the order in which they joined. The list is empty unless the recipient is the leader.
    var members: [Member] = []
}

/// A SyncGroup request, independent of the protocol version.
struct SyncRequest: Sendable, Hashable {
    var groupID: String
    var generation: Int32
    var memberID: String
    var instanceID: String?
    /// The expected protocol type. Before v5 it is `nil` and is not checked.
    var protocolType: String?
    /// The expected protocol name. Before v5 it is `nil` and is not checked.
    var protocolName: String?
    /// The assignments, keyed by member ID. Only the leader sends them.
    var assignments: [String: [UInt8]]
}

struct SyncResult: Sendable, Hashable {
    var error: KafkaErrorCode
    var protocolType: String?
    var protocolName: String?
    var assignment: [UInt8] = []
}

/// A member that is listed in a LeaveGroup request.
struct LeavingMember: Sendable, Hashable {
    /// The member ID. It is empty when an administrator removes a static member by its instance ID.
    var memberID: String
    var instanceID: String?
}

/// The member identity that an OffsetCommit, TxnOffsetCommit or Heartbeat request presents.
struct GroupMembership: Sendable, Hashable {
    /// The generation. A value of -1 with an empty member ID identifies a simple consumer.
    var generation: Int32 = -1
    var memberID: String = ""
    var instanceID: String?

    /// A simple consumer, which commits or reads offsets without joining the group.
    static let simple = GroupMembership()
}

struct CommittedOffset: Sendable, Hashable {
    var offset: Int64
    /// The leader epoch, or -1 if it is unknown.
    var leaderEpoch: Int32 = -1
    var metadata: String = ""
    var commitTime: Timestamp
}

/// The result of OffsetFetch for one partition.
struct FetchedOffset: Sendable, Hashable {
    var partition: TopicPartition
    /// The error code. It is UNSTABLE_OFFSET_COMMIT if the client requires stable offsets and an open transaction has a
    /// pending offset for this partition.
    var error: KafkaErrorCode
    /// The committed offset, or `nil` if there is none (-1 on the wire).
    var committed: CommittedOffset?
}

/// An action that the broker must perform for the group coordinator.
///
/// The broker applies directives in order. It writes the storage changes in one SQLite transaction and sends the
/// responses after that transaction commits.
enum GroupDirective: Sendable, Hashable {
    case respondToJoin(RequestToken, JoinResult)
    case respondToSync(RequestToken, SyncResult)
    /// Inserts or replaces the group's row.
    case persistGroup(GroupRow)
    /// Deletes the group's row. Separate directives delete its offsets.
    case removeGroup(groupID: String)
    /// Inserts or replaces a committed offset.
    case storeOffset(groupID: String, TopicPartition, CommittedOffset)
    case removeOffset(groupID: String, TopicPartition)
    /// Inserts or replaces an offset that becomes visible when its transaction commits.
    case storePendingOffset(producerID: Int64, groupID: String, TopicPartition, CommittedOffset)
    /// Deletes every pending offset of this producer in this group.
    case removePendingOffsets(producerID: Int64, groupID: String)
    /// Deletes the pending offset of every producer for this partition in this group.
    case removePendingOffset(groupID: String, TopicPartition)
}

/// The stored row of a group. It is written when a generation is complete and when a member leaves.
struct GroupRow: Sendable, Hashable {
    struct Member: Sendable, Hashable {
        var memberID: String
        var instanceID: String?
        var clientID: String
        var clientHost: String
        var sessionTimeoutMilliseconds: Int64
        var rebalanceTimeoutMilliseconds: Int64
        var protocols: [GroupProtocol]
        var assignment: [UInt8]
    }

    var groupID: String
    var protocolType: String?
    var protocolName: String?
    var generation: Int32
    var leaderID: String?
    var members: [Member]
    /// The time at which the group became empty, which starts the retention period of its offsets.
    var emptySince: Timestamp?
}

/// The stored row of a committed offset.
struct OffsetRow: Sendable, Hashable {
    var groupID: String
    var partition: TopicPartition
    var committed: CommittedOffset
}

/// The stored row of an offset that belongs to an open transaction.
struct PendingOffsetRow: Sendable, Hashable {
    var producerID: Int64
    var groupID: String
    var partition: TopicPartition
    var committed: CommittedOffset
}

/// A group in a DescribeGroups response.
struct GroupDescription: Sendable, Hashable {
    struct Member: Sendable, Hashable {
        var memberID: String
        var instanceID: String?
        var clientID: String
        var clientHost: String
        var metadata: [UInt8]
        var assignment: [UInt8]
    }

    /// Kafka's name for the state: "Empty", "PreparingRebalance", "CompletingRebalance", "Stable" or "Dead".
    var state: String
    var protocolType: String
    var protocolName: String
    var members: [Member]
}

/// A group in a ListGroups response.
struct GroupListing: Sendable, Hashable {
    var groupID: String
    var protocolType: String
    /// Kafka's name of the state, as in ``GroupDescription/state``.
    var state: String
}
