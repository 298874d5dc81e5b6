import OrchestraKafka
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite struct TopicsTests {
    private func risk(brokers: Int, copies: Int, minimum: String? = nil) -> OrchestraError? {
        Topics.risk(
            Replication(brokers: brokers, replicationFactors: ["orders": 3, Topics.state: copies, "other": 1]),
            of: ["orders", Topics.state], minimum.map { [Topics.minimumReplicasName: $0] } ?? [:],
            names: ClusterNames(cluster: "staging"))
    }

    @Test func singleReplicaOnSeveralBrokersIsRisk() throws {
        let single = try #require(risk(brokers: 3, copies: 1))
        #expect(single.message.contains("one replica of staging.orchestra.state,"))
        #expect(single.nextStep?.contains("kafka.topic.replication") == true)
        let lenient = try #require(risk(brokers: 3, copies: 3, minimum: "1"))
        #expect(lenient.message.contains("min.insync.replicas"))
    }

    @Test func noWarningForSafeOrUnimprovableReplication() {
        #expect(risk(brokers: 1, copies: 1, minimum: "1") == nil)
        #expect(risk(brokers: 3, copies: 3, minimum: "2") == nil)
        #expect(risk(brokers: 3, copies: 3) == nil, "the setting may not be readable")
    }
}
