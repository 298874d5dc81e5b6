import OrchestraCRdKafka
import OrchestraKafka
import OrchestraTestSupport
import Synchronization
import Testing

@Suite(.timeLimit(.minutes(5)))
struct GroupConsumerTests {
    private func produce(_ cluster: MockCluster, _ count: Int, partitions: Int32) async throws {
        let producer = try Producer(cluster.configuration(), logger: quiet)
        let records = (0..<count).map { ProducerRecord.text("\($0)", to: "t", Int32($0) % partitions) }
        for result in await producer.send(records) { _ = try result.get() }
        await producer.close(timeout: .seconds(5))
    }

    private func member(_ cluster: MockCluster) throws -> GroupConsumer {
        try GroupConsumer(
            cluster.configuration(), groupID: "g", topics: ["t"], sessionTimeout: .seconds(6), logger: quiet)
    }

    @Test func newMemberResumesAtCommittedOffset() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        try await produce(cluster, 10, partitions: 1)
        let partition = TopicPartition(topic: "t", partition: 0)
        let first = try member(cluster)
        var read: [Int64] = []
        var assigned: [TopicPartition] = []
        while read.count < 10 {
            for event in try await first.next(maximumRecords: 4) {
                switch event {
                case .record(let record): read.append(record.offset)
                case .assigned(let partitions): assigned += partitions
                case .endOfPartition: break
                case .revoked, .lost: Issue.record("\(event)")
                }
            }
        }
        #expect(assigned == [partition])
        #expect(read == Array(0..<10))
        try await first.commit([partition: 7])
        await first.close()

        let second = try member(cluster)
        var again: [Int64] = []
        while again.count < 3 {
            for case .record(let record) in try await second.next(maximumRecords: 100) { again.append(record.offset) }
        }
        #expect(again == [7, 8, 9])
        await second.close()
    }

    @Test func idleMemberStaysInGroup() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let consumer = try GroupConsumer(
            cluster.configuration(properties: ["max.poll.interval.ms": "6000"]), groupID: "g", topics: ["t"],
            sessionTimeout: .seconds(6), logger: quiet)
        let changes = Mutex<[GroupEvent]>([])
        let reader = Task {
            while true {
                for event in try await consumer.next(maximumRecords: 1) {
                    if case .endOfPartition = event { continue }
                    changes.withLock { $0.append(event) }
                }
            }
        }
        try await eventually("the partition is assigned") { changes.withLock { !$0.isEmpty } }
        // Stay idle for longer than the poll interval and the session timeout.
        try await Task.sleep(for: .seconds(9))
        reader.cancel()
        #expect(changes.withLock { $0 } == [.assigned([TopicPartition(topic: "t", partition: 0)])])
        await consumer.close()
    }

    @Test func reportsGroupAuthorizationFailure() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        cluster.failNext(1, requests: .findCoordinator, with: RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED)
        let consumer = try member(cluster)
        let error = await #expect(throws: KafkaError.self) {
            while true { _ = try await consumer.next(maximumRecords: 1) }
        }
        #expect(error?.isForbidden == true, "\(String(describing: error))")
        await consumer.close()
    }

    @Test func cancellingAndClosingWakeTheReader() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 1)
        let consumer = try member(cluster)
        let reader = Task { while true { _ = try await consumer.next(maximumRecords: 1) } }
        reader.cancel()
        let error = await #expect(throws: KafkaError.self) { try await reader.value }
        #expect(error?.kind == .closed)
        let other = Task { while true { _ = try await consumer.next(maximumRecords: 1) } }
        await consumer.close()
        let closed = await #expect(throws: KafkaError.self) { try await other.value }
        #expect(closed?.kind == .closed)
        let commit = await #expect(throws: KafkaError.self) {
            try await consumer.commit([TopicPartition(topic: "t", partition: 0): 1])
        }
        #expect(commit?.kind == .closed)
    }

    @Test func pausingAndResumingLosesNoRecords() async throws {
        let cluster = try MockCluster()
        cluster.createTopic("t", partitions: 2)
        let consumer = try member(cluster)
        var assigned: [TopicPartition] = []
        while assigned.isEmpty {
            for case .assigned(let partitions) in try await consumer.next(maximumRecords: 1) { assigned = partitions }
        }
        let paused = TopicPartition(topic: "t", partition: 0)
        try await produce(cluster, 100, partitions: 2)
        var read: [Int32: [Int64]] = [0: [], 1: []]
        func readPartition(_ partition: Int32, to count: Int) async throws {
            while read[partition, default: []].count < count {
                for case .record(let record) in try await consumer.next(maximumRecords: 5) {
                    let place = record.topicPartition.partition
                    // librdkafka may redeliver a record when a partition resumes. Skip it, as a worker would.
                    if read[place]?.last != record.offset { read[place, default: []].append(record.offset) }
                }
            }
        }
        try await readPartition(0, to: 10)
        consumer.pause([paused])
        try await readPartition(1, to: 50)
        consumer.resume([paused])
        try await readPartition(0, to: 50)
        #expect(read == [0: Array(0..<50), 1: Array(0..<50)])
        await consumer.close()
    }
}
