import OrchestraCore
package import OrchestraKafka
package import OrchestraRecords

extension ConsumedRecord {
    /// The tenant of the grain that the record is for.
    var tenant: Tenant {
        guard let key, key.first == UInt8(ascii: "~") else { return .none }
        return Tenant(owning: String(decoding: key, as: UTF8.self))
    }
}

extension PendingCall {
    /// The tenant of the grain that the call is for.
    var tenant: Tenant { Tenant(owning: request.grain.key) }
}

extension TimerEntry {
    /// The grain whose reminder this is, or `nil` for a cleanup task of the partition.
    var remindedGrain: GrainID? {
        if case .timer(let grain, _) = subject { grain } else { nil }
    }

    /// The tenant of the reminder. A cleanup task has none.
    var tenant: Tenant { remindedGrain.map { Tenant(owning: $0.key) } ?? .none }
}

extension PartitionProgress {
    /// The offset in each topic before which the records of all tenants have been processed.
    package var earliestOffsets: [String: Int64] {
        laneOffsets.values.reduce(nextOffsets) { $0.merging($1, uniquingKeysWith: min) }
    }

    /// Returns the offsets of a tenant's lane. They are the shared offsets if `name` is `nil` or has no lane.
    func offsets(ofLane name: String?) -> [String: Int64] { name.flatMap { laneOffsets[$0] } ?? nextOffsets }

    /// Returns whether a record of one of the partition's input topics has been processed.
    package func hasProcessed(_ record: ConsumedRecord) -> Bool {
        record.offset < offsets(ofLane: record.tenant.name)[record.topicPartition.topic, default: 0]
    }
}

extension RecordStreamEvent {
    var topic: String {
        switch self {
        case .record(let record): record.topicPartition.topic
        case .endOfPartition(let source, _): source.topic
        }
    }

    /// The offset at which reading continues after this event.
    var nextOffset: Int64 {
        switch self {
        case .record(let record): record.offset + 1
        case .endOfPartition(_, let nextOffset): nextOffset
        }
    }
}
