import OrchestraCore
import OrchestraGrains
import OrchestraNode
import OrchestraTransport
import OrchestraWorkflows

/// Checks that the running silos serve all partitions and have room for more state.
enum SiloCheck {
    /// Returns no findings if no silo responds, because `doctor` also runs before a cluster starts.
    static func findings(_ cluster: OrchestraClient?) async -> [Finding] {
        guard let found = try? await cluster?.probeSilos() else { return [] }
        var findings: [Finding] = []
        if found.hasFullSilo == true {
            findings.append(
                Finding(
                    .error, "A silo is full and accepts no new work.",
                    nextStep: "Raise silo.disk.limit.bytes, free disk space, add silos, or delete workflows."))
        }
        if !found.isComplete {
            findings.append(
                Finding(
                    .warning, "A partition is not being served. This is normal only while silos start or stop.",
                    nextStep: "Run `cluster placement`, and check the silos' logs and their free disk space."))
        }
        return findings.isEmpty ? [Finding(.ok, "Silos serve all partitions, and no silo is full.")] : findings
    }
}

extension OrchestraClient {
    /// Runs a minimal search, whose result tells whether all partitions are served and whether a silo is full.
    func probeSilos() async throws -> FoundGrains {
        try await find(GrainSearch(WorkflowGrain.type, query: nil, limit: 1), timeout: .seconds(10))
    }
}

extension ResolvedConfiguration {
    /// Connects to the configured silos or to those of the local cluster, and returns `nil` if none responds.
    func connect(toSilosOf running: ClusterState?) async -> (any GrainCallHandler)? {
        let seeds =
            optional(ConfigurationKeys.clusterSeeds)
            ?? optional(ConfigurationKeys.clusterJoinDNS)
        let peers =
            seeds ?? running?.silos.compactMap { HostAndPort($0) } ?? self[ConfigurationKeys.gatewaySilos]
        return try? await connect(to: peers, timeout: .seconds(2))
    }
}
