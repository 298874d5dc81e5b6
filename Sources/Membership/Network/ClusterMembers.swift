package import OrchestraCore
import OrchestraMembership

/// One node's list of cluster members, as returned by `GET /v1/cluster/members`.
package struct ClusterMembers: APIEvent, Equatable {
    package static let eventName = "members"

    /// A cluster member. Members that died or left stay in the list until their tombstones expire.
    package struct Member: Codable, Sendable, Equatable {
        package var id: String
        /// The member's role: `silo`, `agent` or `gateway`. It is `nil` if the node only knows that the member died or
        /// left.
        package var role: String?
        package var address: String?
        /// The member's status: `alive`, `suspect`, `dead` or `left`.
        package var status: String
        package var incarnation: UInt32
        package var generation: UInt64
        /// The time at which the responding node first recorded the current status.
        package var since: Timestamp
        /// The version of the program that the member runs.
        package var version: String?
        /// For a worker, its first generation, which is the time at which its process started.
        package var startTime: Int64?
        /// The member's recent CPU usage as a share of its available cores, from 0 (idle) to 255 (all cores busy).
        ///
        /// The value can be stale, because members rate-limit load updates and delay changes of less than 10% of the
        /// scale.
        package var load: UInt8?
        /// The silo's share of partitions, relative to other silos.
        package var weight: UInt16?
    }

    /// The identity of a node's current view of the live silos.
    package struct View: Codable, Sendable, Equatable {
        /// A counter that the node increments for each view it publishes. It is not comparable between nodes.
        package var version: UInt64
        /// A hash that is equal on nodes that know the same live silos.
        package var digest: String
    }

    package var cluster: String
    /// The ID of the responding node.
    package var node: String
    /// Whether the responding node has joined the cluster.
    package var joined: Bool
    package var view: View
    /// The members, sorted by ID.
    package var members: [Member]
    /// It is `true` if the responding gateway can kill members, so that the web UI can offer that.
    @OmittedIfFalse package var canKill = false

    init(cluster: String, membership: Membership, now: Moment, wallClock: Timestamp) {
        self.cluster = cluster
        node = membership.id.name
        joined = membership.isJoined
        let view = membership.view
        self.view = View(version: view.version, digest: String(view.digest, radix: 16))
        members = membership.table.sorted.map { entry in
            // The two clocks drift apart, so only whole seconds stay the same between two lists.
            let milliseconds = wallClock.millisecondsSinceEpoch - Int64((now - entry.since).microseconds / 1_000)
            return Member(entry.record, since: Timestamp(millisecondsSinceEpoch: milliseconds / 1_000 * 1_000))
        }
    }
}

extension ClusterMembers.Member {
    /// The label that carries the program's version.
    static let versionLabel = "version"
    /// The label that carries a worker's start time.
    static let startTimeLabel = "start"

    fileprivate init(_ record: MemberRecord, since: Timestamp) {
        id = record.id.name
        status = "\(record.status)"
        incarnation = record.incarnation
        generation = record.generation
        self.since = since
        guard let description = record.description else { return }
        role = "\(description.role)"
        address = "\(description.address)"
        version = description.labels.first { $0.name == Self.versionLabel }?.value
        startTime = description.labels.first { $0.name == Self.startTimeLabel }.flatMap { Int64($0.value) }
        load = description.load
        weight = description.weight
    }
}
