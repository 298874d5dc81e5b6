import OrchestraCore
import OrchestraGrains
import OrchestraKafka

extension SiloLog {
    /// Creates topics, and explains which permissions are missing if Kafka refuses.
    func createMissing(_ missing: [TopicSpecification], names: ClusterNames) async throws {
        do throws(KafkaError) {
            try await create(missing)
        } catch {
            guard error.isForbidden else { throw error }
            let topics = missing.map { topic in
                let policy = topic.configuration["cleanup.policy"].map { ", cleanup.policy=\($0)" } ?? ""
                return "\(names.kafkaName(of: topic.name)) (\(topic.partitions) partitions\(policy))"
            }
            throw OrchestraError(
                .badConfiguration,
                "These topics are missing or not visible to this Kafka user, who may not create them: "
                    + topics.joined(separator: ", ") + ".",
                nextStep: "Create them and grant this user Describe, Read and Write on them, or grant it Create.",
                cause: error)
        }
    }

    /// Creates the external topics that the application publishes to, unless they exist.
    ///
    /// - Parameter streams: The topics of the application's streams, which an external topic must differ from.
    /// - Returns: The partition count of each external topic.
    func prepareExternalTopics(_ configuration: SiloConfiguration, streams: Set<String>) async throws -> [String: Int32]
    {
        let topics = configuration.limits.externalTopics?.sorted() ?? []
        guard !topics.isEmpty else { return [:] }
        for topic in topics {
            try Topics.checkName(topic)
            guard !streams.contains(topic), !ClusterNames.isRuntimeTopic(topic) else {
                throw OrchestraError(
                    .badConfiguration, "The external topic \(topic) has the name of a stream or of a runtime topic.",
                    nextStep: "Give it another name.")
            }
        }
        let existing = try await partitionCounts(of: topics)
        let missing = topics.filter { existing[$0] == nil }.map {
            TopicSpecification(
                name: $0, partitions: configuration.partitionCount, replicationFactor: configuration.replicationFactor)
        }
        try await createMissing(missing, names: configuration.kafka.names)
        return existing.merging(missing.map { ($0.name, $0.partitions) }) { found, _ in found }
    }
}
