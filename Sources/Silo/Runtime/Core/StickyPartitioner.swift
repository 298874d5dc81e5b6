import OrchestraCore
package import OrchestraKafka

/// Chooses the partitions of records for topics that have their own partition counts. This type performs no I/O.
///
/// Workers compete for tasks and run them in any order, so tasks are distributed round-robin instead of by key. Each
/// partition of a transaction costs a request, a write on the broker and a transaction marker. At a high rate, tasks
/// therefore go to one partition in short runs. At a low rate they are distributed singly, which matters for workers
/// with few slots.
///
/// Records for external topics are partitioned by key, as Kafka's Java client does.
package struct StickyPartitioner: Sendable {
    /// The number of consecutive tasks of a transaction that go to one partition at a high rate.
    package static let runLength = 8

    /// The rotation of each task topic.
    private var rotations: [String: PartitionRotation] = [:]
    /// The partition count that is in use for each task topic and external topic.
    private(set) var counts: [String: Int32]
    private let minimumCount: Int32
    private let singlesPerSecond: Int
    /// The start of the current second, and the number of tasks since then.
    private var window: (start: ContinuousClock.Instant, count: Int)?

    /// Creates a partitioner. Records for other topics keep their partitions.
    ///
    /// - Parameters:
    ///   - taskTopics: The task topics.
    ///   - partitionCount: The number of partitions that every task topic has at least.
    ///   - externalTopics: The partition count of each external topic.
    ///   - singlesPerSecond: The number of tasks in each second that are distributed singly.
    package init(
        taskTopics: Set<String>, partitionCount: Int32, externalTopics: [String: Int32] = [:],
        singlesPerSecond: Int = 128
    ) {
        counts = externalTopics
        minimumCount = partitionCount
        self.singlesPerSecond = singlesPerSecond
        for topic in taskTopics {
            rotations[topic] = PartitionRotation(count: partitionCount)
            counts[topic] = partitionCount
        }
    }

    /// Starts using partitions that were added to a topic.
    package mutating func setPartitionCount(_ count: Int32, of topic: String) {
        guard counts[topic] != nil, count > 0 else { return }
        counts[topic] = count
        if let rotation = rotations[topic] {
            rotations[topic] = PartitionRotation(count: count, first: rotation.current)
        }
    }

    /// Stops using the added partitions of task topics, because a new producer may not know them yet.
    mutating func resetTaskTopics() { for topic in rotations.keys { setPartitionCount(minimumCount, of: topic) } }

    /// Chooses the partitions of a transaction's records.
    package mutating func place(_ records: inout [ProducerRecord], at now: ContinuousClock.Instant) {
        var second = window.flatMap { now < $0.start + .seconds(1) ? $0 : nil } ?? (start: now, count: 0)
        var runs: [String: Int] = [:]
        for index in records.indices {
            let topic = records[index].topic
            guard let count = counts[topic] else { continue }
            guard let rotation = rotations[topic] else {
                records[index].partition = partition(forKey: records[index].key ?? [], count: count)
                continue
            }
            records[index].partition = rotation.current
            second.count += 1
            runs[topic, default: 0] += 1
            if second.count <= singlesPerSecond || runs[topic] == StickyPartitioner.runLength {
                rotations[topic]?.advance()
                runs[topic] = nil
            }
        }
        for topic in runs.keys { rotations[topic]?.advance() }
        window = second
    }
}
