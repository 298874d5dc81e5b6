import OrchestraCRdKafka
import OrchestraCore
import OrchestraKafka
import OrchestraTestSupport
import Testing

@Suite(.timeLimit(.minutes(5)))
struct RecordStreamTests {
    private let partition = TopicPartition(topic: "t", partition: 0)

    private func fill(_ cluster: MockCluster, _ count: Int, partition: Int32 = 0, size: Int = 10) async throws {
        let producer = try Producer(cluster.configuration(), logger: quiet)
        let value = Bytes(repeating: 65, count: size)
        let record = ProducerRecord(topic: "t", partition: partition, key: nil, value: value)
        for result in await producer.send(Array(repeating: record, count: count)) { _ = try result.get() }
        await producer.close(timeout: .seconds(5))
    }

    @Test func reportsEndOfPartitionWithNextOffset() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 2)
        try await fill(cluster, 5)
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let empty = TopicPartition(topic: "t", partition: 1)
        let stream = try await consumer.open([partition: .offset(2), empty: .beginning])
        var records: [Int64] = []
        var ends: [TopicPartition: Int64] = [:]
        while ends.count < 2 {
            for event in try await stream.next(maximumRecords: 100) {
                switch event {
                case .record(let record): records.append(record.offset)
                case .endOfPartition(let partition, let nextOffset): ends[partition] = nextOffset
                }
            }
        }
        #expect(records == [2, 3, 4])
        #expect(ends == [partition: 5, empty: 0])
        await consumer.close()
    }

    @Test func wakesIdleReaderImmediately() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(cluster.configuration(), logger: quiet)
        // The mock cluster holds a fetch for the full wait time even if records arrive.
        let consumer = try PartitionConsumer(
            cluster.configuration(properties: ["fetch.wait.max.ms": "5"]), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([partition: .beginning])
        _ = try await producer.send(.text("warm", to: "t"))
        _ = try await stream.records(1)
        var latencies: [Duration] = []
        for index in 0..<100 {
            async let next = stream.records(1)
            let start = ContinuousClock.now
            _ = try await producer.send(.text("\(index)", to: "t"))
            #expect(try await next.first?.text == "\(index)")
            latencies.append(.now - start)
        }
        latencies.sort()
        // The limit is generous because the machine may be busy. A lost wake-up or polling would cost at least 100 ms.
        #expect(latencies[50] < .milliseconds(30), "median \(latencies[50])")
        await consumer.close()
        await producer.close(timeout: .seconds(5))
    }

    @Test func reportsOffsetOutOfRange() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        try await fill(cluster, 5)
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([partition: .offset(1000)])
        for _ in 0..<2 {
            let error = await #expect(throws: KafkaError.self) { _ = try await stream.records(1) }
            #expect(error?.kind == .offsetOutOfRange)
            #expect(error?.message.contains("t[0]") == true)
        }
        await stream.close()
        // The consumer is still usable.
        let again = try await consumer.open([partition: .beginning])
        #expect(try await again.records(5).count == 5)
        await consumer.close()
    }

    @Test func openRejectsUnknownPartition() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let consumer = try PartitionConsumer(
            cluster.configuration(properties: ["allow.auto.create.topics": "false"]), isolation: .readCommitted,
            logger: quiet)
        let error = await #expect(throws: KafkaError.self) {
            _ = try await consumer.open([TopicPartition(topic: "t", partition: 7): .beginning])
        }
        #expect(error?.kind == .unknownTopic)
        #expect(error?.message.contains("t[7]") == true)
        await consumer.close()
    }

    @Test func openRejectsPartitionThatIsAlreadyOpen() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        try await fill(cluster, 3)
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let first = try await consumer.open([partition: .beginning])
        let error = await #expect(throws: KafkaError.self) { _ = try await consumer.open([partition: .beginning]) }
        #expect(error?.kind == .retriable)
        await first.close()
        // Every reopened stream delivers all records.
        for _ in 0..<20 {
            let stream = try await consumer.open([partition: .beginning])
            #expect(try await stream.records(3).map(\.offset) == [0, 1, 2])
            await stream.close()
            await #expect(throws: KafkaError.self) { _ = try await stream.next(maximumRecords: 1) }
        }
        await consumer.close()
    }

    @Test func cancellationWakesReaderAndLosesNoRecords() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([partition: .beginning])
        _ = try await stream.next(maximumRecords: 10)
        for _ in 0..<50 {
            let reader = Task { try await stream.next(maximumRecords: 10) }
            await Task.yield()
            reader.cancel()
            let error = await #expect(throws: KafkaError.self) { _ = try await reader.value }
            #expect(error?.kind == .closed)
        }
        try await fill(cluster, 1)
        #expect(try await stream.records(1).count == 1)
        await consumer.close()
    }

    @Test func closingTheConsumerWakesItsReaders() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([partition: .beginning])
        let reader = Task { try await stream.records(1) }
        await consumer.close()
        let error = await #expect(throws: KafkaError.self) { _ = try await reader.value }
        #expect(error?.kind == .closed)
        let late = await #expect(throws: KafkaError.self) { _ = try await consumer.open([:]) }
        #expect(late?.kind == .closed)
    }

    @Test func resumesReadingAfterBrokerRestart() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        try await fill(cluster, 3)
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([partition: .beginning])
        _ = try await stream.records(3)
        cluster.setBrokerIsUp(false)
        cluster.setBrokerIsUp(true)
        try await fill(cluster, 2)
        #expect(try await stream.records(2).map(\.offset) == [3, 4])
        await consumer.close()
    }

    @Test func resumesFetchingAsSoonAsQueueHasCapacity() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        // Each batch fills the queue. If librdkafka rechecked it only once per second, reading would take 10 seconds.
        for _ in 0..<10 { try await fill(cluster, 300) }
        let consumer = try PartitionConsumer(
            cluster.configuration(properties: ["queued.min.messages": "300", "fetch.message.max.bytes": "4000"]),
            isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([partition: .beginning])
        let start = ContinuousClock.now
        #expect(try await stream.records(3000, batch: 100).map(\.offset) == Array(0..<3000))
        #expect(.now - start < .seconds(4))
        await consumer.close()
    }
}
