import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The unprocessed records of a ``TenantBacklog``, and its offsets in the input topics.
///
/// Only the next records are in memory. The others stay in Kafka, and ``BacklogReader`` reads them when there is room.
struct BacklogRecords: Sendable {
    /// The tenant's unprocessed records in one topic.
    private struct Topic {
        var records: Deque<ConsumedRecord> = []
        var bytes = 0
        /// The tenant's records before this offset have been processed, or are in `records`.
        var readOffset: Int64
        /// The offset after the last record that was dropped from the partition's input buffer.
        var droppedEnd: Int64 = 0

        /// Whether the tenant's next records can only come from Kafka.
        var awaitsDroppedRecords: Bool { readOffset < droppedEnd }

        mutating func append(_ record: ConsumedRecord) {
            records.append(record)
            bytes += RecordStreamEvent.record(record).size
        }
    }

    /// The number of full batches that each topic keeps in memory, if its records are small.
    private static let bufferedBatches = 4

    let tenant: Tenant
    private var topics: [String: Topic]
    /// The offsets in topics that this silo does not handle. They are kept for a later owner that does.
    private let unhandledOffsets: [String: Int64]
    private let limits: GrainLimits

    /// Creates the records of a tenant that has been processed up to the given offsets.
    init(of tenant: Tenant, at offsets: [String: Int64], unhandledOffsets: [String: Int64] = [:], limits: GrainLimits) {
        self.tenant = tenant
        self.unhandledOffsets = unhandledOffsets
        self.limits = limits
        topics = offsets.mapValues { Topic(readOffset: $0) }
    }

    /// Returns the offset of the tenant's next record in each topic, after the given records have been processed too.
    func nextOffsets(after events: [RecordStreamEvent] = []) -> [String: Int64] {
        var counts: [String: Int] = [:]
        for event in events { counts[event.topic, default: 0] += 1 }
        var offsets = unhandledOffsets
        for (name, topic) in topics {
            offsets[name] = topic.records.dropFirst(counts[name, default: 0]).first?.offset ?? topic.readOffset
        }
        return offsets
    }

    /// Returns whether all records before the shared offsets have been processed, and no later ones.
    ///
    /// It is `false` until the shared offsets have passed all dropped records. If the backlog closed earlier, those
    /// records would be lost.
    func isLevel(with sharedOffsets: [String: Int64]) -> Bool {
        nextOffsets() == sharedOffsets && oldestTime == nil && !topics.values.contains(where: \.awaitsDroppedRecords)
    }

    /// The time at which the oldest record in memory was written.
    var oldestTime: Timestamp? { topics.values.compactMap(\.records.first?.timestamp).min() }

    // MARK: Reading records

    /// Records that the partition has dropped one of the tenant's records from its input buffer.
    mutating func didDrop(_ record: ConsumedRecord) {
        guard let index = topics.index(forKey: record.topicPartition.topic) else { return }
        topics.values[index].droppedEnd = max(topics.values[index].droppedEnd, record.offset + 1)
    }

    /// Takes the tenant's records from a shared batch, except in the topics in which some may have been dropped.
    mutating func read(sharedEvents events: [RecordStreamEvent], from start: [String: Int64]) {
        read(events, from: start.filter { name, _ in topics[name]?.awaitsDroppedRecords == false })
    }

    /// Takes the tenant's records from consecutive events of the input topics.
    ///
    /// It skips the events that it has already seen, and those that come after a gap or after a record for which it has
    /// no room. The same events can therefore be offered any number of times.
    ///
    /// - Parameters:
    ///   - events: The events of all tenants.
    ///   - start: The offsets at which the events begin.
    ///   - isBounded: Whether to stop when the backlog is full.
    mutating func read(_ events: [RecordStreamEvent], from start: [String: Int64], isBounded: Bool = true) {
        var positions = start
        for event in events {
            let name = event.topic
            guard let position = positions[name], let readOffset = topics[name]?.readOffset else { continue }
            positions[name] = max(position, event.nextOffset)
            guard position <= readOffset, event.nextOffset > readOffset else { continue }
            if case .record(let record) = event, record.tenant == tenant {
                guard !isBounded || fill(of: name) < 1 else {
                    topics[name]?.readOffset = record.offset
                    continue
                }
                topics[name]?.append(record)
            }
            topics[name]?.readOffset = event.nextOffset
        }
    }

    /// Returns the offsets of the topics that have more records in Kafka, and whose memory is at least half empty.
    func offsetsToRead(before sharedOffsets: [String: Int64]) -> [String: Int64] {
        topics.filter { name, _ in isBehind(sharedOffsets, in: name) && fill(of: name) < 0.5 }.mapValues(\.readOffset)
    }

    /// Returns whether the backlog needs the next events of a reader that is at the given positions.
    func needsEvents(from positions: [String: Int64], before sharedOffsets: [String: Int64]) -> Bool {
        positions.contains { name, position in
            guard let topic = topics[name], position <= topic.readOffset else { return false }
            return isBehind(sharedOffsets, in: name) && fill(of: name) < 1
        }
    }

    private func isBehind(_ sharedOffsets: [String: Int64], in name: String) -> Bool {
        guard let topic = topics[name] else { return false }
        return topic.readOffset < sharedOffsets[name, default: 0]
    }

    /// Returns the fraction of its memory that a topic uses.
    private func fill(of name: String) -> Double {
        guard let topic = topics[name] else { return 0 }
        let maximumCount = limits.maximumBatchRecords * BacklogRecords.bufferedBatches
        return max(
            Double(topic.records.count) / Double(maximumCount), Double(topic.bytes) / Double(limits.maximumBatchBytes))
    }

    // MARK: Forming batches

    /// Returns the oldest records. They stay in the backlog until they are passed to ``remove(_:)``.
    func oldest(limit: Int) -> [RecordStreamEvent] {
        var queues = topics.sorted { $0.key < $1.key }.map { $0.value.records[...] }
        var events: [RecordStreamEvent] = []
        var bytes = 0
        while events.count < limit, bytes < limits.maximumBatchBytes {
            let heads = queues.indices.compactMap { index in queues[index].first.map { (index, $0.timestamp) } }
            guard let (oldest, _) = heads.min(by: { $0.1 < $1.1 }) else { break }
            let event = RecordStreamEvent.record(queues[oldest].removeFirst())
            events.append(event)
            bytes += event.size
        }
        return events
    }

    /// Removes the records that a batch has processed.
    mutating func remove(_ events: [RecordStreamEvent]) {
        for event in events {
            topics[event.topic]?.records.removeFirst()
            topics[event.topic]?.bytes -= event.size
        }
    }

    /// Returns the time up to which the backlog has no records other than `events`.
    ///
    /// A later reminder must wait, because it could time out a step whose result has arrived in time.
    func completeTime(after events: [RecordStreamEvent], before sharedOffsets: [String: Int64]) -> Timestamp {
        var time = Timestamp(millisecondsSinceEpoch: .max)
        for (name, topic) in topics {
            let count = events.count { $0.topic == name }
            if let next = topic.records.dropFirst(count).first {
                time = min(time, next.timestamp)
            } else if isBehind(sharedOffsets, in: name) {
                // The records in Kafka are at least as recent as the last one in memory.
                time = min(time, topic.records.last?.timestamp ?? Timestamp(millisecondsSinceEpoch: .min))
            }
        }
        return time
    }
}
