import OrchestraCore
import OrchestraKafka
import OrchestraTestSupport
import Testing

/// Tests that need a real broker: transaction visibility, fencing, restarts and rebalances.
@Suite(.timeLimit(.minutes(5)))
struct BrokerTests {
    private let partition = TopicPartition(topic: "t", partition: 0)
    private let topic = TopicSpecification(name: "t", partitions: 4)

    private func batch(_ values: String...) -> [ProducerRecord] { values.map { .text($0, to: "t") } }

    private func failure(_ producer: TransactionalProducer, _ batch: [ProducerRecord]) async -> KafkaError? {
        await #expect(throws: KafkaError.self) { try await producer.commit(batch) }
    }

    /// Returns the text of every record up to the current end of the partition.
    private func all(_ broker: TestBroker, _ isolation: Isolation) async throws -> [String?] {
        let consumer = try PartitionConsumer(await broker.configuration(), isolation: isolation, logger: quiet)
        let stream = try await consumer.open([partition: .beginning])
        var texts: [String?] = []
        while true {
            for event in try await stream.next(maximumRecords: 1000) {
                switch event {
                case .record(let record): texts.append(record.text)
                case .endOfPartition:
                    await consumer.close()
                    return texts
                }
            }
        }
    }

    @Test func createsTopicsIdempotentlyAndCountsPartitions() async throws {
        try await TestBroker.with { broker in
            let admin = try Admin(await broker.configuration(), logger: quiet)
            let compacted = TopicSpecification(
                name: "c", partitions: 2, replicationFactor: -1, configuration: ["cleanup.policy": "compact"])
            for _ in 0..<2 { try await admin.create([topic, compacted], timeout: .seconds(10)) }
            let counts = try await admin.partitionCounts(of: ["t", "c", "missing"], timeout: .seconds(10))
            #expect(counts == ["t": 4, "c": 2])
            let bad = TopicSpecification(name: "b", partitions: 1, configuration: ["cleanup.policy": "nonsense"])
            let error = await #expect(throws: KafkaError.self) {
                try await admin.create([bad], timeout: .seconds(10))
            }
            #expect(error?.kind == .badConfiguration)
            let producer = try Producer(await broker.configuration(), logger: quiet)
            for _ in 0..<3 { _ = try await producer.send(.text("x", to: "t")) }
            let (low, high) = try await admin.watermarks(of: partition, timeout: .seconds(10))
            #expect((low, high) == (0, 3))
            let unknown = await #expect(throws: KafkaError.self) {
                _ = try await admin.watermarks(of: TopicPartition(topic: "missing", partition: 0), timeout: .seconds(3))
            }
            #expect([.unknownTopic, .timedOut].contains(unknown?.kind))
            await producer.close(timeout: .seconds(5))
            await admin.close()
        }
    }

    @Test func readsTopicConfiguration() async throws {
        try await TestBroker.with { broker in
            let admin = try Admin(await broker.configuration(), logger: quiet)
            let compacted = TopicSpecification(
                name: "c", partitions: 1, configuration: ["cleanup.policy": "compact", "delete.retention.ms": "123456"])
            try await admin.create([topic, compacted], timeout: .seconds(10))
            let names: Set = ["delete.retention.ms", "cleanup.policy", "no.such.setting"]
            let own = try await admin.configuration(of: "c", names, timeout: .seconds(10))
            #expect(own == ["delete.retention.ms": "123456", "cleanup.policy": "compact"])
            let defaults = try await admin.configuration(of: "t", names, timeout: .seconds(10))
            #expect(defaults == ["delete.retention.ms": "86400000", "cleanup.policy": "delete"])
            let unknown = await #expect(throws: KafkaError.self) {
                _ = try await admin.configuration(of: "missing", names, timeout: .seconds(10))
            }
            #expect(unknown?.kind == .unknownTopic)
            await admin.close()
        }
    }

    @Test func onlyCommittedRecordsAreVisible() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let producer = try TransactionalProducer(
                await broker.configuration(), transactionalID: "owner", logger: quiet)
            try await producer.initialize(timeout: .seconds(10))
            try await producer.commit(batch("a", "b"))
            var large = batch("lost")
            large.append(
                ProducerRecord(topic: "t", partition: 0, key: nil, value: Bytes(repeating: 1, count: 5_000_000)))
            #expect(await failure(producer, large)?.kind == .tooLarge)
            let nowhere: [ProducerRecord] = [.text("lost", to: "t"), .text("lost", to: "nowhere")]
            #expect(await failure(producer, nowhere)?.kind == .unknownTopic)
            try await producer.commit(batch("c"))
            #expect(try await all(broker, .readCommitted) == ["a", "b", "c"])

            // The end offset includes transaction markers, which are never delivered.
            let consumer = try PartitionConsumer(
                await broker.configuration(), isolation: .readCommitted, logger: quiet)
            let stream = try await consumer.open([partition: .beginning])
            var end: Int64?
            while end == nil {
                for case .endOfPartition(_, let next) in try await stream.next(maximumRecords: 100) { end = next }
            }
            let admin = try Admin(await broker.configuration(), logger: quiet)
            #expect(end == (try await admin.watermarks(of: partition, timeout: .seconds(5)).high))
            await admin.close()
            await consumer.close()
            await producer.close()
        }
    }

    @Test func groupStartsAtWrittenOffsets() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let writer = try GroupOffsetWriter(await broker.configuration(), groupID: "g", logger: quiet)
            for offset in [Int64(4), 9] {
                try await writer.commit(
                    [TopicPartition(topic: "t", partition: 3): offset, partition: 1], timeout: .seconds(10))
            }
            await writer.close()
            let member = try GroupConsumer(
                await broker.configuration(), groupID: "g", topics: ["t"], logger: quiet)
            let plain = try Producer(await broker.configuration(), logger: quiet)
            for index in 0..<12 { _ = try await plain.send(.text("\(index)", to: "t", 3)) }
            var first: Int64?
            while first == nil {
                for case .record(let record) in try await member.next(maximumRecords: 100)
                where record.topicPartition.partition == 3 && first == nil {
                    first = record.offset
                }
            }
            #expect(first == 9)
            await member.close()
            await plain.close(timeout: .seconds(5))
        }
    }

    @Test func endOfPartitionIncludesTransactionMarker() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let producer = try TransactionalProducer(
                await broker.configuration(), transactionalID: "o", logger: quiet)
            try await producer.initialize(timeout: .seconds(10))
            let member = try GroupConsumer(await broker.configuration(), groupID: "g", topics: ["t"], logger: quiet)
            try await producer.commit(batch("0", "1"))
            #expect(member.knownEnd(of: partition) == nil)
            var end: Int64?
            while end != 3 {
                for case .endOfPartition(partition, let next) in try await member.next(maximumRecords: 100) {
                    end = next
                }
            }
            #expect(member.knownEnd(of: partition) == 3)
            await member.close()
            await producer.close()
        }
    }

    @Test func newProducerFencesPreviousOwner() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let old = try TransactionalProducer(await broker.configuration("old"), transactionalID: "o", logger: quiet)
            try await old.initialize(timeout: .seconds(10))
            try await old.commit(batch("old"))
            let new = try TransactionalProducer(await broker.configuration("new"), transactionalID: "o", logger: quiet)
            try await new.initialize(timeout: .seconds(10))
            let error = await failure(old, batch("zombie"))
            #expect(error?.kind == .fenced, "\(String(describing: error))")
            #expect(await failure(old, batch("zombie"))?.kind == .fenced)
            try await new.commit(batch("new"))
            #expect(try await all(broker, .readCommitted) == ["old", "new"])
            await old.close()
            await new.close()
        }
    }

    @Test func brokerRestartCausesNoLossOrDuplicates() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let producer = try TransactionalProducer(
                await broker.configuration(), transactionalID: "owner", logger: quiet)
            try await producer.initialize(timeout: .seconds(10))
            let consumer = try PartitionConsumer(
                await broker.configuration(), isolation: .readCommitted, logger: quiet)
            let stream = try await consumer.open([partition: .beginning])
            async let restarts: Void = {
                for _ in 0..<3 {
                    try await broker.stop()
                    try await broker.start()
                }
            }()
            var expected: [String] = []
            for index in 0..<200 {
                try await producer.commit(batch("\(index)"))
                expected.append("\(index)")
            }
            try await restarts
            #expect(try await stream.records(200).map(\.text) == expected)
            await consumer.close()
            await producer.close()
        }
    }

    #if os(Linux)
        /// Each record is its own batch, so several batches are written but unacknowledged whenever the connection breaks.
        @Test func lostAcknowledgementsCauseNoDuplicatesOrReordering() async throws {
            try await TestBroker.with { broker in
                try await broker.create(topic)
                let producer = try Producer(
                    await broker.configuration(properties: ["batch.num.messages": "1"]), logger: quiet)
                let consumer = try PartitionConsumer(
                    await broker.configuration(), isolation: .readUncommitted, logger: quiet)
                let stream = try await consumer.open([partition: .beginning])
                let expected = (0..<3_000).map { "\($0)" }
                async let outcomes = producer.send(expected.map { .text($0, to: "t") })
                var broken = 0
                for _ in 0..<3 {
                    _ = try await stream.records(100)
                    broken += await broker.breakConnections()
                }
                #expect(broken >= 2, "The producer's and the consumer's connections must each break at least once.")
                #expect(try await outcomes.map { try $0.get() } == Array(0..<3_000))
                #expect(try await all(broker, .readUncommitted) == expected)
                await consumer.close()
                await producer.close(timeout: .seconds(5))
            }
        }
    #endif

    @Test func idleReaderReceivesRecordWithinMilliseconds() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let producer = try Producer(await broker.configuration(), logger: quiet)
            let consumer = try PartitionConsumer(
                await broker.configuration(), isolation: .readCommitted, logger: quiet)
            let stream = try await consumer.open([partition: .beginning])
            _ = try await producer.send(.text("warm", to: "t"))
            _ = try await stream.records(1)
            var latencies: [Duration] = []
            for index in 0..<100 {
                async let next = stream.records(1)
                let start = ContinuousClock.now
                async let sent = producer.send(.text("\(index)", to: "t"))
                #expect(try await next.first?.text == "\(index)")
                latencies.append(.now - start)
                _ = try await sent
            }
            latencies.sort()
            #expect(latencies[50] < .milliseconds(25), "median \(latencies[50])")
            await consumer.close()
            await producer.close(timeout: .seconds(5))
        }
    }

    @Test func rebalancesWhenMemberJoinsAndLeaves() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let log = GroupObserver()
            let configuration = await broker.configuration()
            let first = try GroupConsumer(
                configuration, groupID: "g", topics: ["t"], sessionTimeout: .seconds(240), logger: quiet)
            try await withThrowingTaskGroup { group in
                group.addTask { await log.follow("first", first) }
                try await eventually("the first member owns all partitions") { await log.owned("first") == 4 }
                let second = try GroupConsumer(
                    configuration, groupID: "g", topics: ["t"], sessionTimeout: .seconds(240), logger: quiet)
                group.addTask { await log.follow("second", second) }
                try await eventually("each member owns two partitions") {
                    let counts = await (log.owned("first"), log.owned("second"))
                    return counts == (2, 2)
                }
                let producer = try Producer(configuration, logger: quiet)
                for index in 0..<40 { _ = try await producer.send(.text("\(index)", to: "t", Int32(index % 4))) }
                try await eventually("the first 40 records are read") { await log.count == 40 }
                await second.close()
                // The member left the group, so the rebalance does not wait for its session to time out.
                try await eventually("the first member owns all partitions again") {
                    await log.owned("first") == 4
                }
                for index in 40..<80 { _ = try await producer.send(.text("\(index)", to: "t", Int32(index % 4))) }
                try await eventually("the remaining records are read") { await log.count == 80 }
                await first.close()
                await producer.close(timeout: .seconds(5))
                try await group.waitForAll()
            }
            #expect(await log.duplicates == 0)
        }
    }

    @Test func stuckMemberDoesNotBlockRebalance() async throws {
        try await TestBroker.with { broker in
            try await broker.create(topic)
            let configuration = await broker.configuration()
            let stuck = try GroupConsumer(
                configuration, groupID: "g", topics: ["t"], sessionTimeout: .seconds(6), logger: quiet)
            var owned = 0
            while owned < 4 {
                for case .assigned(let partitions) in try await stuck.next(maximumRecords: 1) {
                    owned += partitions.count
                }
            }
            let log = GroupObserver()
            let second = try GroupConsumer(
                configuration, groupID: "g", topics: ["t"], sessionTimeout: .seconds(6), logger: quiet)
            try await withThrowingTaskGroup { group in
                group.addTask { await log.follow("second", second) }
                // The revocation is delivered, and the member never calls `next` again.
                var isRevoked = false
                while !isRevoked {
                    for case .revoked in try await stuck.next(maximumRecords: 1) { isRevoked = true }
                }
                try await eventually("the second member owns two partitions") {
                    await log.owned("second") == 2
                }
                await second.close()
                try await group.waitForAll()
            }
            await stuck.close()
        }
    }

    #if os(Linux)
        @Test func slowReaderOfLargeRecordsUsesBoundedMemory() async throws {
            try await TestBroker.with { broker in
                try await broker.create(TopicSpecification(name: "m", partitions: 16))
                let producer = try Producer(await broker.configuration(), logger: quiet)
                let value = (0..<1_000_000).map { UInt8(truncatingIfNeeded: $0 &* 131) }
                for index in 0..<96 {
                    _ = try await producer.send(
                        ProducerRecord(topic: "m", partition: Int32(index % 16), key: nil, value: value[...]))
                }
                await producer.close(timeout: .seconds(5))
                let consumer = try PartitionConsumer(
                    await broker.configuration(), isolation: .readCommitted, logger: quiet)
                let before = try residentMegabytes()
                let starts = (0..<16).map { (TopicPartition(topic: "m", partition: Int32($0)), StartOffset.beginning) }
                let stream = try await consumer.open(Dictionary(uniqueKeysWithValues: starts))
                var peak = 0
                var count = 0
                while count < 96 {
                    for case .record(let record) in try await stream.next(maximumRecords: 1) {
                        #expect(record.value?.count == value.count)
                        count += 1
                        // Simulate a slow reader, so that librdkafka has time to prefetch as much as it can.
                        try await Task.sleep(for: .milliseconds(10))
                        peak = max(peak, try residentMegabytes())
                    }
                }
                #expect(peak - before < 100, "Memory grew from \(before) MB to a peak of \(peak) MB.")
                await consumer.close()
            }
        }
    #endif
}

