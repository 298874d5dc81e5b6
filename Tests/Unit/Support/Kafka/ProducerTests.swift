import OrchestraCRdKafka
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraKafka

@Suite(.timeLimit(.minutes(5)))
struct ProducerTests {
    @Test func recordsRoundTripUnchanged() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 2)
        let producer = try Producer(cluster.configuration(), logger: quiet)
        let headers = [
            RecordHeader(name: "a", value: [1, 0, 2]), RecordHeader(name: "a", value: []),
            RecordHeader(name: "ü", value: nil),
        ]
        let written = [
            ProducerRecord(topic: "t", partition: 1, key: [0, 255], value: [9], headers: headers),
            ProducerRecord(topic: "t", partition: 1, key: nil, value: []),
            ProducerRecord(topic: "t", partition: 1, key: [], value: nil),
        ]
        let offsets = try await producer.send(written).map { try $0.get() }
        #expect(offsets == [0, 1, 2])

        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([TopicPartition(topic: "t", partition: 1): .beginning])
        let read = try await stream.records(3)
        for (record, original) in zip(read, written) {
            #expect(record.key == original.key)
            #expect(record.value == original.value)
            #expect(record.headers == original.headers)
            #expect(record.timestamp.millisecondsSinceEpoch > 1_700_000_000_000)
        }
        #expect(read.map(\.offset) == offsets)
        await consumer.close()
        await producer.close(timeout: .seconds(5))
    }

    @Test func preservesOrderAcrossBatches() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(cluster.configuration(), logger: quiet)
        for batch in 0..<20 {
            let records = (0..<100).map { ProducerRecord.text("\(batch * 100 + $0)", to: "t") }
            for result in await producer.send(records) { _ = try result.get() }
        }
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([TopicPartition(topic: "t", partition: 0): .beginning])
        #expect(try await stream.records(2000, batch: 7).map(\.text) == (0..<2000).map { "\($0)" })
        await consumer.close()
        await producer.close(timeout: .seconds(5))
    }

    @Test func sendsIsolatedRecordWithoutLingering() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(cluster.configuration(properties: ["linger.ms": "5000"]), logger: quiet)
        // The first record has to wait for the connection.
        _ = try await producer.send(.text("first", to: "t"))
        var times: [Duration] = []
        // The flush lasts one millisecond, which librdkafka's thread may miss on a busy machine, so try three times.
        // Without the flush, every attempt would be slow.
        for _ in 0..<3 {
            // Wait so that the record does not count as part of a burst.
            try await Task.sleep(for: Producer.BurstDetector.linger * 5)
            times.append(try await ContinuousClock().measure { _ = try await producer.send(.text("next", to: "t")) })
            if times.last! < .seconds(4) { break }
        }
        #expect(times.last! < .seconds(4), "\(times)")
        await producer.close(timeout: .seconds(5))
    }

    @Test func recordsLingerDuringBurst() {
        let start = ContinuousClock.now
        var burstDetector = Producer.BurstDetector()
        let alone = [0, 10, 10.5, 50, 110, 112].map { burstDetector.isIsolated(at: start + .milliseconds($0)) }
        #expect(alone == [true, true, false, false, false, true])
    }

    @Test func sendsMegabyteRecord() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(cluster.configuration(), logger: quiet)
        let value = (0..<1_200_000).map { UInt8(truncatingIfNeeded: $0 &* 31) }
        _ = try await producer.send(ProducerRecord(topic: "t", partition: 0, key: [1], value: value[...]))
        let consumer = try PartitionConsumer(cluster.configuration(), isolation: .readCommitted, logger: quiet)
        let stream = try await consumer.open([TopicPartition(topic: "t", partition: 0): .beginning])
        #expect(try await stream.records(1).first?.value == value[...])
        await consumer.close()
        await producer.close(timeout: .seconds(5))
    }

    @Test func rejectsOversizedRecordImmediately() async throws {
        let cluster = try MockCluster()
        let producer = try Producer(
            cluster.configuration(properties: ["message.max.bytes": "2000"]), logger: quiet)
        let record = ProducerRecord(topic: "t", partition: 0, key: nil, value: Bytes(repeating: 7, count: 5000))
        let error = await #expect(throws: KafkaError.self) { _ = try await producer.send(record) }
        #expect(error?.kind == .tooLarge)
        #expect(error?.message.contains("5000 bytes for t[0]") == true)
        await producer.close(timeout: .seconds(5))
    }

    @Test func reportsUnknownPartition() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(cluster.configuration(), logger: quiet)
        let error = await #expect(throws: KafkaError.self) {
            _ = try await producer.send(.text("x", to: "t", 5))
        }
        #expect(error?.kind == .unknownTopic)
        await producer.close(timeout: .seconds(5))
    }

    @Test func rejectsExcessRecordsAndDeliversAcceptedOnes() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(
            cluster.configuration(), bounds: Producer.Bounds(records: 50), logger: quiet)
        // Delay responses so that no record is acknowledged while the batch is being submitted.
        cluster.setRoundTripTime(milliseconds: 500)
        let outcomes = await producer.send((0..<80).map { .text("\($0)", to: "t") })
        cluster.setRoundTripTime(milliseconds: 0)
        #expect(outcomes.prefix(50).allSatisfy { (try? $0.get()) != nil })
        for outcome in outcomes.suffix(30) {
            guard case .failure(let error) = outcome else {
                Issue.record("The producer accepted more records than its limit.")
                continue
            }
            #expect(error.kind == .queueFull)
        }
        // The queue has capacity again.
        _ = try await producer.send(.text("after", to: "t"))
        await producer.close(timeout: .seconds(5))
    }

    @Test func closeFailsOutstandingRecords() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let producer = try Producer(cluster.configuration(), logger: quiet)
        cluster.setBrokerIsUp(false)
        let sending = Task { await producer.send([.text("x", to: "t")]) }
        await Task.yield()
        await producer.close(timeout: .milliseconds(200))
        let error = await #expect(throws: KafkaError.self) { _ = try await sending.value[0].get() }
        #expect([.closed, .outcomeUnknown].contains(error?.kind))
        let late = await #expect(throws: KafkaError.self) { _ = try await producer.send(.text("y", to: "t")) }
        #expect(late?.kind == .closed)
    }

    @Test func timeoutErrorNamesUnreachableBroker() async throws {
        let configuration = KafkaConfiguration(
            bootstrapServers: "127.0.0.1:1", clientID: "test", properties: ["message.timeout.ms": "300"])
        let producer = try Producer(configuration, logger: quiet)
        let error = await #expect(throws: KafkaError.self) {
            _ = try await producer.send(.text("x", to: "t"))
        }
        #expect(error?.kind == .timedOut)
        #expect(error?.nextStep?.contains("127.0.0.1:1") == true)
        await producer.close(timeout: .zero)
    }

    @Test func retriesAfterBrokerErrorsCreateNoDuplicates() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        // The mock cluster would accept a batch that overtakes a failed one. A real broker rejects it because of its
        // sequence number.
        let producer = try Producer(cluster.configuration(properties: ["max.in.flight": "1"]), logger: quiet)
        _ = try await producer.send(.text("0", to: "t"))
        cluster.failNext(3, requests: .produce, with: RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS)
        let offsets = try await producer.send((1...10).map { .text("\($0)", to: "t") }).map { try $0.get() }
        #expect(offsets == Array(1...10))
        await producer.close(timeout: .seconds(5))
    }
}
