package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords
package import OrchestraStateStore

/// Tracks the grains of a partition that are only in the local store.
///
/// A grain is *resident* if memory has its record and all its lists, or knows that it has none. Turns and queries use
/// only resident grains. A resident grain is evicted only when the store has all its changes.
package struct StoredGrains: Sendable {
    package private(set) var count = 0
    package private(set) var bytes = 0
    package private(set) var usage = TenantUsage()
    /// Contains every grain that is only in the store.
    package var filter = GrainFilter()
    /// The position from which the store may have grains with reminders that are not in memory, or `nil` if it has
    /// none.
    package var timerCursor: TimerCursor?

    mutating func add(_ totals: StoredTotals) {
        count = count + totals.grains
        bytes = bytes + totals.bytes
        for (tenant, size) in totals.bytesByTenant { usage.add(size, for: tenant) }
    }

    mutating func add(count added: Int, bytes size: Int, of grain: GrainID) {
        count = count + added
        bytes = bytes + size
        usage.add(size, forKey: grain.key)
    }
}

/// A changelog record in both its decoded and its encoded form.
package struct ChangelogChange: Sendable {
    package var item: RestoredItem
    /// The record's value, or `nil` for a tombstone.
    package var value: Bytes?

    package init(_ item: RestoredItem, value: Bytes?) {
        self.item = item
        self.value = value
    }

    /// The grain that the record belongs to, or `nil` if it belongs to the partition.
    var grain: GrainID? {
        switch item {
        case .grain(let grain, _): grain
        case .elements(let list, _, _): list.grain
        case .claim, .progress, .replies: nil
        }
    }
}

extension [ChangelogChange] {
    /// Returns the latest change of each record, in the form that a store writes.
    func coalesced() -> (grains: [GrainID: GrainWrite], own: [PartitionRecord]) {
        var grains: [GrainID: GrainWrite] = [:]
        var own: [ChangelogKey: (value: Bytes?, offset: Int64)] = [:]
        var records: [GrainID: Int] = [:]
        for index in indices {
            let value = self[index].value
            switch self[index].item {
            case .claim(let silo, _, let offset): own[.claim(silo: silo)] = (value, offset)
            case .progress: own[.progress] = (value, 0)
            case .replies(let key, _): own[key] = (value, 0)
            case .grain(let grain, _): records[grain] = index
            case .elements(let list, let first, let elements):
                let key = PageKey(list: ListName(name: list.name, life: list.life), first: first)
                let page = value.map { (value: $0, size: ListStore.footprint(of: elements ?? [])) }
                grains[list.grain, default: GrainWrite()].pages.updateValue(page, forKey: key)
            }
        }
        for (grain, index) in records {
            grains[grain, default: GrainWrite()].record = self[index].recordChange(of: grain)
        }
        return (grains, own.map { PartitionRecord(key: $0.key.bytes, value: $0.value.value, offset: $0.value.offset) })
    }
}

extension ChangelogChange {
    fileprivate func recordChange(of grain: GrainID) -> GrainWrite.Change {
        guard case .grain(_, let committed?) = item, let value else { return .delete }
        guard case .readable(let record) = committed else {
            return .put(GrainWrite.Record(value: value, size: 0, due: nil, lists: nil, listing: nil))
        }
        let listing = record.listing.map {
            Listing(
                name: $0.name, status: $0.status, owner: $0.owner, at: $0.at,
                attributes: $0.attributes)
        }
        return .put(
            GrainWrite.Record(
                value: value, size: PartitionState.size(of: committed, grain),
                due: record.timers.lazy.map(\.dueAt).min(),
                lists: record.lists.map { ListName(name: $0.name, life: $0.life) }, listing: listing))
    }
}
