import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraSilo
import OrchestraTestSupport
import OrchestraTesting
import Testing

/// Tests orderly cooperation between several silos in one process, against a real broker and schema registry.
/// The system tests cover process crashes.
@Suite(.serialized, .timeLimit(.minutes(5))) struct SeveralSilosTests {
    private static let keys = (0..<32).map { "k\($0)" }

    private func serving(_ silos: Silo...) -> [Set<Int32>] {
        silos.map { silo in Set(silo.use { $0.partitionReports }.filter { $0.state == "serving" }.map(\.partition)) }
    }

    private func add(_ silo: Silo, _ keys: [String] = keys) async throws {
        for key in keys {
            _ = try await OrchestraClient(handler: silo).grain(Counter.self, key: key).send(Add(amount: 1))
        }
    }

    private func expectTotals(_ total: Int, on silo: Silo, comment: Comment? = nil) async throws {
        for key in Self.keys {
            let value = try await OrchestraClient(handler: silo).grain(Counter.self, key: key).query(Total()).value
            #expect(value == total, comment)
        }
    }

    @Test func partitionsAreDistributedAndAnySiloRoutesCalls() async throws {
        try await LocalCluster.run { cluster in
            let group = SiloGroup(cluster)
            let first = try group.makeSilo("silo-1")
            let second = try group.makeSilo("silo-2")
            try await group.serve("silo-1", silo: first) {
                await first.waitUntilReady()
                #expect(serving(first) == [Set(0..<8)], "the only silo owns every partition")
                try await add(first)
                try await group.serve("silo-2", silo: second) {
                    try await eventually("silo-2 has its share") {
                        let shares = serving(first, second)
                        return !shares[1].isEmpty && shares[0].count + shares[1].count == 8
                    }
                    let shares = serving(first, second)
                    #expect(shares[0].isDisjoint(with: shares[1]))
                    try await add(second)
                    try await add(first)
                    try await expectTotals(3, on: first)
                    try await expectTotals(3, on: second)
                }
                try await eventually("silo-1 owns every partition again") { serving(first) == [Set(0..<8)] }
                try await expectTotals(3, on: first)
            }
        }
    }

    /// Turns on both silos read a grain that one of them owns.
    @Test func turnsReadGrainsOfOtherSilos() async throws {
        try await LocalCluster.run { cluster in
            let group = SiloGroup(cluster)
            let grains: [any Grain.Type] = [Counter.self, Reader.self]
            let first = try group.makeSilo("silo-1", grains: grains)
            let second = try group.makeSilo("silo-2", grains: grains)
            try await group.serve("silo-1", silo: first) {
                try await group.serve("silo-2", silo: second) {
                    try await eventually("the partitions are spread") {
                        serving(first, second).allSatisfy { $0.count >= 3 }
                    }
                    _ = try await OrchestraClient(handler: first).grain(Counter.self, key: "hub").send(Add(amount: 9))
                    for key in Self.keys {
                        let reader = try OrchestraClient(handler: second).grain(Reader.self, key: key)
                        #expect(try await reader.send(Reader.Look(key: "hub")) == 9)
                    }
                }
            }
        }
    }

    @Test func silosAreStandbysForPartitionsTheyDoNotOwn() async throws {
        try await LocalCluster.run { cluster in
            let group = SiloGroup(cluster)
            let first = try group.makeSilo("silo-1")
            let second = try group.makeSilo("silo-2")
            try await group.serve("silo-1", silo: first) {
                try await group.serve("silo-2", silo: second) {
                    try await eventually("each silo follows the other's partitions") {
                        let reports = await first.partitionReports + second.partitionReports
                        return reports.count { $0.state == "serving" } == 8
                            && reports.count { $0.state == "following" } == 8
                    }
                }
            }
        }
    }

    /// Both silos are asked to hand off their partitions at the same time.
    @Test func notAllSilosCanBeDrained() async throws {
        try await LocalCluster.run { cluster in
            let group = SiloGroup(cluster)
            let first = try group.makeSilo("silo-1")
            let second = try group.makeSilo("silo-2")
            try await group.serve("silo-1", silo: first) {
                try await group.serve("silo-2", silo: second) {
                    try await eventually("the partitions are spread") {
                        serving(first, second).allSatisfy { !$0.isEmpty } && first.use { $0.isReady }
                            && second.use { $0.isReady }
                    }
                    func drain(_ silo: Silo, _ name: String) async -> OrchestraError.Code? {
                        do throws(OrchestraError) {
                            _ = try await silo.handle(SiloMessage.drain(silo: name).request(timeLeft: .seconds(5)))
                            return nil
                        } catch {
                            return error.code
                        }
                    }
                    async let one = drain(first, "silo-1")
                    async let other = drain(second, "silo-2")
                    #expect(await [one, other].contains(.conflict))
                    try await eventually("every partition is served") {
                        serving(first, second).reduce(0) { $0 + $1.count } == 8
                    }
                    try await add(first, Self.keys)
                }
            }
        }
    }

    /// Each side of a split gossip network considers the other dead, but both can still reach Kafka.
    @Test func aSplitGossipNetworkMovesNothing() async throws {
        try await LocalCluster.run { cluster in
            let group = SiloGroup(cluster)
            let first = try group.makeSilo("silo-1")
            let second = try group.makeSilo("silo-2")
            try await group.serve("silo-1", silo: first) {
                try await group.serve("silo-2", silo: second) {
                    try await eventually("the partitions are spread") {
                        serving(first, second).reduce(0) { $0 + $1.count } == 8 && first.use { $0.isReady }
                            && second.use { $0.isReady }
                    }
                    let before = serving(first, second)
                    group.cut("silo-1", "silo-2")
                    group.show(["silo-1"], to: "silo-1")
                    group.show(["silo-2"], to: "silo-2")
                    // Wait longer than any silo would before taking over. No partition may move.
                    try await Task.sleep(for: SiloLiveness.absence + .seconds(1))
                    #expect(serving(first, second) == before, "a silo that still commits keeps its partitions")
                    let partitioner = try Partitioner(partitionCount: 8)
                    let own = Self.keys.filter { before[0].contains(partitioner.partition(forKey: $0)) }
                    try await add(first, own)
                }
            }
        }
    }

    /// Silos join and leave while events arrive.
    @Test func rebalancingUnderLoadProcessesEventsExactlyOnce() async throws {
        try await LocalCluster.run { cluster in try await move(rounds: 4, keys: 12, count: 600, cluster) }
    }

    private func move(rounds: Int, keys: Int, count: Int, _ cluster: LocalCluster) async throws {
        try await cluster.codec.register(AgentTask.self, subject: "orders-value")
        let group = SiloGroup(cluster)
        try await withThrowingTaskGroup(of: Void.self) { (tasks: inout ThrowingTaskGroup<Void, any Error>) in
            let taken = Locked(0)
            for round in 1...rounds {
                let name = "silo-\(round)"
                let silo = try group.makeSilo(name, partitionCount: 2)
                tasks.addTask {
                    try await group.serve(name, silo: silo) {
                        await silo.waitUntilReady()
                        // Each silo leaves after its share of the events. The last one stays until the end.
                        let goal: Int = round == rounds ? count : count * round / (rounds + 1)
                        try await eventually("\(goal) events are processed") {
                            let total = await total(keys, silo)
                            taken.use { $0 = max($0, total) }
                            return total >= goal
                        }
                    }
                }
                if round == 1 {
                    await silo.waitUntilReady()
                    tasks.addTask { try await sendReceipts(count, keys: keys, cluster) }
                }
                // Start the next silo while this one is still processing events.
                try await eventually("the earlier silos' events are processed") {
                    taken.value >= count * (round - 1) / (rounds + 1)
                }
            }
            try await tasks.waitForAll()
        }
        let published = try await cluster.count("receipts", partitions: 2)
        #expect(published == count, "each event is processed and published once")
    }

    private func sendReceipts(_ count: Int, keys: Int, _ cluster: LocalCluster) async throws {
        let partitioner = try Partitioner(partitionCount: 2)
        let producer = try Producer(cluster.kafka, logger: cluster.logger)
        for number in 0..<count {
            let key = "k\(number % keys)"
            _ = try await producer.send(
                ProducerRecord(
                    topic: "orders", partition: partitioner.partition(forKey: key), key: Bytes(key.utf8),
                    value: try cluster.codec.encode(order("receipt 1", key: key))))
        }
        await producer.close(timeout: .seconds(5))
    }

    private func total(_ keys: Int, _ silo: Silo) async -> Int {
        var total = 0
        for key in 0..<keys {
            // A counter that cannot be queried counts as zero.
            let counter = try? OrchestraClient(handler: silo).grain(Counter.self, key: "k\(key)")
            total += (try? await counter?.query(Total()))?.value ?? 0
        }
        return total
    }
}
