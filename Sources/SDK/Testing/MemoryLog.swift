import OrchestraCore
package import OrchestraKafka
package import OrchestraRecords
package import OrchestraSilo
import Synchronization

/// Fences previous owners by calling a closure that the test provides.
package struct TestOwnerFencing: OwnerFencing {
    /// The silos whose processes have exited.
    package var ended: Set<String> = []
    private let body: @Sendable (PartitionClaim) async -> FencingResult?

    package init(body: @escaping @Sendable (PartitionClaim) async -> FencingResult?) { self.body = body }

    package func hasEnded(_ silo: String, generation: Int64) -> Bool { ended.contains(silo) }

    package func leaseLeft(ofGeneration generation: Int64?) -> Duration { .zero }

    package func revoke(_ claim: PartitionClaim, of partition: Int32) async throws(KafkaError) -> FencingResult? {
        await body(claim)
    }
}

/// An in-memory model of Kafka with transactions, fencing, control markers, end-of-partition events and fault
/// injection.
package final class MemoryLog: Sendable {
    package init() {}

    /// An outcome to inject into a commit.
    package enum Fault: Sendable {
        /// The commit succeeds.
        case none
        /// The transaction aborts with the given error name.
        case abort(name: String)
        /// Nothing is written, and the producer is fenced.
        case fence
        /// The commit succeeds, but the producer receives a fencing error.
        case commitThenFence
        /// The commit succeeds, but the response is lost.
        case commitThenUnknown
        /// Nothing is written, and the producer does not learn the outcome.
        case dropThenUnknown
    }

    package enum Entry: Sendable {
        case record(ProducerRecord)
        /// An aborted record or a control marker. It occupies an offset but is never delivered.
        case hidden
    }

    private struct State {
        var entries: [TopicPartition: [Entry]] = [:]
        var firstOffsets: [TopicPartition: Int64] = [:]
        /// The current epoch of each transactional id.
        var epochs: [String: Int] = [:]
        var faults: [Fault] = []
        var faultPlan: (@Sendable (TransactionBatch) -> Fault?)?
        /// A predicate for records that abort their transaction with a size error.
        var poison: (@Sendable (ProducerRecord) -> Bool)?
        var commits: [TransactionBatch] = []
        var aborts = 0
        var isBlocked = false
        /// A hook that runs before each producer or reader operation, so that tests can interleave silos.
        var operationHook: (@Sendable () async -> Void)?
        var readers: [OneShot<Void>] = []
        var blocked: [OneShot<Void>] = []
        /// The number of times that a changelog was opened.
        var changelogOpenings = 0
        /// Whether to suppress end-of-partition events, as for a partition that is written continuously.
        var hidesEnds = false
        /// A hook that runs after a partition's watermarks are read and before they are returned.
        var watermarkHook: (@Sendable () -> Void)?
    }

    private let state = Mutex(State())

    /// Returns a transactional producer that writes to this log.
    package func makeProducer(_ transactionalID: String) -> any TransactionSink {
        Sink(log: self, transactionalID: transactionalID)
    }

    // MARK: Test controls

    package var commits: [TransactionBatch] { state.withLock { $0.commits } }
    /// The number of commits that are currently blocked.
    package var blockedCommits: Int { state.withLock { $0.isBlocked ? $0.blocked.count : 0 } }
    /// Returns the number of times that a transactional id was initialized or fenced.
    package func epoch(of transactionalID: String) -> Int { state.withLock { $0.epochs[transactionalID, default: 0] } }
    package var aborts: Int { state.withLock { $0.aborts } }
    package func inject(_ faults: Fault...) { state.withLock { $0.faults += faults } }
    package func setPoison(_ poison: (@Sendable (ProducerRecord) -> Bool)?) { state.withLock { $0.poison = poison } }

    /// Sets a hook that every producer and reader awaits before each operation.
    package func setOperationHook(_ operationHook: @escaping @Sendable () async -> Void) {
        state.withLock { $0.operationHook = operationHook }
    }

    /// Sets a closure that chooses the fault of each commit for which none was injected.
    func setFaultPlan(_ plan: @escaping @Sendable (TransactionBatch) -> Fault?) {
        state.withLock { $0.faultPlan = plan }
    }

    private func runOperationHook() async { await state.withLock { $0.operationHook }?() }

    /// Blocks or unblocks all commits.
    package func blockCommits(_ isBlocked: Bool) {
        let waiting = state.withLock { state in
            state.isBlocked = isBlocked
            defer { if !isBlocked { state.blocked = [] } }
            return isBlocked ? [] : state.blocked
        }
        for wait in waiting { wait.resolve(()) }
    }

    /// Appends a record as an external producer would, and returns its offset.
    @discardableResult
    package func append(_ record: ProducerRecord) -> Int64 {
        let (offset, readers) = state.withLock { state in
            let place = TopicPartition(topic: record.topic, partition: record.partition)
            state.entries[place, default: []].append(.record(record))
            return (Int64(state.entries[place, default: []].count - 1), removeWaitingReaders(&state))
        }
        for reader in readers { reader.resolve(()) }
        return offset
    }

    /// Appends a control marker or aborted record, as an external transaction would.
    package func appendHidden(_ topic: String, _ partition: Int32) {
        let readers = state.withLock { state in
            state.entries[TopicPartition(topic: topic, partition: partition), default: []].append(.hidden)
            return removeWaitingReaders(&state)
        }
        for reader in readers { reader.resolve(()) }
    }

    /// Fences the current producer of a transactional id.
    package func fence(_ transactionalID: String) { state.withLock { $0.epochs[transactionalID, default: 0] += 1 } }

    /// A fencing strategy that immediately fences every previous owner.
    package var immediateFencing: TestOwnerFencing {
        TestOwnerFencing { previousOwner in
            await self.runOperationHook()
            self.fence(previousOwner.transactionalId)
            return .fenced(answersUntil: .now)
        }
    }

    /// The number of times that a changelog was opened.
    package var changelogOpenings: Int { state.withLock { $0.changelogOpenings } }

    /// Sets a hook that runs after a partition's watermarks are read and before they are returned.
    package func setWatermarkHook(_ watermarkHook: (@Sendable () -> Void)?) {
        state.withLock { $0.watermarkHook = watermarkHook }
    }

    package func hideEnds() { state.withLock { $0.hidesEnds = true } }

    /// Removes a record without changing any offsets, as compaction does.
    package func compactAway(_ topic: String, _ partition: Int32, at offset: Int64) {
        state.withLock { state in
            state.entries[TopicPartition(topic: topic, partition: partition)]?[Int(offset)] = .hidden
        }
    }

    /// Deletes the records below an offset, as retention does.
    package func deleteRecords(_ topic: String, _ partition: Int32, below offset: Int64) {
        state.withLock { $0.firstOffsets[TopicPartition(topic: topic, partition: partition)] = offset }
    }

    /// Returns the next offset of a partition.
    package func end(_ place: TopicPartition) -> Int64 { range(place).high }

    package func records(_ topic: String) -> [ProducerRecord] {
        state.withLock { state in
            state.entries.filter { $0.key.topic == topic }.sorted { $0.key < $1.key }
                .flatMap { $0.value }.compactMap { if case .record(let record) = $0 { record } else { nil } }
        }
    }

    // MARK: Runtime interface

    /// Returns a reader that starts at the beginning of a partition.
    package func reader(of place: TopicPartition) -> any RecordSource {
        if place.topic == Topics.state { state.withLock { $0.changelogOpenings += 1 } }
        return reader(at: [place: range(place).low])
    }

    func reader(at positions: [TopicPartition: Int64]) -> any RecordSource { Source(log: self, positions: positions) }

    func watermarks(of place: TopicPartition) async -> (low: Int64, high: Int64) {
        await runOperationHook()
        let answer = range(place)
        state.withLock { $0.watermarkHook }?()
        return answer
    }

    private func removeWaitingReaders(_ state: inout State) -> [OneShot<Void>] {
        defer { state.readers = [] }
        return state.readers
    }

    private func range(_ place: TopicPartition) -> (low: Int64, high: Int64) {
        state.withLock { ($0.firstOffsets[place, default: 0], Int64($0.entries[place, default: []].count)) }
    }

    private final class Sink: TransactionSink {
        let log: MemoryLog
        let transactionalID: String
        private let epoch = Mutex(0)

        init(log: MemoryLog, transactionalID: String) {
            self.log = log
            self.transactionalID = transactionalID
        }

        func initialize(timeout: Duration) async throws(KafkaError) {
            await log.runOperationHook()
            let next = log.state.withLock { state in
                state.epochs[transactionalID, default: 0] += 1
                return state.epochs[transactionalID, default: 0]
            }
            epoch.withLock { $0 = next }
        }

        func commit(_ batch: TransactionBatch) async throws(KafkaError) {
            let wait = log.state.withLock { state -> OneShot<Void>? in
                guard state.isBlocked else { return nil }
                let wait = OneShot<Void>()
                state.blocked.append(wait)
                return wait
            }
            await wait?.value(ifCancelled: ())
            await log.runOperationHook()
            let epoch = epoch.withLock { $0 }
            try log.commit(batch, as: transactionalID, epoch: epoch)
        }

        func close() async {}
    }

    private func commit(_ batch: TransactionBatch, as transactionalID: String, epoch: Int) throws(KafkaError) {
        let (error, readers) = state.withLock { state -> (KafkaError?, [OneShot<Void>]) in
            guard state.epochs[transactionalID, default: 0] == epoch else {
                return (KafkaError(kind: .fenced, name: "_FENCED", message: "fenced"), [])
            }
            if let poison = state.poison, batch.records.contains(where: poison) {
                write(batch, hidden: true, &state)
                return (
                    KafkaError(kind: .abortable, name: "MSG_SIZE_TOO_LARGE", message: "too large"),
                    removeWaitingReaders(&state)
                )
            }
            let fault = state.faults.isEmpty ? state.faultPlan?(batch) : state.faults.removeFirst()
            let error: KafkaError?
            switch fault {
            case nil, .some(.none):
                write(batch, hidden: false, &state)
                error = nil
            case .abort(let name):
                write(batch, hidden: true, &state)
                error = KafkaError(kind: .abortable, name: name, message: "aborted")
            case .fence:
                state.epochs[transactionalID, default: 0] += 1
                error = KafkaError(kind: .fenced, name: "_FENCED", message: "timed out")
            case .commitThenFence:
                write(batch, hidden: false, &state)
                state.epochs[transactionalID, default: 0] += 1
                error = KafkaError(kind: .fenced, name: "_FENCED", message: "timed out")
            case .commitThenUnknown:
                write(batch, hidden: false, &state)
                error = KafkaError(kind: .outcomeUnknown, name: "_TIMED_OUT", message: "no answer")
            case .dropThenUnknown:
                error = KafkaError(kind: .outcomeUnknown, name: "_TIMED_OUT", message: "no answer")
            }
            return (error, removeWaitingReaders(&state))
        }
        for reader in readers { reader.resolve(()) }
        if let error { throw error }
    }

    private func write(_ batch: TransactionBatch, hidden: Bool, _ state: inout State) {
        for record in batch.records {
            let place = TopicPartition(topic: record.topic, partition: record.partition)
            state.entries[place, default: []].append(hidden ? .hidden : .record(record))
        }
        for place in Set(batch.records.map { TopicPartition(topic: $0.topic, partition: $0.partition) }) {
            state.entries[place, default: []].append(.hidden)
        }
        if hidden { state.aborts += 1 } else { state.commits.append(batch) }
    }

    private final class Source: RecordSource {
        let log: MemoryLog
        private let positions: Mutex<[TopicPartition: Int64]>
        private let ended = Mutex<[TopicPartition: Int64]>([:])

        init(log: MemoryLog, positions: [TopicPartition: Int64]) {
            self.log = log
            self.positions = Mutex(positions)
        }

        func next(maximumRecords: Int) async throws(KafkaError) -> [RecordStreamEvent] {
            while !Task.isCancelled {
                await log.runOperationHook()
                let (events, wait) = log.state.withLock { state in
                    let events = readEvents(maximumRecords, state)
                    guard events.isEmpty else { return (events, nil as OneShot<Void>?) }
                    let wait = OneShot<Void>()
                    state.readers.append(wait)
                    return ([], wait)
                }
                if !events.isEmpty { return events }
                await wait?.value(ifCancelled: ())
            }
            throw KafkaError(kind: .closed, name: "_DESTROY", message: "cancelled")
        }

        private func readEvents(_ maximum: Int, _ state: State) -> [RecordStreamEvent] {
            var events: [RecordStreamEvent] = []
            positions.withLock { positions in
                for place in positions.keys.sorted() {
                    let entries = state.entries[place, default: []]
                    while events.count < maximum, let next = positions[place], next < entries.count {
                        positions[place] = next + 1
                        guard case .record(let record) = entries[Int(next)] else { continue }
                        events.append(
                            .record(
                                ConsumedRecord(
                                    topicPartition: place, offset: next,
                                    timestamp: Timestamp(millisecondsSinceEpoch: 0), key: record.key,
                                    value: record.value, headers: record.headers)))
                    }
                    let position = positions[place] ?? 0
                    guard !state.hidesEnds, position == entries.count, ended.withLock({ $0[place] }) != position else {
                        continue
                    }
                    ended.withLock { $0[place] = position }
                    events.append(.endOfPartition(place, nextOffset: position))
                }
            }
            return events
        }

        func close() async {}
    }
}
