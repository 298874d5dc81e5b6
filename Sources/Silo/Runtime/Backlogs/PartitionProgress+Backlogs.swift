import OrchestraCore
package import OrchestraKafka
package import OrchestraRecords

extension PartitionProgress {
    /// The offset in each topic before which the records of all tenants have been processed.
    package var earliestOffsets: [String: Int64] {
        backlogOffsets.values.reduce(nextOffsets) { $0.merging($1, uniquingKeysWith: min) }
    }

    /// Returns the offsets of a tenant's backlog. They are the shared offsets if `name` is `nil` or has no backlog.
    func offsets(ofBacklog name: String?) -> [String: Int64] { name.flatMap { backlogOffsets[$0] } ?? nextOffsets }

    /// Returns whether a record of one of the partition's input topics has been processed.
    package func hasProcessed(_ record: ConsumedRecord) -> Bool {
        record.offset < offsets(ofBacklog: record.tenant.name)[record.topicPartition.topic, default: 0]
    }
}
