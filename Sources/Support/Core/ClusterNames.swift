/// Maps a cluster's topic and subject names to prefixed names, so that several clusters can share Kafka and a schema
/// registry.
///
/// Code, logs, dead letters and progress records use unprefixed topic names, such as `agent-tasks`. Only the Kafka and
/// registry clients translate them. They add the prefix to the runtime's topics and to all consumer groups and
/// transactional ids. Application streams are not prefixed, so clusters can exchange events.
package struct ClusterNames: Sendable, Hashable {
    /// The part of each runtime topic's name before the first dot.
    private static let runtimeTopicStems: Set<Substring> = [
        "orchestra", "workflow-start-events", "agent-tasks", "agent-results",
    ]

    /// The name of the cluster.
    package let cluster: String
    /// The prefix that is added to names. It may be empty.
    package let prefix: String

    /// Creates the mapping for a cluster.
    ///
    /// - Parameters:
    ///   - cluster: The name of the cluster. The default is `orchestra`.
    ///   - prefix: The prefix. By default, the cluster `orchestra` has none, and any other cluster uses its name
    ///     followed by a dot. Characters that Kafka does not allow become hyphens.
    package init(cluster: String = "orchestra", prefix: String? = nil) {
        self.cluster = cluster
        self.prefix = prefix ?? (cluster == "orchestra" ? "" : ClusterNames.allowed(cluster) + ".")
    }

    /// Returns the name of a topic in Kafka.
    package func kafkaName(of topic: String) -> String {
        !prefix.isEmpty && ClusterNames.isRuntimeTopic(topic) ? prefix + topic : topic
    }

    /// Returns the unprefixed name of a Kafka topic, or `nil` if it is a runtime topic of another cluster.
    package func topic(ofKafkaName name: String) -> String? {
        if prefix.isEmpty { return name }
        if name.hasPrefix(prefix) {
            let rest = String(name.dropFirst(prefix.count))
            if ClusterNames.isRuntimeTopic(rest) { return rest }
        }
        return ClusterNames.isRuntimeTopic(name) ? nil : name
    }

    /// Returns the registry's name for a subject of the form `<topic>-value` or `<topic>-<record name>`.
    package func registryName(ofSubject subject: String) -> String {
        // Neither "value" nor a record name contains a hyphen.
        guard let end = subject.lastIndex(of: "-") else { return subject }
        return kafkaName(of: String(subject[..<end])) + subject[end...]
    }

    /// Checks that an application stream does not collide with a prefixed runtime topic.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the names collide.
    package func check(stream topic: String) throws(OrchestraError) {
        guard kafkaName(of: topic) == topic, let own = self.topic(ofKafkaName: topic), own != topic else { return }
        throw OrchestraError(
            .badConfiguration, "The stream \(topic) has the same Kafka name as the runtime topic \(own).",
            nextStep: "Give the stream another name, or change kafka.prefix.")
    }

    /// Whether a topic has a name that is reserved for the runtime.
    package static func isRuntimeTopic(_ topic: String) -> Bool {
        runtimeTopicStems.contains(topic.prefix { $0 != "." })
    }

    /// Whether Kafka allows a character in names.
    package static func isAllowed(_ character: Character) -> Bool {
        character.isASCII && (character.isLetter || character.isNumber || "._-".contains(character))
    }

    private static func allowed(_ name: String) -> String { String(name.map { isAllowed($0) ? $0 : "-" }) }
}
