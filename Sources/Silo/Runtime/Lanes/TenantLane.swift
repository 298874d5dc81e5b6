import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The inputs of one tenant that a partition has set aside, so that the inputs of other tenants can overtake them.
///
/// A lane has its own offset in each input topic. It keeps only the next records in memory. The others stay in Kafka,
/// and are read a second time when the lane has room for them. See ``TenantLanes``.
struct TenantLane: Sendable {
    /// The progress of the lane's current batch.
    enum Turns: Sendable {
        /// No turns run in the background.
        case idle
        /// The turns of this batch run in the background.
        case running(Batch)
        /// This batch has its ``Batch/finishedJobs``, and waits for its commit.
        case finished(Batch)
    }

    /// The tenant's unprocessed records in one topic.
    private struct Topic {
        var records: Deque<ConsumedRecord> = []
        var bytes = 0
        /// The tenant's records before this offset have been processed, or are in `records`.
        var readOffset: Int64

        mutating func append(_ record: ConsumedRecord) {
            records.append(record)
            bytes += RecordStreamEvent.record(record).size
        }
    }

    /// The number of full batches that each topic keeps in memory, if its records are small.
    private static let bufferedBatches = 4

    let tenant: Tenant
    var turns = Turns.idle
    /// The reminders that are due, in the order of their due times.
    var timers: Deque<TimerEntry> = []
    /// The number of inputs that must still run one at a time, because one of them may have crashed previous owners.
    var isolatedInputCount = 0
    private var topics: [String: Topic]
    private let limits: GrainLimits

    /// Creates a lane for a tenant whose records have been processed up to the given offsets.
    init(_ tenant: Tenant, at offsets: [String: Int64], limits: GrainLimits) {
        self.tenant = tenant
        self.limits = limits
        topics = offsets.mapValues { Topic(readOffset: $0) }
    }

    /// The batch whose turns have started in the background.
    var startedBatch: Batch? {
        switch turns {
        case .idle: nil
        case .running(let batch), .finished(let batch): batch
        }
    }

    /// Returns the offset of the tenant's next record in each topic, after the given records have been processed too.
    func nextOffsets(after events: [RecordStreamEvent] = []) -> [String: Int64] {
        var counts: [String: Int] = [:]
        for event in events { counts[event.topic, default: 0] += 1 }
        var offsets: [String: Int64] = [:]
        for (name, topic) in topics {
            offsets[name] = topic.records.dropFirst(counts[name, default: 0]).first?.offset ?? topic.readOffset
        }
        return offsets
    }

    /// Returns whether the lane has nothing to do, and is level with the shared offsets.
    func canClose(at sharedOffsets: [String: Int64]) -> Bool {
        startedBatch == nil && timers.isEmpty
            && topics.allSatisfy { name, topic in topic.records.isEmpty && topic.readOffset == sharedOffsets[name] }
    }

    /// The time at which the oldest record in memory was written.
    var oldestRecordTime: Timestamp? { topics.values.compactMap(\.records.first?.timestamp).min() }

    // MARK: Reading records

    /// Takes the tenant's records from consecutive events of the input topics.
    ///
    /// It skips the events that it has already seen, and those that come after a gap or after a record for which it has
    /// no room. The same events can therefore be offered any number of times.
    ///
    /// - Parameters:
    ///   - events: The events of all tenants.
    ///   - start: The offsets at which the events begin.
    ///   - isBounded: Whether to stop when the lane is full.
    mutating func read(_ events: [RecordStreamEvent], from start: [String: Int64], isBounded: Bool = true) {
        var positions = start
        for event in events {
            let name = event.topic
            guard let position = positions[name], let readOffset = topics[name]?.readOffset else { continue }
            positions[name] = max(position, event.nextOffset)
            guard position <= readOffset, event.nextOffset > readOffset else { continue }
            if case .record(let record) = event, record.tenant == tenant {
                guard !isBounded || hasRoom(in: name) else {
                    topics[name]?.readOffset = record.offset
                    continue
                }
                topics[name]?.append(record)
            }
            topics[name]?.readOffset = event.nextOffset
        }
    }

    /// Returns the offsets from which to read topics again, because the lane has missed records and is running low.
    func missedOffsets(before sharedOffsets: [String: Int64]) -> [String: Int64] {
        topics.filter { name, _ in isBehind(sharedOffsets, in: name) && hasRoom(in: name, fraction: 2) }
            .mapValues(\.readOffset)
    }

    /// Returns whether the lane needs the next events of a reader that is at the given positions.
    func needsEvents(from positions: [String: Int64], before sharedOffsets: [String: Int64]) -> Bool {
        positions.contains { name, position in
            position <= topics[name]?.readOffset ?? -1 && isBehind(sharedOffsets, in: name) && hasRoom(in: name)
        }
    }

    private func isBehind(_ sharedOffsets: [String: Int64], in name: String) -> Bool {
        topics[name]?.readOffset ?? .max < sharedOffsets[name, default: 0]
    }

    /// Returns whether a topic uses less than `1 / fraction` of its memory.
    private func hasRoom(in name: String, fraction: Int = 1) -> Bool {
        guard let topic = topics[name] else { return false }
        return topic.records.count * fraction < limits.maximumBatchRecords * TenantLane.bufferedBatches
            && topic.bytes * fraction < limits.maximumBatchBytes
    }

    // MARK: Forming batches

    /// Returns the oldest records. They stay in the lane until they are passed to ``remove(_:)``.
    func nextRecords(limit: Int) -> [RecordStreamEvent] {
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

    /// Returns the time up to which the lane has no records other than `events`.
    ///
    /// A later reminder must wait, because it could time out a step whose result has arrived in time.
    func completeTime(after events: [RecordStreamEvent], before sharedOffsets: [String: Int64]) -> Timestamp {
        var time = Timestamp(millisecondsSinceEpoch: .max)
        for (name, topic) in topics {
            let count = events.count { $0.topic == name }
            if let next = topic.records.dropFirst(count).first {
                time = min(time, next.timestamp)
            } else if isBehind(sharedOffsets, in: name) {
                // The missed records are at least as recent as the last one in memory.
                time = min(time, topic.records.last?.timestamp ?? Timestamp(millisecondsSinceEpoch: .min))
            }
        }
        return time
    }

    /// Removes and returns the reminders that were due by a time.
    mutating func removeTimers(dueBy time: Timestamp, limit: Int) -> [TimerEntry] {
        let due = Array(timers.prefix(limit).prefix { $0.dueAt <= time })
        timers.removeFirst(due.count)
        return due
    }
}
