import OrchestraCore
import OrchestraKafka
import OrchestraMembership
import OrchestraPlacement
import OrchestraSilo

/// One seeded simulation run.
///
/// A small cluster of real silos runs under load against a model of Kafka while faults are injected. All faults are
/// then repaired, and the cluster must converge.
package final class OwnershipRun {
    package struct Report: Sendable {
        package var seed: UInt64
        package var siloCount: Int
        package var partitionCount: Int32
        package var traceHash: UInt64
        package var violations: [String]
        /// The time from the end of the faults until every partition was served by its assigned owner, in microseconds.
        package var healing: Int64
        package var jobs: Int
        package var operations: Int
        package var commits: Int
        package var changesOfOwner: Int
        package var initializations: Int
        /// The number of responses from in-memory grains. `boardChanges` is the number of lost activations.
        package var boardAnswers: Int
        package var boardChanges: Int
        package var faults: [String: Int]
    }

    /// The maximum time for the cluster to converge after the faults end, in microseconds.
    static let healingBound: Int64 = 40_000_000

    let world: VirtualWorld
    let kafka: ModelKafka
    let network: ModelNetwork
    let gossip: any Gossip
    let workload: Workload
    let checker: CommitChecker
    let settings: OwnershipSettings
    let names: [String]
    /// Every process that has been started, including those that have exited.
    private(set) var processes: [SiloProcess] = []
    var faults: [String: Int] = [:]
    /// The local stores. Runs with even seeds have none.
    private let disks: SimulatedDisks?
    private var isHealing = false
    private var lastGeneration: Int64 = 1_000

    init(seed: UInt64, trace: ((String) -> Void)? = nil) throws {
        world = VirtualWorld(seed: seed)
        world.trace = trace
        disks = seed % 2 == 0 ? nil : SimulatedDisks(seed: seed)
        var settings = OwnershipSettings()
        settings.siloCount = 3 + world.random.below(world.random.below(4) == 0 ? 5 : 2)
        settings.partitionCount = Int32(world.random.below(4) == 0 ? 4 + world.random.below(13) : 4)
        settings.standbys = world.random.below(3)
        settings.idleTime = [.milliseconds(400), .seconds(4), .seconds(900)][world.random.below(3)]
        self.settings = settings
        kafka = ModelKafka(in: world)
        network = ModelNetwork(in: world)
        workload = try Workload(settings: settings, network: network, kafka: kafka, keyCount: 3 + world.random.below(6))
        checker = CommitChecker(settings.codec, workload.history)
        names = (0..<settings.siloCount).map { "node-\($0)" }
        gossip = world.happens(0.2) ? RealGossip(names, world) : ModelGossip(names, network)
        kafka.onStable = { [checker] in checker.check($0) }
        kafka.onInitialize = { [weak self] id, host in self?.checkFence(of: id, by: host) }
        kafka.abortRate = world.happens(0.3) ? 0.03 : 0
        kafka.lossRate = world.happens(0.3) ? 0.02 : 0
    }

    /// Runs one seed. `revivesExpiredIDs` lets producers continue after their transactional id has expired, which is
    /// unsafe.
    package static func run(
        seed: UInt64, revivesExpiredIDs: Bool = false, trace: ((String) -> Void)? = nil
    ) throws -> Report {
        let run = try OwnershipRun(seed: seed, trace: trace)
        run.kafka.producersReviveExpiredIDs = revivesExpiredIDs
        defer { run.disks?.delete() }
        try run.begin()
        run.injectFaults()
        let healing = run.heal()
        run.end()
        let history = run.workload.history
        return Report(
            seed: seed, siloCount: run.settings.siloCount, partitionCount: run.settings.partitionCount,
            traceHash: run.world.traceHash, violations: history.violations, healing: healing,
            jobs: run.world.jobCount, operations: history.operations, commits: run.checker.commits,
            changesOfOwner: run.checker.changesOfOwner, initializations: run.kafka.initializations,
            boardAnswers: run.workload.boards.answers, boardChanges: run.workload.boards.changes,
            faults: run.faults.merging(run.disks?.faults ?? [:], uniquingKeysWith: +))
    }

    /// Runs a range of seeds on `parallel` dedicated threads.
    package static func run(seeds: ClosedRange<UInt64>, parallel: Int) async throws -> [Report] {
        let reports = try await withThrowingTaskGroup(of: [Report].self) { group in
            for first in 0..<parallel {
                group.addTask {
                    try await onThread {
                        try stride(from: seeds.lowerBound + UInt64(first), through: seeds.upperBound, by: parallel).map
                        {
                            try OwnershipRun.run(seed: $0)
                        }
                    }
                }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
        return reports.sorted { $0.seed < $1.seed }
    }

    // MARK: Processes

    /// Starts a process with the given name. An older process with that name may still be running.
    @discardableResult
    func spawn(_ name: String) -> SiloProcess? {
        lastGeneration = max(lastGeneration + 1, 1_000 + world.time / 1_000)
        let host = VirtualHost(name, in: world, drift: world.between(-10_000, 10_000))
        let holder = Holder(gossip)
        // Half of the time, the process reuses its predecessor's data directory and so knows whether it has exited.
        let ended = network.processes[name].flatMap { !$0.isUp && world.happens(0.5) ? $0.generation : nil }
        guard
            let process = try? SiloProcess(
                name, generation: lastGeneration, endedGeneration: ended, on: host, kafka: kafka,
                network: network.link(from: host),
                settings: settings, stores: disks?.stores(for: name),
                leaving: { _ in if let process = holder.process { holder.gossip.leaving(process) } }
            )
        else { return nil }
        holder.process = process
        process.onEnd = { [weak self, unowned process] in self?.ended(process) }
        processes.append(process)
        network.processes[name] = process
        world.log("\(name) starts with generation \(lastGeneration)")
        process.start()
        gossip.started(process)
        return process
    }

    /// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
    private final class Holder: @unchecked Sendable {
        let gossip: any Gossip
        weak var process: SiloProcess?

        init(_ gossip: any Gossip) { self.gossip = gossip }
    }

    private func ended(_ process: SiloProcess) {
        guard !process.host.isDead else { return }
        world.log("\(process.name) has exited")
        gossip.ended(process)
        process.kill()
    }

    func kill(_ process: SiloProcess) {
        guard process.isUp else { return }
        world.log("\(process.name) is killed")
        gossip.killed(process)
        process.kill()
    }

    // MARK: Phases

    private func begin() throws {
        for name in names where name != names.last || world.happens(0.7) {
            world.after(world.between(0, 1_500_000)) { self.spawn(name) }
        }
        world.run(until: 1_000_000)
        workload.start(clients: 3 + world.random.below(3))
        world.run(until: world.between(2_000_000, 4_000_000))
    }

    private func injectFaults() {
        let end = world.time + 14_000_000
        while world.time < end, !world.isEndless {
            inject(until: min(end, world.time + world.between(300_000, 8_000_000)))
            world.run(until: min(end, world.time + world.between(200_000, 2_500_000)))
        }
    }

    /// Repairs all faults, and returns the time that the cluster took to converge.
    private func heal() -> Int64 {
        world.log("All faults are repaired")
        let start = world.time
        isHealing = true
        kafka.isDown = false
        kafka.extraLatency = 0
        kafka.abortRate = 0
        kafka.lossRate = 0
        network.cuts = []
        gossip.heal()
        for process in processes where !process.host.isDead {
            process.host.isCutFromKafka = false
            if process.host.isPaused {
                process.host.resume()
                gossip.resumed(process)
            }
            if process.isLeaving || network.processes[process.name] !== process { kill(process) }
        }
        kafka.wakeAllReaders()
        for name in names where network.processes[name]?.isUp != true { spawn(name) }
        world.run(until: start + 500_000)
        let isSettled = world.run(until: start + Self.healingBound) { self.isSettled }
        let healing = world.time - start
        if !isSettled { workload.history.violation("The cluster did not converge: \(unsettled)") }
        return healing
    }

    private func end() {
        workload.stop()
        finish("Clients are still waiting for responses")
        workload.checkTotals()
        finish("Final totals could not be read")
        checkReceipts()
        // Decisions made during the faults may still take effect. After that, no partition may move.
        world.run(until: world.time + 6_000_000)
        let initializations = kafka.initializations
        let changes = checker.changesOfOwner
        world.run(until: world.time + 4_000_000)
        if checker.changesOfOwner != changes { workload.history.violation("Partitions keep moving") }
        if !isSettled { workload.history.violation("The cluster diverged again: \(unsettled)") }
        checkSequences()
        if kafka.initializations != initializations { workload.history.violation("Silos keep fencing each other") }
        if world.isEndless { workload.history.violation("The run exceeded the job limit") }
        for process in processes where !process.host.isDead { process.kill() }
        world.run(until: world.time + 1_000_000)
    }

    /// Checks that a silo is not fenced while its heartbeats keep reaching Kafka.
    ///
    /// The decision to fence may be several seconds old, so the silence does not have to come immediately before the
    /// fence.
    private func checkFence(of id: String, by host: VirtualHost) {
        guard id != SiloProcess.transactionalID(of: host.name) else { return }
        let times = (kafka.heartbeats[id] ?? []) + [world.time]
        let pauses = zip(times, times.dropFirst()).filter { $1 > world.time - 15_000_000 }.map { $1 - $0 }
        if times.count > 1, pauses.allSatisfy({ $0 < 2_900_000 }) {
            workload.history.violation("\(host.name) fenced \(id), whose heartbeats never stopped")
        }
    }

    /// Checks that every owner's state in memory matches the last commit.
    private func checkSequences() {
        for process in processes where process.isUp {
            for report in process.silo.assumeIsolated({ $0.partitionReports }) where report.state == "serving" {
                let committed = checker.sequence(of: report.partition)
                guard report.sequence != committed else { continue }
                workload.history.violation(
                    "\(process.name) has commit \(report.sequence) of partition \(report.partition), not \(committed)")
            }
        }
    }

    private func finish(_ message: String) {
        guard !world.run(until: world.time + 15_000_000, stopWhen: { self.workload.running == 0 }) else { return }
        workload.history.violation("\(message): \(workload.running)")
    }

    // MARK: Final checks

    private var placement: Placement {
        Placement(partitionCount: settings.partitionCount, candidates: names.map { PlacementCandidate(id: $0) })
    }

    /// Whether every partition is served by its assigned owner and by no other silo.
    var isSettled: Bool { unsettled.isEmpty }

    private var unsettled: String {
        var servers: [Int32: [String]] = [:]
        var others: [String] = []
        for process in processes where !process.host.isDead {
            for report in process.silo.assumeIsolated({ $0.partitionReports }) {
                if report.state == "serving" {
                    servers[report.partition, default: []].append(process.name)
                } else if report.isAssigned {
                    others.append("\(report.partition) is \(report.state) at \(process.name)")
                }
            }
            if let failure = process.failure { others.append("\(process.name) has failed: \(failure)") }
        }
        let placement = placement
        let wrong = (0..<settings.partitionCount).filter { servers[$0] != placement.owner(of: $0).map { [$0] } }
        guard !wrong.isEmpty else { return "" }
        let found = wrong.map { "\($0) by \(servers[$0] ?? []), not \(placement.owner(of: $0) ?? "")" }
        return (found + others).joined(separator: "; ")
    }

    /// Checks that each order produced exactly one receipt.
    private func checkReceipts() {
        var count = 0
        var seen: Set<Bytes> = []
        for partition in 0..<settings.partitionCount {
            let log = kafka.partition(TopicPartition(topic: "receipts", partition: partition))
            for entry in log.entries {
                guard case .record(let record, let transaction?) = entry, transaction.verdict == .committed,
                    let value = record.value
                else { continue }
                count += 1
                if !seen.insert(value).inserted { workload.history.violation("An order produced two receipts") }
            }
        }
        let expected = workload.receiptsExpected
        if count != expected { workload.history.violation("\(count) receipts for \(expected) orders") }
    }
}
