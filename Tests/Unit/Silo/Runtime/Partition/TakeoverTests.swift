import Logging
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests how ownership of a partition moves between silos. See `PartitionClaims` for the protocol.
@Suite(.timeLimit(.minutes(5))) struct TakeoverTests {
    private func claimKeys(_ log: MemoryLog) -> [(silo: String, isDeleted: Bool)] {
        log.records(Topics.state).compactMap { record in
            guard case .claim(let silo) = ChangelogKey(record.key ?? []) else { return nil }
            return (silo, record.value == nil)
        }
    }

    @Test func gracefulReleaseNeedsNoFencing() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        try await PartitionBench(log: log, codec: codec, nodeID: "silo-1").serve { bench in
            _ = try await bench.grain("a").send(Add(amount: 1))
        }
        try await PartitionBench(log: log, codec: codec, nodeID: "silo-2").serve {
            (bench: PartitionBench) async throws in
            #expect(try await bench.total("a") == 1)
        }
        #expect(log.epoch(of: "silo-1") == 1, "no other silo initialized silo-1's transactional ID")
        let keys = claimKeys(log)
        #expect(keys.map(\.silo) == ["silo-1", "silo-1", "silo-2", "silo-2"])
        #expect(keys.map(\.isDeleted) == [false, true, false, true])
    }

    @Test func staleClaimsAreFencedBeforeReadingEndOffset() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        // Two silos crashed and left their claims behind, one of them while it was still claiming.
        for silo in ["silo-1", "silo-3"] {
            let claim = PartitionClaim(
                silo: silo, generation: 1, transactionalId: silo, claimedAt: Timestamp(millisecondsSinceEpoch: 0))
            log.append(
                ProducerRecord(
                    topic: Topics.state, partition: 0, key: ChangelogKey.claim(silo: silo).bytes,
                    value: try codec.encode(claim)))
        }
        try await PartitionBench(log: log, codec: codec, nodeID: "silo-2").serve { bench in
            try await bench.idle()
            #expect(log.epoch(of: "silo-1") == 1)
            #expect(log.epoch(of: "silo-3") == 1)
        }
        let deleted = claimKeys(log).filter(\.isDeleted).map(\.silo)
        #expect(Set(deleted) == ["silo-1", "silo-2", "silo-3"])
    }

    /// A network whose silos confirm every release request.
    private struct WillingSilos: SiloNetwork {
        let asked = Locked<[SiloMessage]>([])

        func send(_ request: GrainCallRequest, to silo: String) async throws(OrchestraError) -> GrainCallReply {
            let message = try SiloMessage(request)
            asked.use { $0.append(message) }
            return try ReleaseReply(isReleased: true).reply()
        }
    }

    /// Creates the fencing logic of silo-1 at generation 1,000, with silo-2 in its view.
    private func succession(
        _ log: MemoryLog = MemoryLog(), network: (any SiloNetwork)? = nil
    ) -> (SiloOwnerFencing, Heartbeats) {
        var configuration = SiloConfiguration(nodeID: "silo-1", generation: 1_000)
        configuration.endedGenerations = [999]
        let heartbeats = Heartbeats(
            configuration, sink: log.makeProducer("silo-1"),
            open: { () async throws(KafkaError) in
                log.reader(of: TopicPartition(topic: Topics.silos, partition: 0))
            },
            codec: MemoryCodec(), lease: ServingLease(clocks: .system), logger: quiet)
        let producer = SharedProducer(logger: quiet, on: configuration.executor) { () async throws(KafkaError) in
            log.makeProducer("silo-1")
        }
        let succession = SiloOwnerFencing(
            configuration, producer: producer, heartbeats: heartbeats, network: network, logger: quiet,
            peerStatus: { _ in .present },
            view: { SiloView(version: 1, silos: [SiloView.Silo(id: "silo-2")]) },
            makeProducer: { id throws(KafkaError) in log.makeProducer(id) })
        return (succession, heartbeats)
    }

    @Test func waitsOnlyForLeaseOfPossiblyLiveProcess() async {
        let (succession, _) = succession()
        for over: Int64 in [999, 1_000] { #expect(await succession.leaseLeft(ofGeneration: over) == .zero) }
        for other: Int64? in [998, 1_001, nil] {
            #expect(await succession.leaseLeft(ofGeneration: other) > ServingLease.duration)
        }
    }

    @Test func releaseRequestNamesOwner() async throws {
        let network = WillingSilos()
        let claim = PartitionClaim(
            silo: "silo-2", generation: 7, transactionalId: "silo-2", claimedAt: Timestamp(millisecondsSinceEpoch: 0))
        let clearance = try await succession(network: network).0.revoke(claim, of: 3)
        #expect(clearance == .released)
        let request = ReleaseRequest(partition: 3, requester: "silo-1", generation: 7, owner: "silo-2")
        #expect(network.asked.value == [.release(request)])
    }

    // MARK: Inputs that crash their owners

    @Test func heartbeatOfNewGenerationProvesProcessExited() async throws {
        let log = MemoryLog()
        let (succession, heartbeats) = succession(log)
        #expect(!succession.use { $0.hasEnded("silo-1", generation: 1_000) })
        #expect(succession.use { $0.hasEnded("silo-1", generation: 999) }, "the silo's own history is known")
        #expect(!succession.use { $0.hasEnded("silo-2", generation: 2_000) }, "no heartbeat was read yet")
        #expect(succession.use { $0.hasEnded("silo-3", generation: 1) }, "silo-3 is not in the view")
        let heartbeat = SiloHeartbeat(silo: "silo-2", generation: 2_001, sequence: 1)
        log.append(
            ProducerRecord(
                topic: Topics.silos, partition: 0, key: Bytes("silo-2".utf8), value: try MemoryCodec().encode(heartbeat)
            ))
        let running = Task { await heartbeats.run() }
        try await eventually("the heartbeat is read") { await heartbeats.generations["silo-2"] != nil }
        #expect(succession.use { $0.hasEnded("silo-2", generation: 2_000) }, "silo-2 was restarted")
        #expect(!succession.use { $0.hasEnded("silo-2", generation: 2_001) })
        running.cancel()
        await running.value
    }

    /// Creates a partition with two pending orders, whose previous owners crashed without committing.
    private func benchAfterCrashes(_ suspect: SuspectInput? = nil, ended: Set<String> = ["silo-1"]) throws
        -> PartitionBench
    {
        let log = MemoryLog()
        var succession = log.immediateFencing
        succession.ended = ended
        let bench = try PartitionBench(log: log, nodeID: "silo-2", succession: succession)
        let now = bench.clock.wall
        let progress = PartitionProgress(
            sequence: 4, nextOffsets: [:], lastTime: now, suspects: suspect.map { [$0] } ?? [])
        let claim = PartitionClaim(
            silo: "silo-1", generation: 1, transactionalId: "silo-1", claimedAt: now, position: 0, crashCount: 1)
        for (key, value) in [
            (ChangelogKey.progress, try bench.codec.encode(progress)),
            (.claim(silo: "silo-1"), try bench.codec.encode(claim)),
        ] { log.append(ProducerRecord(topic: Topics.state, partition: 0, key: key.bytes, value: value)) }
        try bench.order("add 1", key: "a")
        try bench.order("add 1", key: "b")
        return bench
    }

    /// Returns the suspected poison messages that each commit recorded.
    private func suspects(_ bench: PartitionBench) throws -> [[String]] {
        try bench.log.records(Topics.state).filter { $0.key == ChangelogKey.progress.bytes }.dropFirst().map {
            try bench.codec.read(PartitionProgress.self, $0).suspects.map { "\($0.input) \($0.crashCount)" }
        }
    }

    @Test func inputsRunIndividuallyAfterOwnersCrash() async throws {
        let bench = try benchAfterCrashes()
        try await bench.serve { bench in
            try await bench.idle()
            #expect(try await [bench.total("a"), bench.total("b")] == [1, 1])
            try bench.order("add 1", key: "a")
            try await eventually("the next order runs normally") { try await bench.total("a") == 2 }
        }
        #expect(try suspects(bench).first == ["orders[0]@0 0"])
        #expect(try suspects(bench).last == [])
        #expect(try !suspects(bench).joined().contains("orders[0]@2 0"))
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test(arguments: [true, false])
    func inputThatCrashesOwnersInIsolationIsDeadLettered(hasEnded: Bool) async throws {
        let suspect = SuspectInput(input: "orders[0]@0", crashCount: 2, silo: "silo-1", generation: 1)
        let bench = try benchAfterCrashes(suspect, ended: hasEnded ? ["silo-1"] : [])
        // A waiting call is served first. That must not clear the suspected poison message.
        let call = Task { try await bench.grain("c").send(Add(amount: 1)) }
        try await eventually("the call waits") { !bench.runtime.withPartition { $0.mailbox.isEmpty } }
        try await bench.serve { bench in
            #expect(try await call.value == 1)
            try await bench.idle()
            // An owner that lost the partition without crashing does not count against the input.
            #expect(try await [bench.total("a"), bench.total("b")] == [hasEnded ? 0 : 1, 1])
        }
        let letters = try bench.deadLetters
        #expect(letters.map(\.offset) == (hasEnded ? [0] : []))
        #expect(letters.allSatisfy { $0.reason.contains("has crashed every silo") })
    }

    /// Restored state is valid only in the epoch in which the partition was claimed.
    @Test func epochEndingDuringRestoreForcesNewClaim() async throws {
        let log = MemoryLog()
        let isAsked = Locked(false)
        let mayContinue = Locked(false)
        let competingClaim = PartitionClaim(
            silo: "silo-0", generation: 1, transactionalId: "silo-0", claimedAt: Timestamp(millisecondsSinceEpoch: 0))
        let bench = try PartitionBench(
            log: log,
            succession: TestOwnerFencing { _ in
                isAsked.use { $0 = true }
                while !mayContinue.value, !Task.isCancelled { await Task.yield() }
                return .released
            })
        log.blockCommits(true)
        try await bench.serve { bench in
            try await eventually("the claim is in flight") { log.blockedCommits == 1 }
            // A competing claim that appears during this commit is fenced during the restore.
            try log.append(
                ProducerRecord(
                    topic: Topics.state, partition: 0, key: ChangelogKey.claim(silo: competingClaim.silo).bytes,
                    value: bench.codec.encode(competingClaim)))
            log.blockCommits(false)
            try await eventually("the restore has started") { isAsked.value && bench.lifecycleState == .restoring }
            #expect(claimKeys(log).count { $0.silo == "silo-1" } == 1)
            await bench.runtime.endEpoch(.closed("the epoch has ended"))
            mayContinue.use { $0 = true }
            try await bench.idle()
            let own = claimKeys(log).filter { $0.silo == "silo-1" }
            // The second claim follows the revocation of the competitor, and the third belongs to the new epoch.
            #expect(
                own.map(\.isDeleted) == [false, false, false], "the partition is claimed again before it is served")
        }
    }

    /// A commit that deletes the previous owner's claim may be in flight. It must not delete a new claim by that silo.
    @Test func abandonedTakeoverReleasesOnlyAfterLastCommit() async throws {
        let bench = try PartitionBench()
        bench.log.blockCommits(true)
        var configuration = SiloConfiguration(nodeID: "silo-1", generation: 1)
        configuration.partitionCount = 1
        var liveness = SiloLiveness(start: .now)
        for silo in ["silo-1", "silo-2"] { liveness.recordHeartbeat(silo, at: .now) }
        let partitions = SiloPartitions(
            configuration, logger: bench.runtime.context.logger, liveness: { [liveness] in liveness },
            canCommit: { true }, hasOutlasted: { _ in true }, make: { _ in bench.runtime })
        // Use unstructured tasks, because both must keep running while the test inspects them.
        let running = Task { await partitions.run() }
        await partitions.follow(SiloView(version: 1, silos: [SiloView.Silo(id: "silo-1")]))
        try await eventually("the claim is in flight") { bench.log.blockedCommits == 1 }
        await partitions.follow(SiloView(version: 2, silos: [SiloView.Silo(id: "silo-2")]))
        let isReleased = Locked(false)
        let release = Task {
            let end = ContinuousClock.now + .seconds(20)
            while await !partitions.release(ReleaseRequest(partition: 0, requester: "silo-2", owner: "silo-1")) {
                guard ContinuousClock.now < end else { return }
                try? await Task.sleep(for: .milliseconds(1))
            }
            isReleased.use { $0 = true }
        }
        // Yield long enough that a release that does not wait for the commit would finish.
        for _ in 0..<1_000 { await Task.yield() }
        #expect(!isReleased.value)
        bench.log.blockCommits(false)
        await release.value
        #expect(isReleased.value)
        await partitions.close()
        await running.value
    }

    @Test func newClaimOfFencedSiloIsFencedAgain() {
        var claims = PartitionClaims()
        let claim = { (silo: String) in
            PartitionClaim(
                silo: silo, generation: 1, transactionalId: "id-\(silo)",
                claimedAt: Timestamp(millisecondsSinceEpoch: 0))
        }
        claims.apply(claim("b"), of: "b", at: 1)
        claims.apply(claim("a"), of: "a", at: 2)
        #expect(claims.previousOwners(of: "a").map(\.transactionalId) == ["id-b"])
        claims.didRevoke("b")
        #expect(claims.previousOwners(of: "a").isEmpty)
        claims.apply(claim("b"), of: "b", at: 5)
        #expect(claims.previousOwners(of: "a").map(\.silo) == ["b"], "b claimed again with a new producer epoch")
        #expect(claims.latest?.silo == "b")
        claims.apply(nil, of: "b", at: 6)
        #expect(claims.previousOwners(of: "a").isEmpty)
        #expect(claims.latest?.silo == "a")
    }

    /// Three silos each believe that they own both partitions, and restart repeatedly. Orders arrive throughout, and
    /// any step may be delayed. Each order must be applied exactly once.
    @Test(arguments: 1...12)
    func competingOwnersApplyOrdersExactlyOnce(seed: UInt64) async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let clock = TestClock()
        let random = Locked(SeededGenerator(seed: seed))
        log.setOperationHook {
            for _ in 0..<random.use({ Int.random(in: 0...6, using: &$0) }) { await Task.yield() }
        }
        let count = 300
        let isOver = Locked(false)
        try await withThrowingTaskGroup(of: Void.self) { (group: inout ThrowingTaskGroup<Void, any Error>) in
            for name in ["silo-1", "silo-2", "silo-3"] {
                group.addTask {
                    var generation: Int64 = 0
                    while !isOver.value {
                        generation += 1
                        let life = random.use { Int64.random(in: 1...40, using: &$0) }
                        let silo = try CompetingSilo(name, generation: generation, log: log, codec: codec, clock: clock)
                        try await silo.run(for: .milliseconds(life))
                    }
                }
            }
            let feeder = try PartitionBench(log: log, codec: codec, clock: clock, partitionCount: 2)
            for number in 0..<count {
                try feeder.order("add 1", key: "k\(number % 7)")
                if number % 10 == 0 { try await Task.sleep(for: .milliseconds(2)) }
            }
            isOver.use { $0 = true }
            try await group.waitForAll()
        }
        let last = try CompetingSilo("silo-4", generation: 1, log: log, codec: codec, clock: clock)
        let total = try await last.totalWhenIdle(keys: 7)
        #expect(total == count, "seed \(seed)")
    }
}

