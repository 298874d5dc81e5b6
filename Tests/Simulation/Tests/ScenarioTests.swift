import OrchestraCore
import OrchestraMembership
import OrchestraSimulation
import Testing

/// Checks the membership guarantees in specific failure scenarios, most with several seeds. Other suites run the same
/// scenarios with real processes.
@Suite struct ScenarioTests {
    static let seeds: [UInt64] = Array(1...5)

    private func cluster(_ count: Int, seed: UInt64) -> (SimulatedCluster, InvariantChecker) {
        let cluster = SimulatedCluster(nodeCount: count, seed: seed)
        let checker = InvariantChecker(nodeCount: count)
        cluster.observer = checker
        for node in 0..<count { cluster.start(node, generation: 1, seeds: [0, 1]) }
        let agreed = cluster.run(until: 10_000_000) { $0.isAgreed }
        #expect(agreed, "seed \(seed): the cluster did not form within ten seconds")
        cluster.run(until: cluster.time + 2_000_000 + Int64(seed) * 137_000)
        return (cluster, checker)
    }

    /// Returns the microseconds until every other running node has removed the victim from its view, or `nil` after 60
    /// seconds.
    private func timeUntilGone(_ victim: Int, in cluster: SimulatedCluster) -> Int64? {
        let start = cluster.time
        let id = cluster.nodes[victim].id
        let gone = cluster.run(until: start + 60_000_000) { cluster in
            cluster.nodes.indices.allSatisfy { node in
                node == victim || cluster.nodes[node].state != .running
                    || !cluster.nodes[node].membership.view.silos.contains { $0.id == id }
            }
        }
        return gone ? cluster.time - start : nil
    }

    @Test(arguments: seeds) func evictsKilledProcessWithinOneSecond(seed: UInt64) throws {
        let (cluster, checker) = cluster(5, seed: seed)
        cluster.crash(3)
        let time = try #require(timeUntilGone(3, in: cluster))
        #expect(time <= 1_000_000)
        #expect(checker.violations.isEmpty)
    }

    @Test(arguments: seeds) func evictsStoppedProcessWithinThreeAndAHalfSeconds(seed: UInt64) throws {
        let (cluster, checker) = cluster(5, seed: seed)
        cluster.stall(3)
        let time = try #require(timeUntilGone(3, in: cluster))
        #expect(time <= 3_500_000)
        #expect(checker.violations.isEmpty)
    }

    @Test(arguments: seeds) func twoSecondPauseCausesNoEvictions(seed: UInt64) {
        let (cluster, checker) = cluster(5, seed: seed)
        cluster.stall(3)
        cluster.call(at: cluster.time + 2_000_000) { $0.resume(3) }
        cluster.run(until: cluster.time + 20_000_000)
        #expect(cluster.isAgreed)
        #expect(checker.deaths == 0)
        #expect(checker.violations.isEmpty)
    }

    @Test(arguments: seeds) func rollingRestartCausesNoDeaths(seed: UInt64) {
        let (cluster, checker) = cluster(5, seed: seed)
        for node in 0..<5 {
            cluster.injectEvent(node, .leave)
            cluster.run(until: cluster.time + 1_000_000)
            cluster.start(node, generation: UInt64(10 + node), seeds: [0, 1])
            let back = cluster.run(until: cluster.time + 5_000_000) { $0.isAgreed }
            #expect(back, "seed \(seed): node \(node) did not rejoin")
        }
        #expect(checker.deaths == 0)
        #expect(checker.violations.isEmpty)
    }

    /// The restarted seeds know only each other but respond to every probe, so no node is declared dead. Every node
    /// also has some neighbours with a matching digest, so consecutive mismatches do not trigger a synchronisation.
    @Test(arguments: seeds, [4, 5, 12]) func seedsThatRestartTogetherRejoinQuickly(seed: UInt64, count: Int) {
        let (cluster, checker) = cluster(count, seed: seed)
        for node in [0, 1] {
            cluster.crash(node)
            cluster.start(node, generation: 2, seeds: [0, 1])
        }
        let agreed = cluster.run(until: cluster.time + 2_000_000) { $0.isAgreed }
        #expect(agreed, "Live members known to each node: \(cluster.nodes.map(\.membership.table.liveCount))")
        #expect(checker.violations.isEmpty)
    }

    @Test(arguments: seeds) func twoMinutePartitionHealsAutomatically(seed: UInt64) {
        let (cluster, checker) = cluster(6, seed: seed)
        checker.disturbedAt = Array(repeating: .max / 2, count: 6)
        for node in 0..<3 { cluster.network.group[node] = 1 }
        cluster.run(until: cluster.time + 120_000_000)
        for node in 0..<6 { #expect(cluster.nodes[node].membership.table.liveSiloCount == 3) }
        cluster.network.heal()
        let healed = cluster.run(until: cluster.time + 35_000_000) { $0.isAgreed }
        #expect(healed, "seed \(seed): no agreement 35 s after the partition")
        #expect(checker.violations.isEmpty)
    }

    /// A node with heavy inbound loss is evicted repeatedly. After each rejoin it knows only a few members and
    /// underestimates the cluster's size. Seed 5 covers a regression in which its unconfirmed deaths of two members
    /// spread to the whole cluster.
    @Test func lossyNodeCausesNoEvictionsOfHealthyNodes() {
        let cluster = SimulatedCluster(nodeCount: 10, seed: 5)
        var random = SeededGenerator(seed: 5 ^ 0x1a)
        let impaired = random.below(10)
        let recorder = EvictionRecorder(except: impaired)
        cluster.observer = recorder
        cluster.startTogether(10)
        cluster.run(until: 5_000_000)
        cluster.network.lossIn[impaired] = 0.8
        cluster.run(until: 125_000_000)
        #expect(recorder.impairedEvictions > 2, "the loss must be bad enough for evictions")
        #expect(recorder.falseEvictions.isEmpty)
    }

    /// When one of two silos dies, no second silo can confirm the death. Each node must declare it independently,
    /// including nodes that learn of the suspicion late.
    @Test(arguments: seeds) func clientsOfTwoSilosAgreeThatOneHasDied(seed: UInt64) {
        let cluster = SimulatedCluster(nodeCount: 20, seed: seed)
        cluster.startTogether(20) { $0 < 2 ? .silo : .agent }
        cluster.run(until: 3_000_000)
        for node in 10..<20 { cluster.network.group[node] = 1 }
        cluster.run(until: cluster.time + 1_000_000)
        cluster.vanish(0)
        cluster.run(until: cluster.time + 2_000_000)
        cluster.network.heal()
        let agreed = cluster.run(until: cluster.time + 35_000_000) { cluster in
            (1..<20).allSatisfy { node in
                let table = cluster.nodes[node].membership.table
                return table.liveCount == 19 && table.liveSiloCount == 1
            }
        }
        #expect(agreed, "seed \(seed): \((1..<20).map { cluster.nodes[$0].membership.table.liveCount })")
    }

    @Test func tenSimultaneousCrashesCauseAtMostTwoViewChanges() {
        let cluster = SimulatedCluster(nodeCount: 100, seed: 9)
        cluster.startTogether(100)
        cluster.run(until: 4_000_000)
        let before = cluster.nodes[50].membership.view.version
        for node in 0..<10 { cluster.vanish(node * 7) }
        cluster.run(until: cluster.time + 12_000_000)
        #expect(cluster.nodes[50].membership.view.silos.count == 90)
        #expect(cluster.nodes[50].membership.view.version <= before + 2)
    }
}
