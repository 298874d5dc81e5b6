import Foundation
import OrchestraCore
import OrchestraGateway
import OrchestraMembershipNetwork
import OrchestraNode

/// The cluster's members, formatted as a table.
struct MemberTableText: CustomStringConvertible {
    let description: String

    init(_ list: ClusterMembers) {
        let header = ["ID", "ROLE", "ADDRESS", "STATUS", "INCARNATION", "SINCE", "VERSION", "LOAD", "WEIGHT"]
        let rows = list.members.map { member in
            [
                member.id, member.role ?? "-", member.address ?? "-", member.status, "\(member.incarnation)",
                Date(member.since).formatted(.iso8601), member.version ?? "-",
                member.load.map { "\(Int($0) * 100 / 255) %" } ?? "-", member.weight.map { "\($0)" } ?? "-",
            ]
        }
        var lines = TextTable(header: header, rows: rows).lines
        let live = list.members.count { $0.status == "alive" || $0.status == "suspect" }
        lines.append(
            "\(live) of \(list.members.count) members are live in cluster \(list.cluster), as seen by \(list.node)."
                + (list.joined ? "" : " This node has not joined yet."))
        description = lines.joined(separator: "\n")
    }
}

/// The partition placement, formatted as a table.
struct PlacementTableText: CustomStringConvertible {
    let description: String

    init(_ placement: ClusterPlacement) {
        let header = ["PARTITION", "OWNER", "STATE", "CLAIM", "COMMITS", "GRAINS", "BYTES", "STANDBY"]
        let rows = placement.partitions.map { partition -> [String] in
            let numbers = [
                partition.claim, partition.commits, partition.grains.map(Int64.init),
                partition.stateBytes.map(Int64.init),
            ]
            let unread = partition.unread.map { " (\($0) unread)" } ?? ""
            let place = ["\(partition.partition)", partition.owner ?? "-", (partition.state ?? "-") + unread]
            let standbys = partition.standbys.map(Self.text).joined(separator: ", ")
            return place + numbers.map { number in number.map { "\($0)" } ?? "-" } + [standbys]
        }
        var lines = TextTable(header: header, rows: rows).lines
        let owners = Dictionary(grouping: placement.partitions.compactMap(\.owner), by: \.self).mapValues(\.count)
        let shares = owners.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" }
        lines.append("\(placement.partitionCount) partitions; \(shares.joined(separator: ", "))")
        if !placement.silent.isEmpty {
            lines.append("No response from \(placement.silent.joined(separator: ", "))")
        }
        description = lines.joined(separator: "\n")
    }

    private static func text(of standby: ClusterPlacement.Standby) -> String {
        let lag =
            (standby.lag.map { $0 == 0 ? "" : ", \($0) behind" } ?? "")
            + (standby.unread.map { ", \($0) unread" } ?? "")
        return standby.state == "following" && lag.isEmpty
            ? standby.silo : "\(standby.silo) (\(standby.state)\(lag))"
    }
}
