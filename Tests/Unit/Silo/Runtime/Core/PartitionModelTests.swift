import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Compares the partition core with a simple model, using random batches, aborts and restores. It needs no tasks,
/// clocks or Kafka.
///
/// After each committed batch, the state restored from the produced records must equal the state in memory, and both
/// must equal the model. A batch that did not commit must not change anything.
@Suite(.timeLimit(.minutes(5))) struct PartitionModelTests {
    /// The expected state of a counter.
    private struct Expected: Equatable {
        var total = 0
        var timer: Timestamp?
        var notes: [Int] = []
    }

    private struct Simulation {
        var random: SeededGenerator
        let codec = MemoryCodec()
        let catalog: GrainCatalog
        let origin: BatchOrigin
        var state: PartitionState
        var model: [String: Expected] = [:]
        var replies: [String: (total: Int, at: Timestamp)] = [:]
        var changelog: [ProducerRecord] = []
        var now = Timestamp(millisecondsSinceEpoch: 1_000_000)
        var offset: Int64 = 0
        var lastVersions: [GrainID: UInt64] = [:]
        let keys = ["a", "b", "c", "d", "e"]

        init(seed: UInt64) throws {
            random = SeededGenerator(seed: seed)
            var limits = GrainLimits()
            limits.maximumLiveGrains = 4
            limits.requestWindow = .seconds(120)
            catalog = try GrainCatalog(
                [HostedGrain(Counter.self)], codec: codec, limits: limits)
            let partitioner = try Partitioner(partitionCount: 1)
            origin = BatchOrigin(
                partition: 0, partitioner: partitioner, nodeID: "n", limits: limits, codec: codec)
            state = PartitionState(knownTypes: [Counter.type], limits: limits)
        }

        mutating func run(steps: Int) async throws {
            for _ in 0..<steps {
                await Task.yield()
                now = now.advanced(by: .milliseconds(Int64.random(in: 0...20_000, using: &random)))
                try runBatch()
                try compareWithModel()
                if Int.random(in: 0..<6, using: &random) == 0 { try restore() }
            }
        }

        private mutating func runBatch() throws {
            var batch = Batch()
            var next = model
            var nextReplies = replies
            batch.timers = state.removeDueTimers(at: now, limit: 100)
            var prepared = PreparedBatch(catalog)
            var inputs: [TurnInput] = []
            for entry in batch.timers {
                switch entry.subject {
                case .deletion(let key): prepared.deleted.append(key)
                case .replies: throw TestFailure("\(entry) is not an input")
                case .timer(let grain, let name):
                    next[grain.key, default: Expected()].timer = nil
                    next[grain.key, default: Expected()].total += 1_000
                    inputs.append(
                        TurnInput(
                            source: .timer(GrainTimer(name: name, dueAt: entry.dueAt)), grain: grain,
                            handler: .timer(name), payload: .timer))
                }
            }
            for _ in 0..<Int.random(in: 0...6, using: &random) {
                let key = keys.randomElement(using: &random)!
                let input =
                    Bool.random(using: &random)
                    ? try event(key, batch: &batch, next: &next)
                    : try call(key, batch: &batch, next: &next, replies: &nextReplies)
                inputs.append(input)
            }
            let before = state.grains.count
            prepared.inputs = inputs
            let output = try execute(prepared, batch)
            guard let transaction = output.transaction else {
                // Nothing was committed, so the model must be unchanged and no reminder can have fired.
                state.reinstate(batch.timers)
                return try requireEqual(next, model, message: "a batch without a transaction changes nothing")
            }
            guard Int.random(in: 0..<4, using: &random) > 0 else {
                state.reinstate(batch.timers)
                return try requireEqual(before, state.grains.count, message: "an aborted batch changes nothing")
            }
            changelog += transaction.records.filter { $0.topic == Topics.state }
            state.apply(output, fired: batch.timers)
            model = next
            replies = nextReplies
            for (call, reply) in output.replies {
                let value = try MessageCoding.decode(Int.self, from: reply)
                try requireEqual(
                    value, nextReplies[call.request.requestID]?.total, message: "the reply of \(call.request.requestID)"
                )
            }
        }

        private mutating func execute(_ prepared: PreparedBatch, _ batch: Batch) throws -> BatchOutput {
            let sequence = state.sequence + 1
            var pages = ReplyLog.OpenPages()
            var finished: [GrainJob] = []
            for group in prepared.grouped() {
                var job = GrainJob(
                    grain: group.grain, kind: catalog.kinds[group.grain.type]!, committed: state.grains[group.grain],
                    live: state.liveGrain(group.grain), inputs: group.inputs,
                    memory: state.memory(of: group.inputs, of: group.grain, at: now, open: &pages), now: now,
                    sequence: sequence)
                try requireEqual(job.runImmediately(), true, message: "the counter's handlers do not suspend")
                finished.append(job)
            }
            var output = BatchOutput(
                progress: PartitionProgress(
                    sequence: sequence, nextOffsets: batch.positions(from: state.progress?.nextOffsets ?? [:]),
                    lastTime: now, forgottenCallsEnd: state.forgottenCallsEnd),
                replies: state.replies.vacancies)
            try output.assemble(finished, prepared, consumed: batch.recordCount, origin: origin)
            return output
        }

        private mutating func event(
            _ key: String, batch: inout Batch, next: inout [String: Expected]
        ) throws -> TurnInput {
            let number = Int.random(in: 1...9, using: &random)
            let text: String
            var expected = next[key] ?? Expected()
            switch Int.random(in: 0..<6, using: &random) {
            case 0:
                text = "complete"
                expected = Expected()
            case 1:
                text = "ring \(number * 1_000)"
                expected.timer = now.advanced(by: .seconds(number))
            case 5:
                text = "note \(number)"
                expected.notes.append(number)
            case 2:
                text = "silence"
                expected.timer = nil
            default:
                text = "add \(number)"
                expected.total += number
            }
            // A turn that leaves a new grain in its initial state does not create the grain.
            next[key] = text == "complete" || expected == Expected() && next[key] == nil ? nil : expected
            let record = ConsumedRecord(
                topicPartition: TopicPartition(topic: "orders", partition: 0), offset: offset, timestamp: now,
                key: Bytes(key.utf8), value: try codec.encode(order(text, key: key)))
            offset += 1
            batch.events.append(.record(record))
            guard case .turns(let inputs) = catalog.knownDisposition(of: record, at: origin), let input = inputs.first
            else {
                throw TestFailure("the order did not produce a turn")
            }
            return input
        }

        private mutating func call(
            _ key: String, batch: inout Batch, next: inout [String: Expected],
            replies: inout [String: (total: Int, at: Timestamp)]
        ) throws -> TurnInput {
            let number = Int.random(in: 1...9, using: &random)
            // Use few IDs, so that many requests are duplicates and some arrive after the deduplication window. Each ID
            // belongs to one key.
            let id = "\(key)-\(Int.random(in: 0..<40, using: &random))"
            if replies[id].map({ $0.at.advanced(by: origin.limits.requestWindow) <= now }) ?? true {
                next[key, default: Expected()].total += number
                replies[id] = (next[key]?.total ?? 0, now)
            }
            let request = GrainCallRequest(
                requestID: id, grain: try GrainID(type: Counter.type, key: key), kind: .command, method: "Add",
                payload: try MessageCoding.encode(Add(amount: number)), timeLeft: .seconds(1))
            let pending = PendingCall(request, deadline: .now.advanced(by: .seconds(60)))
            batch.calls.append(pending)
            return TurnInput(
                source: .call(pending), grain: request.grain, handler: .command("Add"),
                payload: .command(request.payload))
        }

        private mutating func restore() throws {
            var restored = PartitionState(knownTypes: [Counter.type], limits: origin.limits)
            for record in changelog {
                switch ChangelogKey(record.key ?? []) {
                case .progress: restored.restore(.progress(try codec.read(PartitionProgress.self, record)))
                case .grain(let grain):
                    let value = try record.value.map {
                        CommittedGrain.readable(try codec.read(GrainStateRecord.self, $0))
                    }
                    restored.restore(.grain(grain, value))
                case .replies:
                    let key = ChangelogKey(record.key ?? [])
                    let page = try record.value.map { ReplyPage(key, try codec.read(RecordedReplies.self, $0)) }
                    restored.restore(.replies(key, page))
                case .elements(let list, let first):
                    let elements = try record.value.map { try codec.read(ListElements.self, $0).elements }
                    restored.restore(.elements(list, first: first, elements))
                default: throw TestFailure("an unexpected key")
                }
            }
            restored.finishRestore()
            try requireEqual(records(restored), records(state), message: "a restore gives the committed state")
            try requireEqual(pages(restored), pages(state), message: "the cached replies")
            // Exclude replies, because a restored partition drops expired pages only when it checks its timers.
            try requireEqual(
                restored.stateBytes - restored.replies.bytes, state.stateBytes - state.replies.bytes,
                message: "the state size")
            try requireEqual(restored.progress, state.progress, message: "the progress")
            state = restored
        }

        private func records(_ state: PartitionState) -> [GrainID: GrainStateRecord] {
            state.grains.compactMapValues { if case .readable(let record) = $0 { record } else { nil } }
        }

        private func pages(_ state: PartitionState) -> [ChangelogKey: Timestamp] {
            Dictionary(uniqueKeysWithValues: state.replies.ends).filter { $0.value > now }
        }

        private mutating func compareWithModel() throws {
            for key in keys {
                let id = try GrainID(type: Counter.type, key: key)
                let record = records(state)[id]
                let expected = model[key]
                guard let expected else {
                    try requireEqual(record == nil, true, message: "\(key) has no state")
                    continue
                }
                let encoded = try record.flatMap { try EncodedState($0) }
                let grain = try encoded.flatMap { try StateFormat<Counter>.json.decode($0, codec) }
                try requireEqual(grain?.total, expected.total, message: "the total of \(key)")
                try requireEqual(record?.timers.first?.dueAt, expected.timer, message: "the timer of \(key)")
                let list = record?.lists.first.map { ListID(grain: id, name: $0.name, life: $0.life) }
                let notes = list.map { state.lists.read($0, from: 0, limit: .max) } ?? []
                try requireEqual(
                    notes.map { String(decoding: $0, as: UTF8.self) }, expected.notes.map(String.init),
                    message: "the notes of \(key)")
                let version = state.version(of: id)
                try requireEqual(
                    version >= lastVersions[id] ?? 0, true, message: "the version of \(key) never decreases")
                lastVersions[id] = version
            }
        }

        private func requireEqual<Value: Equatable>(_ actual: Value, _ expected: Value, message what: String) throws {
            guard actual != expected else { return }
            throw TestFailure("\(what): \(actual) instead of \(expected)")
        }
    }

    @Test(arguments: 1...20)
    func committedStateEqualsTheModelAndTheRestore(seed: Int) async throws {
        var simulation = try Simulation(seed: UInt64(seed))
        do {
            try await simulation.run(steps: 60)
        } catch {
            Issue.record("seed \(seed): \(error)")
        }
    }

    /// A silo that hosts the grain type fires these reminders later.
    @Test func remindersOfUnknownGrainTypesArePreserved() throws {
        let due = Timestamp(millisecondsSinceEpoch: 1_000)
        var state = PartitionState(knownTypes: [Counter.type], limits: GrainLimits())
        for type: GrainType in ["counter", "stranger"] {
            let record = GrainStateRecord(
                version: 1, committedAt: due, codec: .json, state: [], timers: [GrainTimer(name: "x", dueAt: due)])
            state.restore(.grain(try GrainID(type: type, key: "a"), .readable(record)))
        }
        state.finishRestore()
        let known = TimerEntry(dueAt: due, subject: .timer(try GrainID(type: "counter", key: "a"), name: "x"))
        #expect(state.removeDueTimers(at: due, limit: 10) == [known])
        #expect(state.nextDue == nil)
        #expect(state.grains.count == 2)
    }

    @Test(arguments: [2, 10_000])
    func reschedulingAReminderTakesNoMemory(distinctTimes: Int64) throws {
        let grain = try GrainID(type: "counter", key: "a")
        var state = PartitionState(knownTypes: [Counter.type], limits: GrainLimits())
        var due = Timestamp(millisecondsSinceEpoch: 0)
        for version: Int64 in 1...5_000 {
            due = Timestamp(millisecondsSinceEpoch: 1_000_000 + version % distinctTimes)
            let timers = [GrainTimer(name: "x", dueAt: due)]
            let record = GrainStateRecord(version: version, committedAt: due, codec: .json, state: [], timers: timers)
            let progress = PartitionProgress(sequence: version, nextOffsets: [:], lastTime: due)
            var output = BatchOutput(progress: progress, replies: state.replies.vacancies)
            output.commits = [GrainCommit(grain: grain, record: record)]
            state.apply(output)
        }
        #expect(state.timerCount <= 1_024)
        #expect(state.removeDueTimers(at: due, limit: 1) == [TimerEntry(dueAt: due, subject: .timer(grain, name: "x"))])
    }

    /// A query can finish after the partition stops serving, and cache a decoded state during the next restore.
    @Test func restoreClearsDecodedStates() throws {
        let grain = try GrainID(type: "counter", key: "a")
        var state = PartitionState(knownTypes: [Counter.type], limits: GrainLimits())
        for version: Int64 in 1...2 {
            let record = GrainStateRecord(
                version: version, committedAt: Timestamp(millisecondsSinceEpoch: 1_000), codec: .json, state: [])
            state.restore(.grain(grain, .readable(record)))
            if version == 1 { state.keepLive(Counter(), grain, version: 1) }
        }
        state.finishRestore()
        #expect(state.liveGrain(grain) == nil)
    }
}
