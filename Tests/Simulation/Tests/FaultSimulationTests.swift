import OrchestraMembership
import OrchestraSimulation
import Testing

/// Runs seeded simulations of a small cluster with random faults. See ``FaultRun`` and ``InvariantChecker``.
///
/// - `SIMULATION_SEEDS=n` runs `n` seeds instead of the default number.
/// - `SIMULATION_SEED=n` runs only seed `n` and prints its trace.
@Suite struct FaultSimulationTests {
    /// The number of seeds that a debug build runs in a few seconds. `make certify-long` runs 5,000 with a release
    /// build of `membership-sim`.
    static let defaultSeedCount: UInt64 = 200

    @Test func clustersUnderFaultsKeepTheirInvariantsAndAgreeAfterHealing() async {
        if let seed = SimulationEnvironment.number("SIMULATION_SEED") {
            let report = FaultRun.run(seed: seed) { print($0) }
            print("seed \(seed): \(report.steps) steps, trace hash \(report.traceHash)")
            return expectClean(report)
        }
        let count = max(SimulationEnvironment.number("SIMULATION_SEEDS") ?? Self.defaultSeedCount, 1)
        let reports = await FaultRun.run(seeds: 1...count, parallel: 2)
        for report in reports where !report.violations.isEmpty { expectClean(report) }
        #expect(reports.count == Int(count))
        // Verify that the faults had an effect. Otherwise the runs would prove nothing.
        #expect(reports.contains { $0.deaths > 0 })
        #expect(reports.contains { $0.refutations > 0 })
        #expect(count < 200 || reports.contains { $0.stateResets > 0 })
    }

    @Test func theSameSeedGivesTheSameTrace() {
        for seed: UInt64 in [3, 77, 1024] {
            #expect(FaultRun.run(seed: seed).traceHash == FaultRun.run(seed: seed).traceHash)
        }
        #expect(FaultRun.run(seed: 3).traceHash != FaultRun.run(seed: 4).traceHash)
    }

    private func expectClean(_ report: FaultRun.Report) {
        let violations = report.violations.joined(separator: "\n")
        #expect(
            report.violations.isEmpty,
            """
            Seed \(report.seed) at commit \(SimulationEnvironment.commit): \(violations)
            Replay it with: make sim SEED=\(report.seed)
            """)
    }
}
