package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka

/// The state of a cluster's topics in Kafka. Offsets and policies that could not be read are absent.
package struct TopicSnapshot: Sendable {
    /// The topics that exist.
    package var topics: [String: TopicDescription] = [:]
    /// The start offsets of the changelog.
    package var starts: [TopicPartition: Int64] = [:]
    package var ends: [TopicPartition: Int64] = [:]
    /// The `cleanup.policy` of the topics that must be compacted.
    package var policies: [String: String] = [:]
    /// Whether `agent-tasks` has ever had records while the changelog has never had any. Tasks are committed together
    /// with state, so this shows a lost changelog even if the manifest was deleted with it.
    package var hasTasksWithoutState = false

    package init() {}
}

extension ClusterManifest {
    /// Compares the manifest with Kafka.
    ///
    /// - Parameters:
    ///   - snapshot: The state of Kafka. Take it after reading the manifest, or end offsets may appear to decrease.
    ///   - inputs: The topics that grains consume.
    package func damage(in snapshot: TopicSnapshot, inputs: [String]) -> [Damage] {
        let policies = snapshot.policies.filter { $0.value != "compact" }.sorted { $0.key > $1.key }
        return policies.map { .notCompacted(topic: $0.key, policy: $0.value) }
            + ([Topics.state] + inputs).compactMap { damage(of: $0, in: snapshot) }
    }

    private func damage(of name: String, in snapshot: TopicSnapshot) -> Damage? {
        let isChangelog = name == Topics.state
        // Compaction does not move the start offset. Only retention and DeleteRecords do.
        let accepted = topics[name]?.starts ?? []
        let hasLostStart = isChangelog && snapshot.starts.contains { $1 > accepted[partition: $0.partition] }
        guard let recorded = topics[name] else {
            guard isChangelog, snapshot.hasTasksWithoutState || hasLostStart else { return nil }
            return snapshot.topics[name] == nil ? .missing(topic: name) : .truncated(topic: name)
        }
        guard let found = snapshot.topics[name] else { return .missing(topic: name) }
        // Additional changelog partitions are never used, so they do no harm.
        if let count = layout?.partitionCount,
            isChangelog ? found.partitionCount < count : found.partitionCount != count
        {
            return .partitionCountChanged(topic: name, recorded: count, found: found.partitionCount)
        }
        if let id = recorded.id, let foundID = found.id, id != foundID { return .recreated(topic: name) }
        return hasLostStart || recorded.wasTruncated || hasLostEnd(name, in: snapshot) ? .truncated(topic: name) : nil
    }

    private func hasLostEnd(_ name: String, in snapshot: TopicSnapshot) -> Bool {
        let recorded = topics[name]?.ends ?? []
        return snapshot.ends.contains { $0.topic == name && $1 < recorded[partition: $0.partition] }
    }

    /// Records the ids and end offsets of topics that have no damage.
    package mutating func record(_ snapshot: TopicSnapshot, inputs: [String]) {
        for name in [Topics.state] + inputs {
            guard let found = snapshot.topics[name] else { continue }
            var topic = topics[name] ?? Topic()
            topic.id = topic.id ?? found.id
            topic.ends = (0..<(layout?.partitionCount ?? 0)).map {
                max(snapshot.ends[TopicPartition(topic: name, partition: $0)] ?? 0, topic.ends[partition: $0])
            }
            topics[name] = topic
        }
    }

    /// Records which topics have lost records at their end.
    package mutating func recordTruncations(in snapshot: TopicSnapshot) {
        for name in topics.keys where hasLostEnd(name, in: snapshot) { topics[name]?.wasTruncated = true }
    }

    // MARK: Recovery

    /// Accepts the current contents of a damaged topic.
    ///
    /// - A recreated input is read from its beginning.
    /// - A truncated input is read from its new end, unless a partition has not reached that yet.
    /// - If the changelog has no progress for a partition, the partition skips the records that its inputs contain now.
    ///   Otherwise finished workflows would run again.
    ///
    /// The snapshot must contain all offsets.
    package mutating func acceptLoss(of name: String, in snapshot: TopicSnapshot, inputs: [String], at now: Timestamp) {
        let partitions = 0..<(layout?.partitionCount ?? 0)
        func list(_ offsets: [TopicPartition: Int64], of topic: String) -> [Int64] {
            partitions.map { offsets[TopicPartition(topic: topic, partition: $0)] ?? 0 }
        }
        let old = topics[name] ?? Topic()
        var topic = Topic(id: snapshot.topics[name]?.id, ends: list(snapshot.ends, of: name))
        topic.acceptedAt = max(now.millisecondsSinceEpoch, old.acceptedAt + 1)
        if name == Topics.state {
            topic.starts = list(snapshot.starts, of: name)
            for input in inputs { topics[input, default: Topic()].initialOffsets = list(snapshot.ends, of: input) }
        } else if topic.id != nil, topic.id == old.id {
            topic.resumeOffsets = topic.ends
            topic.initialOffsets = zip(old.initialOffsets, topic.ends).map { min($0, $1) }
        }
        topics[name] = topic
    }

    /// Applies the accepted losses to the offsets at which a partition resumes.
    ///
    /// - Parameters:
    ///   - partition: The partition that is being restored.
    ///   - offsets: The next offsets from its progress record, or `nil` if it has none.
    ///   - resets: The resets that the progress record already reflects.
    ///   - starts: The start offset of each input topic.
    /// - Returns: The offsets that replace those of the progress record, and the resets to commit with them.
    package func resume(
        partition: Int32, offsets: [String: Int64]?, resets: [String: Int64], starts: [String: Int64]
    ) -> (offsets: [String: Int64], resets: [String: Int64]) {
        var result = (offsets: [String: Int64](), resets: resets)
        for (name, start) in starts {
            guard let topic = topics[name] else { continue }
            if offsets == nil { result.offsets[name] = max(topic.initialOffsets[partition: partition], start) }
            guard topic.acceptedAt > resets[name, default: 0] else { continue }
            result.resets[name] = topic.acceptedAt
            guard let next = offsets?[name] else { continue }
            result.offsets[name] = max(min(next, topic.resumeOffsets[partition: partition]), start)
        }
        return result
    }
}
