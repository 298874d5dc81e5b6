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

/// Tests aborted transactions, fencing, unknown commit outcomes and restores.
@Suite(.timeLimit(.minutes(5))) struct OwnershipTests {
    @Test(arguments: ["_TRANSPORT", "INVALID_RECORD"])
    func abortedBatchIsRetried(name: String) async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await bench.idle()
            bench.log.inject(.abort(name: name))
            async let reply = bench.grain("a").send(Add(amount: 2))
            try bench.order("add 3", key: "b")
            try await eventually("the abort") { bench.log.aborts == 1 }
            bench.clock.advance(.seconds(1))
            #expect(try await reply == 2)
            try await bench.idle()
            #expect(try await bench.total("b") == 3)
        }
    }

    @Test func poisonMessageIsIsolatedAndDeadLettered() async throws {
        let bench = try PartitionBench()
        let culprit = Bytes("counter/culprit".utf8)
        bench.log.setPoison { $0.key == culprit && $0.value != nil }
        for number in 0..<20 {
            try bench.order("add 1", key: number == 13 ? "culprit" : "good-\(number)")
        }
        try await bench.serve { bench in
            try await bench.idle()
            for number in 0..<20 where number != 13 { #expect(try await bench.total("good-\(number)") == 1) }
            let command = await code { _ = try await bench.grain("culprit").send(Add(amount: 1)) }
            #expect(command == .tooLarge, "the caller gets the error")
            #expect(try await bench.grain("good-1").send(Add(amount: 1)) == 2, "the partition keeps serving")
        }
        let letters = try bench.deadLetters
        #expect(letters.map(\.offset) == [13])
        #expect(letters.first?.code == "tooLarge")
    }

    @Test(arguments: [true, false])
    func partitionRestartsWhenFencedWithoutNewOwner(isCommitted: Bool) async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await bench.idle()
            bench.log.inject(isCommitted ? .commitThenFence : .fence)
            let first = await code { _ = try await bench.grain("a").send(Add(amount: 4), requestID: "r") }
            #expect(first == .outcomeUnknown, "the command may have been committed")
            #expect(try await bench.grain("a").send(Add(amount: 4), requestID: "r") == 4, "a retry gets the result")
            #expect(try await bench.total("a") == 4, "the command is applied once")
        }
    }

    @Test(arguments: [true, false])
    func restoreResolvesUnknownCommitOutcome(isCommitted: Bool) async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await bench.idle()
            bench.log.inject(isCommitted ? .commitThenUnknown : .dropThenUnknown)
            for _ in 0..<10 { try bench.order("add 1", key: "a") }
            try await eventually("each record is processed once") { (try? await bench.total("a")) == 10 }
            #expect(try await bench.grain("a").send(Add(amount: 1)) == 11)
        }
    }

    @Test func partitionBecomesStandbyWhenFencedByNewOwner() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let isReleased = Locked(false)
        let first = try PartitionBench(
            log: log, codec: codec, nodeID: "silo-1",
            succession: TestOwnerFencing { _ in isReleased.value ? .released : nil })
        try await first.serve { (first: PartitionBench) async throws in
            _ = try await first.grain("a").send(Add(amount: 1))
            let second = try PartitionBench(log: log, codec: codec, nodeID: "silo-2")
            try await second.serve { (second: PartitionBench) async throws in
                #expect(try await second.grain("a").send(Add(amount: 1)) == 2)
                let zombie = await code { _ = try await first.grain("a").send(Add(amount: 100)) }
                #expect(zombie == .outcomeUnknown)
                try await eventually("silo-1 asks silo-2 to release") { first.lifecycleState == .clearing }
                #expect(first.runtime.use { $0.previousOwner } == "silo-2")
                #expect(try await second.total("a") == 2, "the zombie's command has no effect")
            }
            isReleased.use { $0 = true }
            #expect(try await first.grain("a").send(Add(amount: 1)) == 3)
        }
    }

    @Test func newerProcessWithSameNameStopsPartition() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec, generation: 1)
        try await first.serve { (first: PartitionBench) async throws in
            try await first.idle()
            let lifeOne = try PartitionBench(log: log, codec: codec, generation: 2)
            try await lifeOne.serve { (second: PartitionBench) async throws in
                try await second.idle()
                _ = await code { _ = try await first.grain("a").send(Add(amount: 1)) }
                try await eventually("the older process has stopped") { first.lifecycleState == .stopped }
                #expect(try await second.grain("a").send(Add(amount: 1)) == 1)
            }
        }
    }

    @Test func standbyTakesOverWhenAssigned() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let owner = try PartitionBench(log: log, codec: codec, nodeID: "silo-1")
        let standby = try PartitionBench(log: log, codec: codec, nodeID: "silo-2", isAssigned: false)
        try await standby.serve { (standby: PartitionBench) async throws in
            try await owner.serve { (owner: PartitionBench) async throws in
                _ = try await owner.grain("a").send(Add(amount: 1))
                try await eventually("the standby has read the grain") { standby.stateBytes == owner.stateBytes }
                #expect(standby.lifecycleState == .following)
            }
            await standby.runtime.assign()
            #expect(try await standby.grain("a").send(Add(amount: 1)) == 2)
        }
        #expect(standby.stateBytes == 0, "released state no longer counts toward memory use")
    }

    @Test func assignmentWithdrawnBeforeTakeoverHasNoEffect() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let owner = try PartitionBench(log: log, codec: codec, nodeID: "silo-1")
        let assigned = try PartitionBench(
            log: log, codec: codec, nodeID: "silo-2", succession: TestOwnerFencing { _ in nil })
        try await owner.serve { (owner: PartitionBench) async throws in
            _ = try await owner.grain("a").send(Add(amount: 1))
            try await assigned.serve { (assigned: PartitionBench) async throws in
                try await eventually("silo-2 requests the release") { assigned.lifecycleState == .clearing }
                await assigned.runtime.withdraw()
                try await eventually("silo-2 is a standby again") { assigned.lifecycleState == .following }
                #expect(try await owner.grain("a").send(Add(amount: 1)) == 2)
            }
            #expect(try await owner.grain("a").send(Add(amount: 1)) == 3)
        }
    }

    // MARK: The lease

    @Test func repliesFromMemoryRequireLease() async throws {
        let clock = TestClock()
        let lease = ServingLease(clocks: clock.clocks)
        let bench = try PartitionBench(clock: clock, lease: lease)
        try await bench.serve { bench in
            try await bench.idle()
            #expect(try await bench.grain("a").send(Add(amount: 1)) == 1, "a commit proves ownership")
            let isAnswered = Locked(false)
            async let waiting = {
                let total = try await bench.total("a")
                isAnswered.use { $0 = true }
                return total
            }()
            async let refused = code { _ = try await bench.grain("b").send(Add(amount: -1)) }
            async let absent = bench.total("missing")
            // Check that no reply arrives. A reply would take only a few milliseconds.
            try await Task.sleep(for: .milliseconds(50))
            #expect(!isAnswered.value)
            #expect(bench.lifecycleState == .serving)
            await lease.renew(sentAt: clock.monotonic)
            #expect(try await waiting == 1)
            #expect(await refused == .handlerFailed)
            #expect(try await absent == 0)
            clock.advance(ServingLease.duration)
            let late = await code { _ = try await bench.grain("a").query(Total(), timeout: .milliseconds(60)) }
            #expect(late == .unavailable || late == .deadlineExceeded, "the lease has expired")
        }
    }

    /// A paused silo resumes, finds that it was fenced, and starts a new epoch. Its new lease does not cover the state
    /// from the previous epoch.
    @Test func stateFromPreviousEpochIsNotServed() async throws {
        let clock = TestClock()
        let lease = ServingLease(clocks: clock.clocks)
        let epoch = await lease.epoch
        await lease.renew(sentAt: clock.monotonic)
        #expect(await lease.isHeld(in: epoch))
        await lease.revoke()
        #expect(await !lease.isHeld)
        await lease.renew(sentAt: clock.monotonic)
        #expect(await lease.isHeld)
        #expect(await !lease.isHeld(in: epoch))

        let bench = try PartitionBench(clock: clock, succession: TestOwnerFencing { _ in nil }, lease: lease)
        try await bench.serve { bench in
            _ = try await bench.grain("a").send(Add(amount: 1))
            #expect(try await bench.total("a") == 1)
            // A turn in flight must not keep the partition serving queries.
            bench.log.blockCommits(true)
            async let begun = code { _ = try await bench.grain("b").send(Add(amount: 1)) }
            try await eventually("the turn has run") { bench.log.blockedCommits == 1 }
            await bench.runtime.endEpoch(KafkaError(kind: .fenced, name: "_FENCED", message: "fenced"))
            await lease.revoke()
            await lease.renew(sentAt: clock.monotonic)
            let late = await code { _ = try await bench.grain("a").query(Total(), timeout: .milliseconds(100)) }
            #expect(late == .deadlineExceeded, "the query waits for the next takeover")
            bench.log.blockCommits(false)
            _ = await begun
        }
    }

    /// A rejected command commits nothing, so its error is valid only in the epoch in which its turn ran.
    @Test func rejectionFromPreviousEpochIsNotReturned() async throws {
        let clock = TestClock()
        let lease = ServingLease(clocks: clock.clocks)
        let bench = try PartitionBench(clock: clock, succession: TestOwnerFencing { _ in nil }, lease: lease)
        try await bench.serve { bench in
            try await bench.idle()
            async let refused = code {
                _ = try await bench.grain("late").send(Add(amount: -1), timeout: .seconds(5))
            }
            try await eventually("the turn has run") { Counter.probe.count(of: "refuse late") == 1 }
            // Another silo may have fenced this one, changed the grain, and lost it again.
            await lease.revoke()
            await lease.renew(sentAt: clock.monotonic)
            #expect(await refused == .outcomeUnknown)
        }
    }

    /// A slow query must not return its result after the partition has been handed off.
    @Test func queryThatOutlastsOwnershipFails() async throws {
        let bench = try PartitionBench(grains: [SlowDecodingGrain.self]) { $0.maximumLiveGrains = 0 }
        let grain = try OrchestraClient(handler: bench).grain(SlowDecodingGrain.self, key: "a")
        let wait = OneShot<Void>()
        try await bench.serve { bench in
            _ = try await grain.send(Add(amount: 1))
            // These grains evict the first one from the cache of decoded states.
            for key in ["b", "c", "d"] {
                _ = try await OrchestraClient(handler: bench).grain(SlowDecodingGrain.self, key: key).send(
                    Add(amount: 1))
            }
            let commits = bench.log.commits.count
            SlowDecodingGrain.wait.withLock { $0 = wait }
            async let late = code { _ = try await grain.query(Total()) }
            try await eventually("the state is being decoded") { SlowDecodingGrain.probe.count(of: "decode") == 1 }
            await bench.runtime.drain()
            try await eventually("the claim is deleted") { bench.log.commits.count == commits + 1 }
            wait.resolve(())
            #expect(await late == .notOwner, "the next owner may have changed the grain")
        }
    }

    /// The query waits for a record that was acknowledged before it. The next epoch must also process that record
    /// first.
    @Test func queryKeepsWaitingForRecordsInNextEpoch() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await bench.idle()
            bench.log.blockCommits(true)
            try bench.order("add 1", key: "a")
            async let total = bench.total("a")
            try await eventually("the query waits") { bench.waitingQueries == 1 && bench.log.blockedCommits == 1 }
            bench.log.inject(.fence)
            bench.log.blockCommits(false)
            #expect(try await total == 1)
        }
    }

    @Test func siloWithoutProducerDoesNotConfirmRelease() async throws {
        let bench = try PartitionBench()
        let canCommit = Locked(false)
        let configuration = SiloConfiguration(nodeID: "silo-1", generation: 1)
        let partitions = SiloPartitions(
            configuration, logger: bench.runtime.context.logger, liveness: { SiloLiveness(start: .now) },
            canCommit: { canCommit.value }, hasOutlasted: { _ in true }, make: { _ in bench.runtime })
        let request = ReleaseRequest(partition: 0, requester: "silo-2", owner: "silo-1")
        #expect(await !partitions.release(request), "a commit from an earlier epoch may still be in flight")
        canCommit.use { $0 = true }
        #expect(await partitions.release(request))
        // A different silo may now listen at the owner's address.
        for (owner, isReleased) in [("silo-1", true), ("silo-3", false)] {
            let request = ReleaseRequest(partition: 0, requester: "silo-2", generation: 1, owner: owner)
            #expect(await partitions.release(request) == isReleased)
        }
    }

    /// Two processes share a name. The process that receives the request may have been fenced by the one that wrote the
    /// claim.
    @Test func releasingClaimOfOtherGenerationRequiresEpochProof() async throws {
        let bench = try PartitionBench()
        let proofs = Locked(0)
        let isCurrent = Locked(false)
        let configuration = SiloConfiguration(nodeID: "silo-1", generation: 2)
        let partitions = SiloPartitions(
            configuration, logger: bench.runtime.context.logger, liveness: { SiloLiveness(start: .now) },
            canCommit: { true },
            hasOutlasted: { _ in
                proofs.use { $0 += 1 }
                return isCurrent.value
            }, make: { _ in bench.runtime })
        func isReleased(_ generation: Int64?) async -> Bool {
            await partitions.release(
                ReleaseRequest(partition: 0, requester: "silo-2", generation: generation, owner: "silo-1"))
        }
        #expect(await isReleased(2))
        #expect(proofs.value == 0, "a process needs no proof for its own claim")
        for other: Int64? in [1, 3, nil] { #expect(await !isReleased(other)) }
        isCurrent.use { $0 = true }
        for other: Int64? in [1, 3, nil] { #expect(await isReleased(other)) }
    }

    @Test func ignoresOlderView() async throws {
        let bench = try PartitionBench()
        let configuration = SiloConfiguration(nodeID: "silo-1", generation: 1)
        let partitions = SiloPartitions(
            configuration, logger: bench.runtime.context.logger, liveness: { SiloLiveness(start: .now) },
            canCommit: { true }, hasOutlasted: { _ in true }, make: { _ in bench.runtime })
        let other = SiloView.Silo(id: "silo-2")
        await partitions.follow(SiloView(version: 2, silos: [other]))
        await partitions.follow(SiloView(version: 1, silos: []))
        guard case .withoutKafka = await partitions.peerStatus(of: "silo-2") else {
            Issue.record("the older view replaced the newer one")
            return
        }
    }

    @Test func takeoverWaitsForPreviousOwnersLease() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec, nodeID: "silo-1")
        try await first.serve { (first: PartitionBench) async throws in
            _ = try await first.grain("a").send(Add(amount: 1))
            let end = ContinuousClock.now + .milliseconds(300)
            let second = try PartitionBench(
                log: log, codec: codec, nodeID: "silo-2",
                succession: TestOwnerFencing { other in
                    log.fence(other.transactionalId)
                    return .fenced(answersUntil: end)
                })
            try await second.serve { (second: PartitionBench) async throws in
                #expect(try await second.grain("a").send(Add(amount: 1)) == 2)
                #expect(ContinuousClock.now >= end)
            }
        }
    }

    @Test func restoreGoesBeyondControlMarkers() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let lifeTwo = try PartitionBench(log: log, codec: codec)
        try await lifeTwo.serve { bench in
            _ = try await bench.grain("a").send(Add(amount: 1))
        }
        // The previous owner aborted a transaction, so the changelog ends with records that are never delivered.
        for _ in 0..<5 { log.appendHidden(Topics.state, 0) }
        let lifeThree = try PartitionBench(log: log, codec: codec)
        try await lifeThree.serve { (bench: PartitionBench) async throws in
            #expect(try await bench.total("a") == 1)
        }
    }

    @Test func inputsResumeAtTheRecordedOffsets() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec)
        for _ in 0..<5 { try first.order("add 1", key: "a") }
        try await first.serveUntilIdle()
        for _ in 0..<5 { try first.order("add 1", key: "a") }
        let lifeFour = try PartitionBench(log: log, codec: codec)
        try await lifeFour.serve { bench in
            try await bench.idle()
            #expect(try await bench.total("a") == 10)
        }
    }

    @Test func missingInputOffsetsStopPartition() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec)
        for _ in 0..<5 { try first.order("add 1", key: "a") }
        try await first.serveUntilIdle()
        for _ in 0..<5 { try first.order("add 1", key: "a") }
        log.deleteRecords("orders", 0, below: 8)
        let second = try PartitionBench(log: log, codec: codec)
        await second.runtime.run()
        #expect(second.lifecycleState == .stopped)
        await expectCode(.unavailable) { _ = try await second.total("a") }
    }

    private func restored(_ items: RestoredItem...) -> PartitionState {
        items.reduce(into: PartitionState(knownTypes: [], limits: GrainLimits())) { $0.restore($1) }
    }

    @Test func skipsDeletedOffsetsOnlyIfGapsAreAccepted() throws {
        let never = Timestamp(millisecondsSinceEpoch: 0)
        let progress = PartitionProgress(sequence: 4, nextOffsets: ["orders": 7], lastTime: never)
        func start(_ range: (low: Int64, high: Int64), acceptsGaps: Bool) throws -> Int64? {
            try restored(.progress(progress)).inputOffsets(
                of: 0, watermarks: ["orders": range],
                acceptsGaps: acceptsGaps)["orders"]
        }
        #expect(try start((8, 8), acceptsGaps: true) == 8)
        #expect(try start((2, 8), acceptsGaps: true) == 7)
        let refusal = #expect(throws: OrchestraError.self) { try start((8, 8), acceptsGaps: false) }
        #expect(refusal?.nextStep?.contains("silo.input.gaps=accept") == true)
        #expect(throws: OrchestraError.self, "the topic was replaced") { try start((0, 6), acceptsGaps: true) }
    }

    @Test func stateWithoutProgressStopsThePartition() throws {
        let error = #expect(throws: OrchestraError.self) {
            try restored(.grain(GrainID(parsing: "counter/a"), .unreadable(reason: ""))).inputOffsets(
                of: 3, watermarks: ["orders": (0, 10)])
        }
        #expect(error?.code == .badConfiguration)
        #expect(
            try restored().inputOffsets(of: 3, watermarks: ["orders": (4, 10)]) == [
                "orders": 4
            ])
    }

    @Test func newInputTopicStartsAtLowWatermark() throws {
        let never = Timestamp(millisecondsSinceEpoch: 0)
        let progress = PartitionProgress(sequence: 4, nextOffsets: ["orders": 7, "gone": 2], lastTime: never)
        let starts = try restored(.progress(progress)).inputOffsets(
            of: 0, watermarks: ["orders": (0, 9), "new": (3, 5)])
        #expect(starts == ["orders": 7, "gone": 2, "new": 3])
        #expect(throws: OrchestraError.self) {
            try restored(.progress(progress)).inputOffsets(of: 0, watermarks: ["orders": (0, 6)])
        }
    }

    @Test func unreadableStateIsQuarantinedAndNeverOverwritten() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec)
        try first.order("add 1", key: "a")
        try await first.serveUntilIdle()
        let damaged = GrainStateRecord(
            version: 50, committedAt: Timestamp(millisecondsSinceEpoch: 0), codec: .json, state: Bytes("{no json".utf8))
        for (key, value) in [("counter/state", try codec.encode(damaged)), ("counter/envelope", [9, 9, 9])] {
            log.append(ProducerRecord(topic: Topics.state, partition: 0, key: Bytes(key.utf8), value: value))
        }
        let before = log.records(Topics.state).count
        let second = try PartitionBench(log: log, codec: codec)
        try second.order("add 1", key: "state")
        try second.order("add 1", key: "envelope")
        try await second.serve { bench in
            try await bench.idle()
            for key in ["state", "envelope"] {
                await expectCode(.quarantined) { _ = try await bench.total(key) }
                await expectCode(.quarantined) { _ = try await bench.grain(key).send(Add(amount: 1)) }
            }
            #expect(try await bench.total("a") == 1, "other grains are unaffected")
        }
        #expect(try bench(second).map(\.code) == ["quarantined", "quarantined"])
        let later = log.records(Topics.state).dropFirst(before).compactMap(\.key)
        #expect(!later.contains { String(decoding: $0, as: UTF8.self).hasPrefix("counter/") })
    }

    private func bench(_ bench: PartitionBench) throws -> [DeadLetter] { try bench.deadLetters }

    @Test func unknownGrainTypesArePreserved() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let now = Timestamp(millisecondsSinceEpoch: 0)
        let stranger = GrainStateRecord(
            version: 1, committedAt: now, codec: .json, state: Bytes("{}".utf8),
            timers: [GrainTimer(name: "x", dueAt: now)])
        let lifeFive = try PartitionBench(log: log, codec: codec)
        try await lifeFive.serve { _ in }
        let lifeOne = try PartitionBench(log: log, codec: codec)
        try await lifeOne.serve { _ = try await $0.grain("a").send(Add(amount: 1)) }
        log.append(
            ProducerRecord(
                topic: Topics.state, partition: 0, key: Bytes("stranger/a".utf8), value: try codec.encode(stranger)))
        let lifeTwo = try PartitionBench(log: log, codec: codec)
        try await lifeTwo.serve { bench in
            _ = try await bench.grain("a").send(Add(amount: 1))
        }
        #expect(log.records(Topics.deadLetters).isEmpty)
        #expect(log.records(Topics.state).count { $0.key == Bytes("stranger/a".utf8) } == 1)
    }

    @Test func aDrainedPartitionFinishesItsBatchAndReleases() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await bench.idle()
            bench.log.blockCommits(true)
            async let begun = bench.grain("begun").send(Add(amount: 1))
            try await eventually("the turn has run") { Counter.probe.count(of: "add begun") == 1 }
            async let queued = code { _ = try await bench.grain("queued").send(Add(amount: 1)) }
            try await eventually("the second command is queued") { bench.queuedCalls == 1 }
            await bench.runtime.drain()
            bench.log.blockCommits(false)
            #expect(try await begun == 1)
            #expect(await queued == .notOwner, "the caller should retry at the next owner")
            try await eventually("the partition is released") { bench.lifecycleState == .released }
        }
    }

    @Test func offsetsPastControlMarkersAreEventuallyCommitted() async throws {
        let bench = try PartitionBench()
        try bench.order("add 1", key: "a")
        try await bench.serve { bench in
            try await bench.idle()
            for _ in 0..<3 { bench.log.appendHidden("orders", 0) }
            try await bench.idle()
            let commits = bench.log.commits.count
            bench.clock.advance(.seconds(6))
            try await eventually("the position is committed") {
                bench.log.commits.last?.offsets[TopicPartition(topic: "orders", partition: 0)] == 4
            }
            #expect(bench.log.commits.count == commits + 1)
        }
    }
}
