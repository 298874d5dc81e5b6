import Logging
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests a complete silo against an in-memory log.
@Suite(.timeLimit(.minutes(5))) struct WholeSiloTests {
    private func heartbeat(generation: Int64, _ codec: MemoryCodec) throws -> ProducerRecord {
        ProducerRecord(
            topic: Topics.silos, partition: 0, key: Bytes("silo-1".utf8),
            value: try codec.encode(SiloHeartbeat(silo: "silo-1", generation: generation, sequence: 1)),
            headers: ClusterMark.headers(of: ClusterNames()))
    }

    /// The previous process left a heartbeat and a claim with a higher generation than this process has.
    @Test func predecessorWithFastClockDoesNotSupersedeSilo() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let recorder = LogRecorder()
        log.append(try heartbeat(generation: 9, codec))
        let claim = PartitionClaim(
            silo: "silo-1", generation: 9, transactionalId: "orchestra.silo.silo-1",
            claimedAt: Timestamp(millisecondsSinceEpoch: 0))
        log.append(
            ProducerRecord(
                topic: Topics.state, partition: 0, key: ChangelogKey.claim(silo: "silo-1").bytes,
                value: try codec.encode(claim)))
        let silo = try Silo.inMemory(log, codec: codec, logger: recorder.logger)
        try await silo.serve {
            try await eventually("the silo is ready") { await silo.isReady }
            let counter = try OrchestraClient(handler: silo).grain(Counter.self, key: "a")
            #expect(try await counter.send(Add(amount: 1)) == 1)
            log.append(try heartbeat(generation: 11, codec))
            try await eventually("the silo detects its real successor") {
                recorder.count(of: "Another process runs under this silo's name, so this process stops committing") == 1
            }
        }
    }

    /// Otherwise two processes with the same name would fence each other forever.
    @Test func supersededProcessDoesNotReinitializeProducer() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let recorder = LogRecorder()
        let silo = try Silo.inMemory(log, codec: codec, logger: recorder.logger)
        try await silo.serve {
            await silo.waitUntilReady()
            let id = "orchestra.silo.silo-1"
            #expect(log.epoch(of: id) == 1)
            log.append(try heartbeat(generation: 2, codec))
            try await eventually("the silo detects its successor") {
                recorder.count(of: "Another process runs under this silo's name, so this process stops committing") == 1
            }
            // The successor initializes the transactional ID. The older process finds out on its next command.
            log.fence(id)
            let counter = try OrchestraClient(handler: silo).grain(Counter.self, key: "a")
            let late = await code { _ = try await counter.send(Add(amount: 1)) }
            #expect(late == .outcomeUnknown)
            try await eventually("the silo's takeover attempts have failed") {
                recorder.count(of: "Could not take over the partition yet") >= 3
            }
            #expect(log.epoch(of: id) == 2, "the epoch is still the successor's")
        }
    }

    /// Starting the newer process fences the older one, which does not notice until its next heartbeat.
    @Test func fencedPredecessorDoesNotServeStaleReads() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let elder = try Silo.inMemory(log, codec: codec) { $0.heartbeatInterval = .seconds(1) }
        let younger = try Silo.inMemory(log, codec: codec, generation: 2)
        try await elder.serve {
            await elder.waitUntilReady()
            let before = try OrchestraClient(handler: elder).grain(Counter.self, key: "a")
            #expect(try await before.send(Add(amount: 1)) == 1)
            try await younger.serve {
                await younger.waitUntilReady()
                let after = try OrchestraClient(handler: younger).grain(Counter.self, key: "a")
                #expect(try await after.send(Add(amount: 1)) == 2)
                #expect((try? await before.query(Total(), timeout: .milliseconds(100)).value) != 1)
            }
        }
    }

    /// Without that claim, a third silo would not know which lease to wait for.
    @Test func siloStoppedDuringTakeoverKeepsPredecessorsClaim() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let claim = PartitionClaim(
            silo: "silo-1", generation: 1, transactionalId: "orchestra.silo.silo-1",
            claimedAt: Timestamp(millisecondsSinceEpoch: 0))
        let key = ChangelogKey.claim(silo: "silo-1").bytes
        log.append(ProducerRecord(topic: Topics.state, partition: 0, key: key, value: try codec.encode(claim)))
        let silo = try Silo.inMemory(log, codec: codec, generation: 2)
        try await silo.serve {
            try await eventually("the silo waits for the lease") {
                await silo.partitionReports.first?.state == "joining"
            }
        }
        #expect(log.records(Topics.state).count == 1)
    }

    /// Otherwise every suspension would resume through an extra thread hop.
    @Test func theTasksOfASiloPreferItsExecutor() async throws {
        let log = MemoryLog()
        let preferred = Locked<[UnownedTaskExecutor?]>([])
        // The log calls this hook during each commit.
        log.setPoison { _ in
            preferred.use { $0.append(withUnsafeCurrentTask { $0?.unownedTaskExecutor }) }
            return false
        }
        let silo = try Silo.inMemory(log) { $0.executor = QueueExecutor.tests }
        try await silo.serve {
            await silo.waitUntilReady()
            _ = try await OrchestraClient(handler: silo).grain(Counter.self, key: "a").send(Add(amount: 1))
            #expect(preferred.value.last == QueueExecutor.tests.asUnownedTaskExecutor())
        }
    }

    /// Views can arrive out of order, including while the silo starts.
    @Test func ignoresOlderViewDuringStartup() async throws {
        let silo = try Silo.inMemory(MemoryLog(), network: NoNetwork())
        await silo.follow(SiloView(version: 2, silos: [SiloView.Silo(id: "silo-1")]))
        await silo.follow(SiloView(version: 1, silos: []))
        try await silo.serve {
            try await eventually("the silo owns its partitions in the newer view") { await silo.isReady }
        }
    }
}
