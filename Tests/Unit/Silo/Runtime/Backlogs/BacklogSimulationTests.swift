import DequeModule
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo

/// Drives a partition through random splits, loads, aborts, reads and crashes, and checks that each input takes effect
/// exactly once and in order. Batches are tiny, so that backlogs overflow all the time.
@Suite(.timeLimit(.minutes(5))) struct BacklogSimulationTests {
    private struct Simulation {
        static let keys = ["~slow~a", "~slow~b", "~other~a", "~third~a", "plain"]
        static let topics = ["orders", Topics.commands]

        var random: SeededGenerator
        let codec = MemoryCodec()
        let catalog: GrainCatalog
        let origin: BatchOrigin
        var partition: Partition
        var now = Now(instant: .now, wall: Timestamp(millisecondsSinceEpoch: 1_000_000))
        /// The entries of each topic. A transaction marker is `nil`.
        var log: [String: [ConsumedRecord?]] = Dictionary(uniqueKeysWithValues: topics.map { ($0, []) })
        /// The positions of the partition's shared reader.
        var positions: [String: Int64] = [:]
        var backlogRead: BacklogRead?
        var backgroundJobs: [Tenant: [GrainJob]] = [:]
        var expectedNotes: [String: [Int]] = [:]
        var expectedTotals: [String: Int] = [:]
        var splitCount = 0
        var backlogReadCount = 0
        var hasDetectedFlood = false
        var hasDroppedRecords = false

        init(seed: UInt64) throws {
            random = SeededGenerator(seed: seed)
            var limits = GrainLimits()
            limits.maximumBatchRecords = 2
            limits.floodDetectionTime = .milliseconds(300)
            catalog = try GrainCatalog([HostedGrain(Counter.self)], codec: codec, limits: limits)
            origin = BatchOrigin(
                partition: 0, partitioner: try Partitioner(partitionCount: 1), nodeID: "n", limits: limits, codec: codec
            )
            partition = Partition(0, knownTypes: [Counter.type], limits: limits)
            try restart()
        }

        mutating func happens(oneIn count: Int) -> Bool { Int.random(in: 0..<count, using: &random) == 0 }

        mutating func step(isDisturbed: Bool) throws {
            now.instant += .milliseconds(300)
            now.wall = now.wall.advanced(by: .milliseconds(300))
            if isDisturbed {
                for _ in 0..<Int.random(in: 0...2, using: &random) { try produce() }
                if happens(oneIn: 4) { try call() }
                if happens(oneIn: 60) { try restart() }
            }
            readForPartition()
            readForBacklogs()
            for tenant in partition.backlogs.runningTenants where !isDisturbed || happens(oneIn: 15) {
                partition.finishTurns(
                    of: tenant, jobs: backgroundJobs.removeValue(forKey: tenant) ?? [], at: now.instant)
            }
            for grain in partition.backlogs.awaitedGrains where !isDisturbed || happens(oneIn: 4) {
                partition.backlogs.update(Tenant(owning: grain.key)) { $0.awaitedGrain = nil }
            }
            let earlierTenants = partition.backlogs.tenants
            let next = partition.next(at: now)
            if !partition.backlogs.tenants.isSubset(of: earlierTenants) { hasDetectedFlood = true }
            if case .run(let batch) = next { try run(batch, isDisturbed: isDisturbed) }
        }

        // MARK: Inputs

        private mutating func produce() throws {
            let key = try #require(Simulation.keys.randomElement(using: &random))
            guard !happens(oneIn: 5) else {
                return log[try #require(Simulation.topics.randomElement(using: &random)), default: []].append(nil)
            }
            // A reminder that is due at once. It only appears in the total, as a multiple of 1,000.
            guard !happens(oneIn: 8) else { return try append(order("ring 0", key: key), key: key, to: "orders") }
            guard happens(oneIn: 2) else {
                let number = expectedNotes[key, default: []].count
                expectedNotes[key, default: []].append(number)
                return try append(order("note \(number)", key: key), key: key, to: "orders")
            }
            expectedTotals[key, default: 0] += 1
            let command = GrainCommandRecord(
                requestId: "", grainType: Counter.type.description, grainKey: key, method: Add.name,
                payload: try MessageCoding.encode(Add(amount: 1)), sentBy: "test/test", sentAt: now.wall)
            try append(command, key: key, to: Topics.commands)
        }

        mutating func append(_ value: some StreamRecord, key: String, to topic: String) throws {
            let record = ConsumedRecord(
                topicPartition: TopicPartition(topic: topic, partition: 0),
                offset: Int64(log[topic, default: []].count),
                timestamp: now.wall, key: Bytes(key.utf8), value: try codec.encode(value))
            log[topic, default: []].append(record)
        }

        private mutating func call() throws {
            let key = try #require(Simulation.keys.randomElement(using: &random))
            let request = GrainCallRequest(
                requestID: "\(random.next())", grain: try GrainID(type: Counter.type, key: key), kind: .command,
                method: Add.name, payload: try MessageCoding.encode(Add(amount: 1)), timeLeft: .seconds(1))
            try partition.add(PendingCall(request, deadline: now.instant + .days(1)))
        }

        /// Returns the next few events of a random topic.
        private mutating func read(from positions: [String: Int64]) -> [RecordStreamEvent] {
            guard let topic = positions.keys.sorted().randomElement(using: &random) else { return [] }
            let entries = log[topic, default: []]
            let unread = entries.dropFirst(Int(positions[topic, default: 0]))
            guard !unread.isEmpty else { return [] }
            let end = RecordStreamEvent.endOfPartition(
                TopicPartition(topic: topic, partition: 0), nextOffset: Int64(entries.count))
            let events = unread.compactMap { $0.map(RecordStreamEvent.record) } + [end]
            return Array(events.prefix(.random(in: 1...4, using: &random)))
        }

        /// Passes the next few events to the partition, if it has room for them.
        mutating func readForPartition() {
            guard partition.hasCapacity else { return }
            let events = read(from: positions)
            for event in events { positions[event.topic] = event.nextOffset }
            partition.enqueue(events)
            if partition.events.compactMap(\.record).contains(where: { $0.value == nil }) { hasDroppedRecords = true }
        }

        private mutating func readForBacklogs() {
            guard var current = backlogRead ?? partition.nextBacklogRead() else { return }
            let events = read(from: current.positions)
            backlogRead = partition.advance(&current, with: events) ? current : nil
            backlogReadCount += 1
        }

        // MARK: Batches

        private mutating func run(_ batch: Batch, isDisturbed: Bool) throws {
            if batch.isWithoutInput, !batch.commitsPositions {
                return partition.publishPositions(of: batch, at: now.instant).send()
            }
            if isDisturbed, happens(oneIn: 20) {
                return partition.wait(batch, isBlockedByAnotherGrain: happens(oneIn: 2), at: now.instant)
            }
            let basis = partition.basis(for: batch, at: now)
            var prepared = PreparedBatch(catalog)
            for case .record(let record) in batch.events where !batch.skips(record) {
                prepared.add(record, try #require(catalog.knownDisposition(of: record, at: origin)), poisonError: nil)
            }
            prepared.addCallsAndTimers(of: batch)
            let grains = batch.finishedJobs?.map(\.grain) ?? prepared.inputs.map(\.grain)
            if isDisturbed, partition.canWaitForLoad(batch), happens(oneIn: 12),
                let large = grains.first(where: { Tenant(owning: $0.key) != .none })
            {
                return partition.postpone(batch, untilLoaded: large).send()
            }
            let jobs = try batch.finishedJobs ?? runTurns(prepared, basis)
            let tenants = Set(jobs.map { Tenant(owning: $0.grain.key) }).sorted { $0.name < $1.name }
            #expect(tenants.allSatisfy { backgroundJobs[$0] == nil }, "a tenant runs one batch at a time")
            let slow = tenants.filter { $0 != .none && happens(oneIn: $0.name == "slow" ? 2 : 8) }
            if isDisturbed, batch.finishedJobs == nil, basis.splitTimeout != nil, !slow.isEmpty {
                for tenant in slow { backgroundJobs[tenant] = jobs.filter { tenant.owns($0.grain.key) } }
                let rest = jobs.filter { !slow.contains(Tenant(owning: $0.grain.key)) }
                splitCount += 1
                return partition.split(batch, leavingBehind: slow, finishedJobs: rest, at: now.instant)
            }
            let large = tenants.filter { batch.divisibleTenants.contains($0) && happens(oneIn: 4) }
            if isDisturbed, basis.splitTimeout != nil, !large.isEmpty {
                return partition.postpone(inputsOf: large, in: batch, because: .tooLarge).send()
            }
            let blocked = tenants.filter { _ in happens(oneIn: 16) }
            if isDisturbed, !blocked.isEmpty, partition.canWaitInBacklogs(Set(blocked), of: batch) {
                let until = now.instant + Partition.unavailableBackoff
                return partition.postpone(inputsOf: blocked, in: batch, because: .obstructed(until: until)).send()
            }
            var output = basis.output(of: batch)
            let consumed = batch.recordCount + (batch.commitsPositions ? 1 : 0)
            try output.assemble(jobs, prepared, consumed: consumed, origin: origin)
            if isDisturbed, batch.contentAborts == 0, happens(oneIn: 12) { return abort(batch) }
            for (call, _) in output.replies { expectedTotals[call.request.grain.key, default: 0] += 1 }
            partition.publish(output, of: batch).send()
        }

        private func runTurns(_ prepared: PreparedBatch, _ basis: Partition.Basis) throws -> [GrainJob] {
            try basis.jobs(for: prepared, catalog, calls: TurnCalls(handler: TestCalls(), now: { .now })).map { job in
                var job = job
                let isFinished = job.runImmediately()
                try #require(isFinished)
                return job
            }
        }

        /// Fails a transaction. Half of the batches with several inputs are then divided into single inputs.
        private mutating func abort(_ batch: Batch) {
            var batch = batch
            if batch.inputCount > 1, happens(oneIn: 2) { batch.contentAborts = 1 }
            let error = KafkaError(kind: .abortable, name: "INVALID_RECORD", message: "The broker refuses.")
            #expect(partition.failed(batch, error, at: now.instant) == nil)
        }

        /// Replaces the partition with one that has only the committed state.
        private mutating func restart() throws {
            var state = partition.takeState()
            state.finishRestore()
            let start = Dictionary(uniqueKeysWithValues: Simulation.topics.map { ($0, Int64(0)) })
            positions = state.progress?.nextOffsets ?? start
            partition = Partition(0, knownTypes: [Counter.type], limits: origin.limits)
            partition.isAssigned = true
            partition.install(
                state, at: positions, backlogPositions: state.progress?.backlogOffsets ?? [:],
                ends: log.mapValues { Int64($0.count) })
            try partition.beginService(as: "n").send()
            if happens(oneIn: 3) { partition.backlogs.updateAll { $0.beginIsolation() } }
            backgroundJobs = [:]
            backlogRead = nil
        }

        // MARK: Checks

        func check() throws {
            #expect(partition.backlogs.isEmpty)
            #expect(partition.state.progress?.earliestOffsets == log.mapValues { Int64($0.count) })
            #expect(partition.state.progress?.backlogOffsets == [:])
            for key in Simulation.keys {
                let id = try GrainID(type: Counter.type, key: key)
                guard case .readable(let record) = partition.state.grains[id] else {
                    throw TestFailure("\(key) has no state")
                }
                let counter = try EncodedState(record).flatMap { try StateFormat<Counter>.json.decode($0, codec) }
                #expect(counter.map { $0.total % 1_000 } == expectedTotals[key], "the total of \(key)")
                #expect(record.timers.isEmpty, "the reminders of \(key) have fired")
                let list = try #require(record.lists.first.map { ListID(grain: id, name: $0.name, life: $0.life) })
                let notes = partition.state.lists.read(list, from: 0, limit: .max)
                #expect(notes.map { String(decoding: $0, as: UTF8.self) } == expectedNotes[key]?.map(String.init))
            }
        }
    }

    @Test(arguments: 1...40)
    func eachInputTakesEffectOnceAndInOrder(seed: Int) throws {
        var simulation = try Simulation(seed: UInt64(seed))
        for _ in 0..<500 { try simulation.step(isDisturbed: true) }
        for _ in 0..<1_000 { try simulation.step(isDisturbed: false) }
        try simulation.check()
        #expect(simulation.splitCount > 0 && simulation.backlogReadCount > 0, "the run has used backlogs")
        #expect(simulation.hasDetectedFlood && simulation.hasDroppedRecords, "the input buffer has overflowed")
    }

    @Test func aRecordOvertakesAFloodOfQuickRecords() throws {
        var simulation = try Simulation(seed: 1)
        for key in Array(repeating: "~flood~a", count: 200) + ["~other~a"] {
            try simulation.append(order("add 1", key: key), key: key, to: "orders")
        }
        // Reading is much faster than a commit. The flood alone needs a hundred commits.
        for _ in 0..<10 {
            for _ in 0..<500 { simulation.readForPartition() }
            try simulation.step(isDisturbed: false)
        }
        #expect(simulation.partition.state.hasState(try GrainID(type: Counter.type, key: "~other~a")))
    }
}
