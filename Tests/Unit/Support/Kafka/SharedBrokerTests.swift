import OrchestraCore
import OrchestraKafka
import OrchestraTestSupport
import Testing

/// Two Orchestra clusters on one broker use the same logical names for topics, groups and transactional ids, but share
/// none of them.
@Suite(.serialized, .timeLimit(.minutes(5)))
struct SharedBrokerTests {
    private static let topic = "agent-tasks"
    private static let partition = TopicPartition(topic: topic, partition: 0)

    /// Joins the group, reads one record and commits it.
    private func readOne(_ kafka: KafkaConfiguration) async throws -> String? {
        let member = try GroupConsumer(kafka, groupID: "g", topics: [Self.topic], logger: quiet)
        var found: ConsumedRecord?
        while found == nil {
            for event in try await member.next(maximumRecords: 1) {
                switch event {
                case .record(let record): found = record
                case .assigned(let partitions): #expect(partitions.allSatisfy { $0.topic == Self.topic })
                case .endOfPartition: break
                case .revoked, .lost: Issue.record("\(event)")
                }
            }
        }
        let record = try #require(found)
        #expect(record.topicPartition == Self.partition)
        #expect(member.knownEnd(of: Self.partition) != nil)
        try await member.commit([Self.partition: record.offset + 1])
        await member.close()
        return record.text
    }

    @Test func clustersHaveSeparateTopicsGroupsAndTransactions() async throws {
        try await TestBroker.with { broker in
            var producers: [TransactionalProducer] = []
            for (number, name) in ["orchestra", "staging"].enumerated() {
                var kafka = await broker.configuration()
                kafka.names = ClusterNames(cluster: name)
                let admin = try Admin(kafka, logger: quiet)
                try await admin.create(
                    [TopicSpecification(name: Self.topic, partitions: Int32(number + 1))], timeout: .seconds(10))
                let counts = try await admin.partitionCounts(of: [Self.topic], timeout: .seconds(10))
                #expect(counts == [Self.topic: Int32(number + 1)])
                let producer = try TransactionalProducer(kafka, transactionalID: "silo", logger: quiet)
                try await producer.initialize(timeout: .seconds(10))
                producers.append(producer)
                // The second cluster's producer has not fenced the first cluster's producer.
                for other in producers { try await other.commit([.text("for \(name)", to: Self.topic)]) }
                #expect(try await admin.watermarks(of: Self.partition, timeout: .seconds(10)).low == 0)
                await admin.close()
            }
            for (name, text) in [("orchestra", "for orchestra"), ("staging", "for staging")] {
                var kafka = await broker.configuration()
                kafka.names = ClusterNames(cluster: name)
                #expect(try await readOne(kafka) == text)
            }
            for producer in producers { await producer.close() }
        }
    }
}
