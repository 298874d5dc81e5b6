import OrchestraKafka
import OrchestraTestSupport
import Testing

@Suite struct ReplicationTests {
    @Test func reportsBrokerCountAndReplicationFactors() async throws {
        let cluster = try MockCluster(brokers: 3)
        cluster.createTopic("t", partitions: 2, replicationFactor: 3)
        let several = try Admin(cluster.configuration(), logger: quiet)
        let replicated = try await several.replication(timeout: .seconds(10))
        #expect(replicated == Replication(brokers: 3, replicationFactors: ["t": 3]))
        await several.close()
        try await TestBroker.with { broker in
            try await broker.create(TopicSpecification(name: "t", partitions: 2))
            let single = try Admin(await broker.configuration(), logger: quiet)
            let unreplicated = try await single.replication(timeout: .seconds(10))
            #expect(unreplicated == Replication(brokers: 1, replicationFactors: ["t": 1]))
            await single.close()
        }
    }
}
