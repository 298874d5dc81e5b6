import OrchestraCore

/// The committed offsets of all groups, and the pending offsets of open transactions.
struct GroupOffsets: Sendable {
    /// The committed offsets, keyed by group ID and partition.
    private(set) var committed: [String: [TopicPartition: CommittedOffset]] = [:]
    /// The pending offsets, keyed by group ID, producer ID and partition.
    private(set) var pending: [String: [Int64: [TopicPartition: CommittedOffset]]] = [:]

    init(committed: [OffsetRow], pending: [PendingOffsetRow], now: Timestamp) {
        for row in committed {
            self.committed[row.groupID, default: [:]][row.partition] = row.committed.clamped(to: now)
        }
        for row in pending {
            self.pending[row.groupID, default: [:]][row.producerID, default: [:]][row.partition] =
                row.committed.clamped(to: now)
        }
    }

    func isEmpty(_ groupID: String) -> Bool { committed[groupID] == nil && pending[groupID] == nil }

    func hasPending(_ groupID: String, _ partition: TopicPartition) -> Bool {
        pending[groupID]?.values.contains { $0[partition] != nil } ?? false
    }

    mutating func commit(
        groupID: String, partition: TopicPartition, offset: CommittedOffset, directives: inout [GroupDirective]
    ) {
        committed[groupID, default: [:]][partition] = offset
        directives.append(.storeOffset(groupID: groupID, partition, offset))
    }

    mutating func addPending(
        groupID: String, producerID: Int64, partition: TopicPartition, offset: CommittedOffset,
        directives: inout [GroupDirective]
    ) {
        pending[groupID, default: [:]][producerID, default: [:]][partition] = offset
        directives.append(.storePendingOffset(producerID: producerID, groupID: groupID, partition, offset))
    }

    /// Commits or discards the pending offsets that a producer's transaction has for a group.
    ///
    /// A pending offset does not overwrite a newer offset that was committed outside the transaction.
    mutating func complete(
        _ groupID: String, producerID: Int64, outcome: TransactionOutcome, directives: inout [GroupDirective]
    ) {
        guard let held = pending[groupID]?.removeValue(forKey: producerID) else { return }
        if pending[groupID]?.isEmpty == true { pending[groupID] = nil }
        if outcome == .commit {
            for (partition, offset) in held.sorted(by: { $0.key < $1.key }) {
                if let current = committed[groupID]?[partition], current.commitTime > offset.commitTime { continue }
                commit(groupID: groupID, partition: partition, offset: offset, directives: &directives)
            }
        }
        directives.append(.removePendingOffsets(producerID: producerID, groupID: groupID))
    }

    func fetch(_ groupID: String, _ partitions: [TopicPartition]?, requireStable: Bool) -> [FetchedOffset] {
        let wanted = partitions ?? committed[groupID].map { $0.keys.sorted() } ?? []
        return wanted.map { partition in
            if requireStable, hasPending(groupID, partition) {
                return FetchedOffset(partition: partition, error: .unstableOffsetCommit, committed: nil)
            }
            return FetchedOffset(partition: partition, error: .none, committed: committed[groupID]?[partition])
        }
    }

    /// Removes a group's committed and pending offsets for the matching partitions.
    mutating func remove(
        _ groupID: String, where isRemoved: (TopicPartition) -> Bool, directives: inout [GroupDirective]
    ) {
        for partition in (committed[groupID] ?? [:]).keys.sorted() where isRemoved(partition) {
            committed[groupID]?[partition] = nil
            directives.append(.removeOffset(groupID: groupID, partition))
        }
        if committed[groupID]?.isEmpty == true { committed[groupID] = nil }
        var dropped: Set<TopicPartition> = []
        for (producerID, held) in pending[groupID] ?? [:] {
            dropped.formUnion(held.keys.filter(isRemoved))
            let kept = held.filter { !isRemoved($0.key) }
            pending[groupID]?[producerID] = kept.isEmpty ? nil : kept
        }
        if pending[groupID]?.isEmpty == true { pending[groupID] = nil }
        for partition in dropped.sorted() {
            directives.append(.removePendingOffset(groupID: groupID, partition))
        }
    }

    /// The sorted IDs of all groups that have committed or pending offsets.
    var groupIDs: [String] { Set(committed.keys).union(pending.keys).sorted() }
}

extension CommittedOffset {
    /// Returns a copy whose commit time is no later than `now`.
    ///
    /// A stored commit time can be in the future if the clock was set back. Such an offset would take precedence over
    /// every transactional commit until the clock caught up.
    fileprivate func clamped(to now: Timestamp) -> CommittedOffset {
        var offset = self
        offset.commitTime = min(commitTime, now)
        return offset
    }
}
