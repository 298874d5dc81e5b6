import OrchestraGateway
import OrchestraSilo

extension ClusterPlacement {
    /// Combines the silos' reports on their partitions.
    init(partitionCount: Int32, reports: [PartitionReport], silent: [String]) {
        let grouped = Dictionary(grouping: reports, by: \.partition)
        self.init(
            partitionCount: partitionCount, partitions: (0..<partitionCount).map { Partition($0, grouped[$0] ?? []) },
            silent: silent.sorted())
    }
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
