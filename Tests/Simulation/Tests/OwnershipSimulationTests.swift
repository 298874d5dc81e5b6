import OrchestraOwnershipSimulation
import Testing

/// Runs seeded simulations of real silos whose partitions frequently change owners. See ``OwnershipRun`` and
/// docs/internals/ownership.md.
///
/// - `OWNERSHIP_SEEDS=n` runs `n` seeds instead of the default number, starting at `OWNERSHIP_FIRST`.
/// - `OWNERSHIP_SEED=n` runs only seed `n` and prints its trace, like `make ownership SEED=n`.
@Suite struct OwnershipSimulationTests {
    /// The number of seeds that a debug build runs in about 30 seconds. `make certify-long` runs 2,000 with a release
    /// build of `ownership-sim`.
    static let defaultSeedCount: UInt64 = 50

    @Test func silosCommitOnceAndRespondCorrectlyUnderFaults() async throws {
        if let seed = SimulationEnvironment.number("OWNERSHIP_SEED") {
            let report = try await onThread { try OwnershipRun.run(seed: seed) { print($0) } }
            print(report)
            return expectClean(report)
        }
        let first = SimulationEnvironment.number("OWNERSHIP_FIRST") ?? 1
        let count = max(SimulationEnvironment.number("OWNERSHIP_SEEDS") ?? Self.defaultSeedCount, 1)
        let reports = try await OwnershipRun.run(seeds: first...(first + count - 1), parallel: 2)
        print(OwnershipRun.Report.summary(of: reports))
        for report in reports where !report.violations.isEmpty { expectClean(report) }
        #expect(reports.count == Int(count))
        // Verify that the faults had an effect. Otherwise the runs would prove nothing.
        #expect(reports.contains { $0.changesOfOwner > Int($0.partitionCount) })
        #expect(reports.contains { $0.initializations > $0.siloCount })
        #expect(reports.allSatisfy { $0.operations > 0 && $0.commits > 0 })
    }

    /// Verifies that the simulation reaches the dangerous case in which a fenced silo resumes after its transactional
    /// ID has expired.
    @Test func producersThatReviveExpiredIDsBreakOwnership() async throws {
        let seed = try await onThread {
            try (1...Self.defaultSeedCount).first {
                try !OwnershipRun.run(seed: $0, revivesExpiredIDs: true).violations.isEmpty
            }
        }
        #expect(seed != nil)
    }

    /// Also verifies that a silo's behaviour depends only on its clock, its log, its peers and the seed.
    @Test func theSameSeedGivesTheSameRun() async throws {
        for seed: UInt64 in 1...4 {
            let hashes = try await onThread { try (0..<2).map { _ in try OwnershipRun.run(seed: seed).traceHash } }
            #expect(hashes[0] == hashes[1], "seed \(seed)")
        }
    }

    private func expectClean(_ report: OwnershipRun.Report) {
        let violations = report.violations.joined(separator: "\n")
        #expect(
            report.violations.isEmpty,
            """
            Seed \(report.seed) at commit \(SimulationEnvironment.commit): \(violations)
            Replay it with: make ownership SEED=\(report.seed)
            """)
    }
}
