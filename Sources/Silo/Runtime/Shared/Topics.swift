package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka

/// The topics that only silos use, and the settings with which silos create topics.
extension Topics {
    /// The compacted, single-partition topic of the silos' heartbeats.
    package static let silos = ClusterMark.topic
    /// The compacted, single-partition topic of the ``ClusterManifest``.
    package static let manifest = "orchestra.manifest"

    /// The built-in topics that have the cluster's number of partitions.
    package static let builtIn = [workflowStartEvents, agentTasks, agentResults, commands, state, deadLetters]

    /// The tombstone retention of a changelog that a silo creates.
    package static let tombstoneRetention = Duration.seconds(86_400)
    /// The shortest tombstone retention with which a changelog can be read safely.
    package static let minimumTombstoneRetention = Duration.seconds(60)
    /// The name of the topic setting for tombstone retention.
    package static let tombstoneRetentionName = "delete.retention.ms"

    /// Returns the changelog's tombstone retention.
    ///
    /// - Parameter configuration: The topic's settings. If the setting is missing, the silo's default is assumed.
    /// - Throws: ``OrchestraError`` with `badConfiguration` for less than ``minimumTombstoneRetention``.
    package static func tombstoneRetention(
        in configuration: [String: String]
    ) throws(OrchestraError) -> Duration {
        guard let value = configuration[tombstoneRetentionName].flatMap({ Int64($0) }) else {
            return tombstoneRetention
        }
        // A retention above one year makes no difference, and could overflow an instant.
        let retention = min(Duration.milliseconds(value), .seconds(365 * 86_400))
        guard retention >= minimumTombstoneRetention else {
            throw OrchestraError(
                .badConfiguration,
                "The setting \(tombstoneRetentionName) of the topic \(state) is \(value), so deletions would be "
                    + "compacted away before silos have read them.",
                nextStep: "Set it to \(tombstoneRetention.wholeMilliseconds), or to at least "
                    + "\(minimumTombstoneRetention.wholeMilliseconds).")
        }
        return retention
    }

    /// The name of the topic setting for the number of replicas that must have a record before it is acknowledged.
    package static let minimumReplicasName = "min.insync.replicas"

    /// Returns a warning if the loss of a single broker could lose acknowledged records.
    ///
    /// A Kafka cluster with one broker gets no warning, because the risk cannot be avoided there.
    ///
    /// - Parameters:
    ///   - replication: The number of brokers and the topics' replication factors.
    ///   - topics: The topics to check.
    ///   - configuration: The known settings of the changelog.
    ///   - names: Maps topics to their names in Kafka.
    package static func risk(
        _ replication: Replication, of topics: [String], _ configuration: [String: String], names: ClusterNames
    ) -> OrchestraError? {
        guard replication.brokers > 1 else { return nil }
        let single = topics.filter { replication.replicationFactors[$0] == 1 }.map(names.kafkaName(of:)).sorted()
        guard single.isEmpty else {
            return OrchestraError(
                .badConfiguration,
                "There is only one replica of \(single.joined(separator: ", ")), so losing a broker loses its "
                    + "partitions.",
                nextStep: "Add replicas with kafka-reassign-partitions. For topics that silos create, set "
                    + "kafka.topic.replication or Kafka's default.replication.factor to 3.")
        }
        guard configuration[minimumReplicasName] == "1" else { return nil }
        return OrchestraError(
            .badConfiguration,
            "The setting \(minimumReplicasName) of \(names.kafkaName(of: state)) is 1, so a record can be "
                + "acknowledged by a single broker and lost with it.",
            nextStep: "Set \(minimumReplicasName) to 2 in Kafka for topics with 3 replicas.")
    }

    /// The default time within which deleted data leaves the topics. It lets dead letters stay for 30 days.
    package static let defaultPurgeTime = Duration.days(90)
    package static let minimumCompactionLagName = "min.compaction.lag.ms"
    package static let maximumCompactionLagName = "max.compaction.lag.ms"

    /// Returns a warning if an existing topic keeps deleted data for longer than a new one would.
    ///
    /// - Parameter actual: The topic's current settings.
    package static func purgeRisk(of topic: TopicSpecification, actual: [String: String], names: ClusterNames)
        -> OrchestraError?
    {
        let excessive = purgeSettings.sorted().compactMap { name -> String? in
            guard let limit = topic.configuration[name].flatMap({ Int64($0) }),
                let value = actual[name].flatMap({ Int64($0) }),
                value < 0 || value > limit
            else { return nil }
            return "\(name)=\(limit)"
        }
        guard !excessive.isEmpty else { return nil }
        let name = names.kafkaName(of: topic.name)
        return OrchestraError(
            .badConfiguration, "The topic \(name) can keep deleted data for longer than data.purge.time.",
            nextStep: "Run kafka-configs.sh --alter --topic \(name) --add-config \(excessive.joined(separator: ","))")
    }

