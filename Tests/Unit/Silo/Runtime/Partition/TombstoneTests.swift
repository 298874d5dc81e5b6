import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests tombstone retention. Compaction eventually removes tombstones, so a reader that falls further behind than the
/// retention must discard its state.
@Suite(.timeLimit(.minutes(5))) struct TombstoneTests {
    private static let start = ContinuousClock.now
    private static let retention = Duration.seconds(1_000)

    private func at(_ seconds: Int) -> ContinuousClock.Instant { TombstoneTests.start + .seconds(seconds) }

    private func makeWindow() -> ChangelogReading {
        ChangelogReading(tombstoneRetention: TombstoneTests.retention, start: TombstoneTests.start)
    }

    // MARK: The reading window

    @Test func windowKeepsTenPercentMargin() {
        let window = makeWindow()
        #expect(!window.isOver(at: at(899)))
        #expect(window.isOver(at: at(900)))
    }

    @Test func windowRestartsFromTimeOfEndOffsetRequest() {
        var window = makeWindow()
        window.apply(ChangelogPage(next: 50), at: at(100))
        // The response took 100 s, and reading up to that offset took another 200 s.
        window.recordEnd(60, requestedAt: at(200), at: at(300))
        #expect(window.isOver(at: at(900)), "the end offset has not been reached")
        window.apply(ChangelogPage(next: 59), at: at(400))
        #expect(window.isOver(at: at(900)))
        window.apply(ChangelogPage(next: 60), at: at(500))
        #expect(!window.isOver(at: at(1_099)))
        #expect(window.isOver(at: at(1_100)))
    }

    @Test func expiredWindowStaysExpired() {
        var window = makeWindow()
        window.recordEnd(60, requestedAt: at(800), at: at(800))
        window.apply(ChangelogPage(next: 60), at: at(900))
        #expect(window.isOver(at: at(900)))
        window.recordEnd(60, requestedAt: at(901), at: at(901))
        #expect(window.isOver(at: at(901)))
    }

    @Test func readerWithSmallConstantLagDoesNotExpire() {
        var window = makeWindow()
        // The reader requests the end offset every 200 s, and reaches it 300 s later.
        for step in 1...20 {
            window.recordEnd(Int64(10 * step), requestedAt: at(200 * step), at: at(200 * step))
            window.apply(ChangelogPage(next: Int64(10 * step - 15)), at: at(200 * step))
            #expect(!window.isOver(at: at(200 * step + 199)))
        }
    }

    @Test func usesRetentionConfiguredOnTopic() throws {
        let name = Topics.tombstoneRetentionName
        #expect(try Topics.tombstoneRetention(in: [name: "7200000"]) == .seconds(7_200))
        #expect(try Topics.tombstoneRetention(in: [:]) == .seconds(86_400), "the silo's default")
        #expect(try Topics.tombstoneRetention(in: [name: String(Int64.max)]) == .seconds(365 * 86_400))
        let error = #expect(throws: OrchestraError.self) { try Topics.tombstoneRetention(in: [name: "59999"]) }
        #expect(error?.code == .badConfiguration)
    }

    @Test func tooShortRetentionFailsStartup() async throws {
        let silo = try Silo.inMemory(MemoryLog(), settings: [Topics.tombstoneRetentionName: "1000"])
        await expectCode(.badConfiguration) {
            // The test never stops the silo, so it must fail on its own.
            try await silo.run(until: { try await Task.sleep(for: .seconds(3_600)) })
        }
    }

    // MARK: Followers

    /// Writes a grain to the changelog, as another silo would.
    private func write(to bench: PartitionBench, key: String, state: String) throws {
        let record = GrainStateRecord(
            version: 1, committedAt: bench.clock.wall, codec: .json, state: Bytes(state.utf8))
        bench.log.append(
            ProducerRecord(
                topic: Topics.state, partition: 0, key: Bytes("counter/\(key)".utf8),
                value: try bench.codec.encode(record)))
    }

    private func grainCount(_ bench: PartitionBench) -> Int {
        bench.runtime.withPartition { $0.state.grains.count }
    }

    /// Simulates a deletion after which compaction removed both the grain's record and its tombstone.
    private func deleteUnseen(_ bench: PartitionBench, recordAt offset: Int64) {
        bench.log.compactAway(Topics.state, 0, at: offset)
        bench.log.appendHidden(Topics.state, 0)
    }

    @Test func standbyPausedPastRetentionRestartsRestore() async throws {
        let bench = try PartitionBench(isAssigned: false)
        try write(to: bench, key: "a", state: #"{"total":1}"#)
        try await bench.serve { (bench: PartitionBench) async throws in
            try await eventually("the standby has read the grain") { grainCount(bench) == 1 }
            // Simulate a suspended process that checks its clock before it reads more records.
            bench.clock.advance(.seconds(30 * 3_600))
            deleteUnseen(bench, recordAt: 0)
            try await eventually("the standby has dropped the grain") { grainCount(bench) == 0 }
            // The partition enters the following state before it opens the changelog, so wait for both.
            try await eventually("the changelog is reopened") { bench.log.changelogOpenings > 1 }
            try await eventually("the standby is following") { bench.lifecycleState == .following }
            #expect(bench.log.changelogOpenings == 2)
            #expect(bench.stateBytes == 0)
        }
    }

    @Test func reportsUnreadChangelogRecords() async throws {
        let bench = try PartitionBench(codec: MemoryCodec(needsFetching: true), isAssigned: false)
        for key in ["a", "b", "c"] { try write(to: bench, key: key, state: #"{"total":1}"#) }
        bench.codec.isReachable = false
        try await bench.serve { (bench: PartitionBench) async throws in
            try await eventually("three records are unread") { bench.runtime.use { $0.report }.unread == 3 }
            bench.codec.isReachable = true
            try await eventually("all records are read") { grainCount(bench) == 3 }
            #expect(bench.runtime.use { $0.report }.unread == nil)
        }
    }

    /// librdkafka reports the end of a partition only after no records have arrived for a while.
    @Test func continuouslyWrittenPartitionCanBeTakenOver() async throws {
        let bench = try PartitionBench(isAssigned: false)
        for key in ["a", "b", "c"] { try write(to: bench, key: key, state: #"{"total":1}"#) }
        bench.log.hideEnds()
        try await bench.serve { (bench: PartitionBench) async throws in
            try await eventually("all records are read") { grainCount(bench) == 3 }
            await bench.runtime.assign()
            try await eventually("the takeover starts") { bench.lifecycleState != .following }
        }
    }

    /// A changelog without new records does not need to be read again.
    @Test func standbyOfQuietPartitionKeepsState() async throws {
        let bench = try PartitionBench(isAssigned: false)
        try write(to: bench, key: "a", state: #"{"total":1}"#)
        let questions = Locked(0)
        bench.log.setWatermarkHook { questions.use { $0 += 1 } }
        try await bench.serve { (bench: PartitionBench) async throws in
            try await eventually("the standby has read the grain") { grainCount(bench) == 1 }
            for hours in 1...20 {
                let before = questions.value
                bench.clock.advance(.seconds(6 * 3_600))
                try await eventually("the end offset was requested \(hours) times") { questions.value > before }
            }
            #expect(bench.log.changelogOpenings == 1)
            #expect(grainCount(bench) == 1)
        }
    }

    /// The clock jumps while the silo waits for the previous owner, with no tick or changelog page in between.
    @Test func assignedOwnerPausedPastRetentionRestartsRestore() async throws {
        let isReleased = Locked(false)
        let bench = try PartitionBench(
            succession: TestOwnerFencing { _ in isReleased.value ? .released : nil })
        let claim = PartitionClaim(
            silo: "silo-0", generation: 1, transactionalId: "silo-0", claimedAt: bench.clock.wall)
        try write(to: bench, key: "a", state: #"{"total":1}"#)
        bench.log.append(
            ProducerRecord(
                topic: Topics.state, partition: 0, key: ChangelogKey.claim(silo: claim.silo).bytes,
                value: try bench.codec.encode(claim)))
        bench.log.append(try progress(bench))
        try await bench.serve { (bench: PartitionBench) async throws in
            try await eventually("the silo requests the release") { bench.lifecycleState == .clearing }
            bench.clock.advance(.seconds(30 * 3_600))
            deleteUnseen(bench, recordAt: 0)
            isReleased.use { $0 = true }
            try await bench.idle()
            #expect(try await bench.total("a") == 0)
        }
    }

    @Test func restoreExceedingRetentionRestarts() async throws {
        let bench = try PartitionBench()
        try write(to: bench, key: "a", state: #"{"total":1}"#)
        bench.log.append(try progress(bench))
        let isSlow = Locked(true)
        // Advance the clock once, after the claim and during the restore.
        bench.log.setWatermarkHook {
            guard bench.lifecycleState == .restoring,
                isSlow.use({ isSlow in
                    defer { isSlow = false }
                    return isSlow
                })
            else { return }
            bench.clock.advance(.seconds(30 * 3_600))
            bench.log.compactAway(Topics.state, 0, at: 0)
        }
        try await bench.serve { (bench: PartitionBench) async throws in
            try await bench.idle()
            #expect(try await bench.total("a") == 0)
            #expect(!isSlow.value)
            #expect(bench.log.changelogOpenings == 2)
        }
    }

    private func progress(_ bench: PartitionBench) throws -> ProducerRecord {
        let progress = PartitionProgress(sequence: 1, nextOffsets: [:], lastTime: bench.clock.wall)
        return ProducerRecord(
            topic: Topics.state, partition: 0, key: ChangelogKey.progress.bytes, value: try bench.codec.encode(progress)
        )
    }
}