/// Records the assignments and records that the members of a group receive.
private actor GroupObserver {
    private var partitions: [String: Set<TopicPartition>] = [:]
    private var offsets: Set<[Int64]> = []
    private(set) var duplicates = 0

    var count: Int { offsets.count }

    func owned(_ member: String) -> Int { partitions[member, default: []].count }

    private func observe(_ event: GroupEvent, _ member: String) {
        switch event {
        case .assigned(let new): partitions[member, default: []].formUnion(new)
        case .revoked(let old), .lost(let old): partitions[member, default: []].subtract(old)
        case .record(let record):
            let isNew = offsets.insert([Int64(record.topicPartition.partition), record.offset]).inserted
            if !isNew { duplicates += 1 }
        case .endOfPartition: break
        }
    }

    /// Reads and commits until the member is closed.
    nonisolated func follow(_ name: String, _ member: GroupConsumer) async {
        do {
            while true {
                var next: [TopicPartition: Int64] = [:]
                var records: [GroupEvent] = []
                for event in try await member.next(maximumRecords: 10) {
                    if case .record(let record) = event {
                        next[record.topicPartition] = record.offset + 1
                        records.append(event)
                    } else {
                        await observe(event, name)
                    }
                }
                try await member.commit(next)
                // Count records only after the commit, because the partition's next owner rereads uncommitted ones.
                for record in records { await observe(record, name) }
            }
        } catch {
            if error.kind != .closed { Issue.record("\(name): \(error)") }
        }
    }
}
