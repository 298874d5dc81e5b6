import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The checks of existing topics that a silo performs when it starts.
extension SiloLog {
    /// Checks the cluster's name and data format, and returns the newest format that has been written.
    @concurrent func checkOwner(_ kafka: KafkaConfiguration, logger: Logger) async throws -> Int {
        // The silo's own consumer of heartbeats waits for seconds before it reports the end of the topic.
        if self is KafkaSiloLog { return try await ClusterMark.check(kafka, logger: logger) }
        let end = try await watermarks(of: TopicPartition(topic: Topics.silos, partition: 0)).high
        let heartbeats = try await openHeartbeats()
        do {
            let newest = try await ClusterMark.check(kafka, upTo: end) { () async throws(KafkaError) in
                try await heartbeats.next(maximumRecords: 1_000)
            }
            await heartbeats.close()
            return newest
        } catch {
            await heartbeats.close()
            throw error
        }
    }

    /// Reads the changelog's settings, which can differ from the defaults if the topic was created externally.
    func changelogSettings(logger: Logger) async throws -> [String: String] {
        do throws(KafkaError) {
            return try await configuration(
                of: Topics.state, [Topics.tombstoneRetentionName, Topics.minimumReplicasName])
        } catch {
            guard error.kind == .fatal else { throw error }
            // The most likely cause is that this user may not describe the topic's configuration.
            logger.warning(
                "Could not read the changelog's tombstone retention",
                metadata: ["assumed": "\(Topics.tombstoneRetention)", "error": "\(error)"])
            return [:]
        }
    }

    /// Logs a warning for each topic that keeps deleted data for longer than its specification allows.
    func checkPurgeSettings(of topics: [TopicSpecification], _ names: ClusterNames, logger: Logger) async {
        for topic in topics where topic.name != Topics.silos && topic.name != Topics.manifest {
            let actual: [String: String]
            do throws(KafkaError) {
                actual = try await configuration(of: topic.name, Topics.purgeSettings)
            } catch {
                logger.info(
                    "Could not check how long a topic keeps deleted data",
                    metadata: ["topic": "\(names.kafkaName(of: topic.name))", "error": "\(error)"])
                continue
            }
            guard let risk = Topics.purgeRisk(of: topic, actual: actual, names: names) else { continue }
            logger.warning("\(risk.message)", metadata: ["next": "\(risk.nextStep ?? "")"])
        }
    }
}
