import Foundation
import OrchestraCore
import OrchestraSilo

/// The placement of partitions as reported by the silos. This is the response of `GET /v1/cluster/placement`.
package struct ClusterPlacement: Codable, Sendable, Equatable {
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
    }

    /// A silo that follows a partition's changelog.
    package struct Standby: Codable, Sendable, Equatable {
        package var silo: String
        package var state: String
        /// The number of the owner's commits that the standby has not read yet.
        package var lag: Int64?
        /// The number of changelog offsets that remain to be read during a restore.
        package var unread: Int64?
    }

    package var partitionCount: Int32
    package var partitions: [Partition]
    /// The silos in the membership view that did not respond.
    package var silent: [String]

    init(partitionCount: Int32, reports: [PartitionReport], silent: [String]) {
        self.partitionCount = partitionCount
        self.silent = silent.sorted()
        let grouped = Dictionary(grouping: reports, by: \.partition)
        partitions = (0..<partitionCount).map { Partition($0, grouped[$0] ?? []) }
    }

    package var json: [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        // Encoding cannot fail, because the value contains only strings and integers.
        return (try? encoder.encode(self)).map { Array($0) } ?? Array("{}".utf8)
    }

    package init(json: [UInt8]) throws { self = try JSONDecoder().decode(ClusterPlacement.self, from: Data(json)) }
}

extension ClusterPlacement.Partition {
    fileprivate init(_ partition: Int32, _ reports: [PartitionReport]) {
        self.init(partition: partition)
        // During a handoff, two silos can briefly report the same partition. Prefer the silo that is serving it.
        let holder =
            reports.first { $0.state == "serving" } ?? reports.max { $0.claim ?? -1 < $1.claim ?? -1 }.flatMap {
                $0.claim == nil ? nil : $0
            } ?? reports.first { $0.isAssigned }
        if let holder {
            owner = holder.silo
            state = holder.state
            claim = holder.claim
            grains = holder.grains
            stateBytes = holder.stateBytes
            commits = holder.sequence
            unread = holder.unread
        }
        standbys = reports.filter { $0.silo != holder?.silo }.sorted { $0.silo < $1.silo }.map { report in
            ClusterPlacement.Standby(
                silo: report.silo, state: report.state, lag: holder.map { max($0.sequence - report.sequence, 0) },
                unread: report.unread)
        }
    }
}
