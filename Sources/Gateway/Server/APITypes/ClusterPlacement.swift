import OrchestraCore

/// The placement of partitions as reported by the silos. This is the response of `GET /v1/cluster/placement`.
package struct ClusterPlacement: APIEvent, Equatable {
    package static let eventName = "placement"

    /// One partition.
    package struct Partition: Codable, Sendable, Equatable {
        package var partition: Int32
        /// The silo that owns the partition or is about to own it, or `nil` if there is none.
        package var owner: String?
        /// The partition's state on its owner, such as `serving`.
        package var state: String?
        /// The changelog offset of the owner's claim. It increases with every change of owner.
        package var claim: Int64?
        package var grains: Int?
        package var stateBytes: Int?
        /// The number of commits.
        package var commits: Int64?
        /// The number of changelog offsets that remain to be read during a restore, including offsets that compaction
        /// has removed.
        package var unread: Int64?
        package var standbys: [Standby] = []

        package init(partition: Int32) { self.partition = partition }
    }

    /// A silo that follows a partition's changelog.
    package struct Standby: Codable, Sendable, Equatable {
        package var silo: String
        package var state: String
        /// The number of the owner's commits that the standby has not read yet.
        package var lag: Int64?
        /// The number of changelog offsets that remain to be read during a restore.
        package var unread: Int64?

        package init(silo: String, state: String, lag: Int64?, unread: Int64?) {
            self.silo = silo
            self.state = state
            self.lag = lag
            self.unread = unread
        }
    }

    package var partitionCount: Int32
    package var partitions: [Partition]
    /// The silos in the membership view that did not respond.
    package var silent: [String]

    package init(partitionCount: Int32, partitions: [Partition], silent: [String]) {
        self.partitionCount = partitionCount
        self.partitions = partitions
        self.silent = silent
    }
}
