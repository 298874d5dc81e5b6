package import OrchestraCore
import OrchestraGrains

/// A change in Kafka or in the schema registry after which the cluster would lose or repeat work if it kept serving.
package enum Damage: Sendable, Hashable {
    case missing(topic: String)
    case recreated(topic: String)
    /// Records are missing at the start of the changelog, or at the end of the changelog or of an input topic.
    case truncated(topic: String)
    case partitionCountChanged(topic: String, recorded: Int32, found: Int32)
    case notCompacted(topic: String, policy: String)
    /// The registry does not know these schema ids, or has other schemas under them.
    case registryReplaced(ids: [Int32])

    /// The damaged topic, or `nil` for the registry.
    package var topic: String? {
        switch self {
        case .missing(let topic), .recreated(let topic), .truncated(let topic), .notCompacted(let topic, _),
            .partitionCountChanged(let topic, _, _):
            topic
        case .registryReplaced: nil
        }
    }

    /// Describes the damage and how to recover from it.
    ///
    /// - Parameter names: Translates topics to their names in Kafka.
    package func error(_ names: ClusterNames) -> OrchestraError {
        let name = topic.map(names.kafkaName(of:)) ?? "registry"
        let accept = "run the command `recover --accept-loss \(name)`"
        let lostTopic =
            topic == Topics.state
            ? "Restore the changelog from a backup if you have one. Then \(accept) to continue with its current state."
            : "To continue without the unprocessed records, \(accept)."
        let (message, nextStep) =
            switch self {
            case .missing: ("The topic \(name) was deleted.", lostTopic)
            case .recreated: ("The topic \(name) was deleted and created again.", lostTopic)
            case .truncated: ("The topic \(name) has lost records because it was truncated or replaced.", lostTopic)
            case .partitionCountChanged(_, let recorded, let found):
                (
                    "The topic \(name) has \(found) partitions, but this cluster's data is divided into \(recorded).",
                    "Kafka cannot remove partitions, so keep silo.partitions=\(recorded), delete the topic, "
                        + "and then \(accept)."
                )
            case .notCompacted(_, let policy):
                (
                    "The topic \(name) has cleanup.policy=\(policy), so retention would delete the cluster's state.",
                    "Set cleanup.policy=compact on the topic."
                )
            case .registryReplaced(let ids):
                (
                    "The schema registry was replaced. The schema ids \(ids) are missing or belong to other schemas.",
                    "Check registry.url, and restore the registry from its backup. Without a backup, start an empty "
                        + "registry and run the command `recover --restore-schemas`."
                )
            }
        return OrchestraError(.badConfiguration, message, nextStep: nextStep)
    }

    /// Combines all damage into one error, or returns `nil` if there is none.
    static func error(_ damages: [Damage], _ names: ClusterNames) -> OrchestraError? {
        guard var error = damages.first?.error(names) else { return nil }
        if damages.count > 1 { error.message += " The command `doctor` lists \(damages.count - 1) more." }
        return error
    }
}
