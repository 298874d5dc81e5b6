import OrchestraCore
import Testing

@Suite struct ClusterNamesTests {
    private static let own = [
        "orchestra.state", "orchestra.silos", "workflow-start-events", "agent-tasks", "agent-tasks.gpu",
        "agent-results",
    ]
    private static let streams = ["orders", "orchestra2", "agent-results-archive", "staging.orders"]

    @Test func defaultClusterHasNoPrefix() {
        let names = ClusterNames()
        for topic in Self.own + Self.streams + ["staging.agent-tasks"] {
            #expect(names.kafkaName(of: topic) == topic)
            #expect(names.topic(ofKafkaName: topic) == topic)
        }
    }

    @Test func prefixesOnlyRuntimeTopics() {
        let names = ClusterNames(cluster: "staging")
        for topic in Self.own {
            #expect(names.kafkaName(of: topic) == "staging." + topic)
            #expect(names.topic(ofKafkaName: "staging." + topic) == topic)
            #expect(names.topic(ofKafkaName: topic) == nil, "The topic belongs to another cluster.")
        }
        for stream in Self.streams {
            #expect(names.kafkaName(of: stream) == stream)
            #expect(names.topic(ofKafkaName: stream) == stream)
        }
    }

    @Test func prefixesSubjectsLikeTheirTopics() {
        let names = ClusterNames(cluster: "staging")
        #expect(names.registryName(ofSubject: "agent-tasks-value") == "staging.agent-tasks-value")
        #expect(
            names.registryName(ofSubject: "orchestra.state-PartitionClaim") == "staging.orchestra.state-PartitionClaim")
        #expect(names.registryName(ofSubject: "agent-results-archive-value") == "agent-results-archive-value")
        #expect(names.registryName(ofSubject: "orders-value") == "orders-value")
    }

    @Test(arguments: [
        ("prod", nil, "prod."), ("Ada's 1.", nil, "Ada-s-1.."), ("prod", "", ""), ("orchestra", "a_", "a_"),
    ])
    func derivesPrefixFromClusterName(cluster: String, given: String?, prefix: String) {
        #expect(ClusterNames(cluster: cluster, prefix: given).prefix == prefix)
    }

    @Test func rejectsStreamNamedLikeRuntimeTopic() throws {
        let names = ClusterNames(cluster: "staging")
        for topic in Self.own + Self.streams { try names.check(stream: topic) }
        #expect { try names.check(stream: "staging.agent-tasks") } throws: { "\($0)".contains("another name") }
        try ClusterNames().check(stream: "staging.agent-tasks")
    }
}