    /// The topic settings that determine how long deleted data remains.
    static let purgeSettings: Set<String> = [
        "retention.ms", "segment.ms", maximumCompactionLagName, tombstoneRetentionName,
    ]

    /// Returns the settings with which missing topics are created.
    ///
    /// - Parameters:
    ///   - partitionCount: The cluster's number of partitions, which is the same for every topic.
    ///   - replicationFactor: The number of replicas of each partition, or -1 for the broker's default.
    ///   - streams: The topics of the application's own streams.
    ///   - purgeTime: The time within which deleted data must leave the topics.
    package static func specifications(
        partitionCount: Int32, replicationFactor: Int16 = 1, streams: Set<String> = [],
        purgeTime: Duration = defaultPurgeTime
    ) -> [TopicSpecification] {
        let day: Int64 = 86_400_000
        let size = String(maximumMessageSize)
        let purge = purgeTime.wholeMilliseconds
        // Kafka removes data only from closed segments, so a record can stay for the retention plus one segment.
        func expiring(after retention: Int64) -> [String: String] {
            [
                "cleanup.policy": "delete", "retention.ms": String(min(retention, purge / 3)),
                "segment.ms": String(min(day, purge / 6)), "max.message.bytes": size,
            ]
        }
        let events = expiring(after: 7 * day)
        let letters = expiring(after: 30 * day)
        // Small segments let compaction remove overwritten records sooner.
        let changelog = [
            "cleanup.policy": "compact", "segment.bytes": String(16 << 20),
            "segment.ms": String(min(day / 4, purge / 6)),
            "min.cleanable.dirty.ratio": "0.3", minimumCompactionLagName: String(min(60_000, purge / 10)),
            maximumCompactionLagName: String(purge / 6),
            tombstoneRetentionName: String(min(tombstoneRetention.wholeMilliseconds, purge / 3)),
            "max.message.bytes": size,
        ]
        let heartbeats = [
            "cleanup.policy": "compact", "segment.bytes": String(1 << 20), "segment.ms": "600000",
            "min.cleanable.dirty.ratio": "0.3", tombstoneRetentionName: String(day),
        ]
        let partitioned = Set(builtIn).union(streams).sorted().map { name in
            let configuration = name == state ? changelog : name == deadLetters ? letters : events
            return TopicSpecification(
                name: name, partitions: partitionCount, replicationFactor: replicationFactor,
                configuration: configuration)
        }
        let single = TopicSpecification(
            name: silos, partitions: 1, replicationFactor: replicationFactor, configuration: heartbeats)
        return partitioned + [single, manifestSpecification(replicationFactor: replicationFactor)]
    }

    /// The settings of ``manifest``. Small segments keep it short, because every node reads it when it starts.
    static func manifestSpecification(replicationFactor: Int16) -> TopicSpecification {
        TopicSpecification(
            name: manifest, partitions: 1, replicationFactor: replicationFactor,
            configuration: [
                "cleanup.policy": "compact", "segment.bytes": String(1 << 20), "segment.ms": "600000",
                "min.cleanable.dirty.ratio": "0.3",
            ])
    }

    /// Checks that every topic has the cluster's number of partitions, on which the mapping of keys to partitions
    /// depends.
    ///
    /// ``silos`` and ``manifest`` are exempt, because only their first partition is used. `names` maps topics to their
    /// names in Kafka.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration`, naming the first topic that is missing or differs.
    package static func check(
        _ counts: [String: Int32], topics: [String], partitionCount: Int32, names: ClusterNames = ClusterNames()
    ) throws(OrchestraError) {
        for topic in topics.sorted() {
            let name = names.kafkaName(of: topic)
            guard let count = counts[topic] else {
                throw OrchestraError(
                    .badConfiguration, "The topic \(name) does not exist and could not be created.",
                    nextStep: "Create it with \(partitionCount) partitions, or allow this client to create it.")
            }
            guard count == partitionCount || topic == silos || topic == manifest else {
                throw OrchestraError(
                    .badConfiguration,
                    "The topic \(name) has \(count) partitions, but the cluster expects \(partitionCount).",
                    nextStep: "Set silo.partitions to the count that the cluster was created with, and create any "
                        + "new topic with that count. The count of an existing cluster cannot change.")
            }
        }
    }

    /// Validates a topic name.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` for a name that Kafka would reject.
    package static func checkName(_ topic: String) throws(OrchestraError) {
        let allowed = topic.utf8.allSatisfy { byte in
            switch byte {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
                UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"):
                true
            default: false
            }
        }
        guard allowed, (1...249).contains(topic.utf8.count), topic != ".", topic != ".." else {
            throw OrchestraError(
                .badConfiguration, "\"\(topic)\" is not a valid topic name.",
                nextStep: "Use 1 to 249 letters, digits, dots, underscores and hyphens.")
        }
    }
}