/// A silo with two partitions that uses an in-memory log.
private final class CompetingSilo: Sendable {
    private let producer: SharedProducer
    private let partitions: [PartitionBench]

    init(_ name: String, generation: Int64, log: MemoryLog, codec: MemoryCodec, clock: TestClock) throws {
        let producer = SharedProducer(logger: quiet, on: QueueExecutor.tests) { log.makeProducer(name) }
        self.producer = producer
        partitions = try (0..<2).map { partition in
            try PartitionBench(
                log: log, codec: codec, clock: clock, partitionCount: 2, partition: partition, nodeID: name,
                producer: producer,
                generation: generation)
        }
        let runtimes = partitions.map(\.runtime)
        producer.use { producer in
            producer.onEndOfEpoch { error in
                for runtime in runtimes { runtime.use { $0.endEpoch(error) } }
            }
        }
    }

    /// Serves the partitions for the given duration, unless another silo fences this one.
    func run(for duration: Duration) async throws {
        try await serve { try await Task.sleep(for: duration) }
    }

    func totalWhenIdle(keys: Int) async throws -> Int {
        let total = Locked(0)
        try await serve {
            for partition in self.partitions { try await partition.idle() }
            for number in 0..<keys {
                let key = "k\(number)"
                let owner = Int(self.partitions[0].partitioner.partition(forKey: key))
                let value = try await self.partitions[owner].total(key)
                total.use { $0 += value }
            }
        }
        return total.value
    }

    private func serve(_ body: () async throws -> Void) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { await self.producer.run() }
            let result = await withTaskGroup(of: Void.self) { loops in
                for partition in partitions { loops.addTask { await partition.runtime.run() } }
                defer { for partition in partitions { partition.runtime.use { $0.drain() } } }
                do {
                    try await body()
                    return Result<Void, any Error>.success(())
                } catch {
                    return .failure(error)
                }
            }
            await producer.end()
            try result.get()
        }
    }
}
