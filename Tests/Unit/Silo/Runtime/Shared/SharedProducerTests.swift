import Logging
import OrchestraKafka
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests the shared transactional producer, which commits batches from many partitions in one transaction.
@Suite(.timeLimit(.minutes(5))) struct SharedProducerTests {
    private final class Bench: Sendable {
        let log = MemoryLog()
        let clock = TestClock()
        let producer: SharedProducer
        let endings = Locked<[KafkaError]>([])
        let committed = Locked<[TransactionBatch]>([])

        init(linger: Duration = .zero) {
            let log = log
            let committed = committed
            producer = SharedProducer(
                logger: quiet, on: QueueExecutor.tests, linger: linger,
                didCommit: { batch in committed.use { $0.append(batch) } }
            ) {
                log.makeProducer("silo-1")
            }
            let endings = endings
            producer.use { producer in producer.onEndOfEpoch { error in endings.use { $0.append(error) } } }
        }

        /// Runs the producer while `body` runs.
        func run(_ body: (Bench) async throws -> Void) async throws {
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { await self.producer.run() }
                do { try await body(self) } catch {
                    await producer.end()
                    throw error
                }
                await producer.end()
                try await group.waitForAll()
            }
        }

        func sink() async throws -> any TransactionSink {
            let sink = producer.makeSink()
            try await sink.initialize(timeout: .seconds(1))
            return sink
        }

        func batch(_ partition: Int32, _ text: String = "x", offset: Int64? = nil) -> TransactionBatch {
            let record = ProducerRecord(topic: "t", partition: partition, key: nil, value: Bytes(text.utf8))
            let place = TopicPartition(topic: "in", partition: partition)
            return TransactionBatch(records: [record], offsets: offset.map { [place: $0] } ?? [:])
        }

        /// Queues one batch per sink behind a blocked transaction, so that they share the next one, and returns their
        /// errors.
        func commitTogether(
            _ sinks: [any TransactionSink], text: (Int) -> String = { _ in "x" }, release: () -> Void = {}
        ) async throws -> [KafkaError.Kind?] {
            log.blockCommits(true)
            let blocker = try await sink()
            async let first: Void = blocker.commit(batch(99))
            try await eventually("a transaction has begun") { self.log.blockedCommits == 1 }
            let outcomes = Locked<[Int: KafkaError.Kind?]>([:])
            try await withThrowingTaskGroup(of: Void.self) { group in
                for (index, sink) in sinks.enumerated() {
                    let batch = batch(Int32(index), text(index))
                    group.addTask {
                        do throws(KafkaError) {
                            try await sink.commit(batch)
                            outcomes.use { $0[index] = .some(nil) }
                        } catch {
                            outcomes.use { $0[index] = error.kind }
                        }
                    }
                }
                try await eventually("the batches are queued") { self.producer.use { $0.queuedCommits } == sinks.count }
                release()
                log.blockCommits(false)
                try await group.waitForAll()
            }
            try await first
            return sinks.indices.map { outcomes.value[$0] ?? nil }
        }
    }

    @Test func queuedBatchesShareTransaction() async throws {
        try await Bench().run { bench in
            var sinks: [any TransactionSink] = []
            for _ in 0..<8 { sinks.append(try await bench.sink()) }
            let outcomes = try await bench.commitTogether(sinks)
            #expect(outcomes.allSatisfy { $0 == nil })
            #expect(bench.log.commits.map(\.records.count) == [1, 8])
        }
    }

    @Test func smallTransactionWaitsForBusyPartition() async throws {
        try await Bench(linger: .seconds(600)).run { bench in
            let quick = try await bench.sink()
            let slow = try await bench.sink()
            let idle = try await bench.sink()
            bench.producer.use { _ in for sink in [slow, idle] { sink.announce(isBusy: true) } }
            async let first: Void = quick.commit(bench.batch(0))
            async let second: Void = slow.commit(bench.batch(1))
            try await eventually("both batches are queued") { bench.producer.use { $0.queuedCommits } == 2 }
            // This partition's turns changed nothing, so it has no batch to commit.
            bench.producer.use { _ in idle.announce(isBusy: false) }
            _ = try await (first, second)
            #expect(bench.log.commits.map(\.records.count) == [2])
        }
    }

    @Test(arguments: [(Duration.milliseconds(10), 1), (.seconds(600), 100)])
    func slowTurnDelaysOnlySmallTransactionsBriefly(linger: Duration, records: Int) async throws {
        try await Bench(linger: linger).run { bench in
            let quick = try await bench.sink()
            let stuck = try await bench.sink()
            bench.producer.use { _ in stuck.announce(isBusy: true) }
            try await quick.commit(.merged(Array(repeating: bench.batch(0), count: records)))
            #expect(bench.log.commits.map(\.records.count) == [records])
        }
    }

    @Test func allPartitionsJoinOneEpoch() async throws {
        let bench = Bench()
        try await bench.run { bench in
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<16 { group.addTask { _ = try await bench.sink() } }
                try await group.waitForAll()
            }
            #expect(bench.log.epoch(of: "silo-1") == 1, "the producer is initialized once")
        }
    }

    @Test func poisonRecordFailsOnlyItsOwnBatch() async throws {
        try await Bench().run { bench in
            var sinks: [any TransactionSink] = []
            for _ in 0..<5 { sinks.append(try await bench.sink()) }
            bench.log.setPoison { $0.value == Bytes("poison".utf8) }
            let outcomes = try await bench.commitTogether(sinks, text: { $0 == 3 ? "poison" : "x" })
            #expect(outcomes == [nil, nil, nil, .abortable, nil])
            #expect(bench.log.records("t").count { $0.value == Bytes("poison".utf8) } == 0)
            #expect(bench.endings.value.isEmpty)
        }
    }

    @Test func networkErrorFailsEveryBatch() async throws {
        try await Bench().run { bench in
            var sinks: [any TransactionSink] = []
            for _ in 0..<3 { sinks.append(try await bench.sink()) }
            // The first transaction is already in flight, so the fault hits the second one.
            let outcomes = try await bench.commitTogether(
                sinks, release: { bench.log.inject(.none, .abort(name: "_TRANSPORT")) })
            #expect(outcomes == [.abortable, .abortable, .abortable])
            try await sinks[0].commit(bench.batch(0))
        }
    }

    @Test func unknownOutcomeEndsEpochForAllPartitions() async throws {
        try await Bench().run { bench in
            let one = try await bench.sink()
            let two = try await bench.sink()
            bench.log.inject(.commitThenUnknown)
            await expect(.outcomeUnknown) { try await one.commit(bench.batch(1)) }
            await expect(.fenced, "the sink is still in the old epoch") { try await two.commit(bench.batch(2)) }
            #expect(bench.endings.value.count == 1)
            try await one.initialize(timeout: .seconds(1))
            try await one.commit(bench.batch(1))
            await expect(.fenced, "each sink must rejoin separately") { try await two.commit(bench.batch(2)) }
            try await two.initialize(timeout: .seconds(1))
            try await two.commit(bench.batch(2))
            #expect(bench.log.epoch(of: "silo-1") == 2)
        }
    }

    @Test func fencingEndsEpochAndFailsQueuedBatches() async throws {
        try await Bench().run { bench in
            let one = try await bench.sink()
            let two = try await bench.sink()
            bench.log.blockCommits(true)
            async let first = kind { try await one.commit(bench.batch(0)) }
            try await eventually("a transaction has begun") { bench.log.blockedCommits == 1 }
            async let second = kind { try await two.commit(bench.batch(1)) }
            try await eventually("the second batch is queued") { bench.producer.use { $0.queuedCommits } == 1 }
            bench.log.fence("silo-1")
            bench.log.blockCommits(false)
            #expect(await first == .fenced)
            #expect(await second == .fenced)
            #expect(bench.log.records("t").isEmpty)
        }
    }

    @Test func reportsCommittedBatchesWithOffsets() async throws {
        try await Bench().run { bench in
            let one = try await bench.sink()
            let two = try await bench.sink()
            try await one.commit(bench.batch(1, offset: 10))
            try await two.commit(bench.batch(2, offset: 20))
            #expect(bench.committed.value.map(\.offsets) == [[place(1): 10], [place(2): 20]])
            bench.log.fence("silo-1")
            #expect(await kind { try await two.commit(bench.batch(2, offset: 21)) } == .fenced)
            #expect(bench.committed.value.count == 2)
        }
    }

    @Test func commitsNothingAfterShutdown() async throws {
        let bench = Bench()
        let sink = bench.producer.makeSink()
        try await bench.run { bench in
            try await sink.initialize(timeout: .seconds(1))
            try await sink.commit(bench.batch(1))
        }
        await expect(.fenced) { try await sink.commit(bench.batch(1)) }
        await expect(.closed) { try await sink.initialize(timeout: .seconds(1)) }
    }

    private func place(_ partition: Int32) -> TopicPartition { TopicPartition(topic: "in", partition: partition) }

    private func expect(
        _ expected: KafkaError.Kind, _ comment: Comment? = nil, sourceLocation: SourceLocation = #_sourceLocation,
        body: () async throws -> Void
    ) async {
        let actual = await kind(body)
        #expect(actual == expected, comment, sourceLocation: sourceLocation)
    }

    private func kind(_ body: () async throws -> Void) async -> KafkaError.Kind? {
        do {
            try await body()
            return nil
        } catch {
            return (error as? KafkaError)?.kind
        }
    }

    @Test func supersededProducerDoesNotFinishOpeningEpoch() async throws {
        let log = MemoryLog()
        let isOpening = OneShot<Void>()
        let isHeard = OneShot<Void>()
        let producer = SharedProducer(logger: Logger(label: "test"), on: QueueExecutor.tests) {
            isOpening.resolve(())
            await isHeard.value()
            return log.makeProducer("silo-1")
        }
        let joining = Task { try await producer.makeSink().initialize(timeout: .seconds(1)) }
        await isOpening.value()
        await producer.supersede()
        isHeard.resolve(())
        await #expect(throws: KafkaError.self) { try await joining.value }
        #expect(await !producer.isOpen)
    }
}
