import OrchestraCore

// Push-pull synchronisation: comparing digests to find the buckets in which two tables differ, and exchanging those
// buckets.

extension Membership {
    /// Starts a synchronisation after four consecutive digest mismatches, which indicate that gossip lost updates or
    /// cannot keep up.
    ///
    /// One mismatch is enough if the sender's generation is not in the table. The sender may belong to a separate
    /// group, as happens when seed nodes restart together. Matching digests from other neighbours would then keep
    /// resetting the count.
    mutating func compareDigest(of message: Message, from sender: NodeID) {
        guard phase == .member else { return }
        guard message.digest != table.digest else {
            synchronizer.mismatches = 0
            return
        }
        synchronizer.mismatches += 1
        let isUnknownSender = table[sender]?.record.generation != message.generation
        guard isUnknownSender || synchronizer.mismatches >= 4, case .idle = synchronizer.state,
            now - synchronizer.lastStartedAt >= settings.repairInterval
        else { return }
        synchronizer.mismatches = 0
        startSync(with: sender)
    }

    mutating func startScheduledSync() {
        let interval = settings.scaled(settings.syncInterval, memberCount: table.liveCount, unscaledTo: 32)
        synchronizer.nextAt = now + random.jittered(interval)
        guard phase == .member, !expander.neighbours.isEmpty else { return }
        startSync(with: expander.neighbours[random.below(expander.neighbours.count)])
    }

    mutating func startSync(with partner: NodeID) {
        guard case .idle = synchronizer.state else { return }
        synchronizer.lastStartedAt = now
        synchronizer.state = .offered(partner, deadline: now + settings.syncTimeout)
        send(.syncOffer(count: UInt32(table.count)), to: partner, rumors: [Rumor(record: own)])
    }

    mutating func abandonSync() {
        synchronizer.state = .idle
        if phase == .joining { joiner.nextAt = min(joiner.nextAt, now) }
    }

    mutating func handleSyncOffer(digest: UInt64, from sender: NodeID) {
        let digests = digest == table.digest ? [] : table.bucketDigests
        send(.syncDigests(count: UInt32(table.count), digests: digests), to: sender)
    }

    mutating func handleSyncDigests(_ theirs: [UInt32], count: Int, from sender: NodeID) {
        guard case .offered(let partner, _) = synchronizer.state, partner == sender else { return }
        guard !theirs.isEmpty else { return finishSync(with: sender) }
        let own = table.bucketDigests
        var differing = own.indices.filter { own[$0] != theirs[$0] }.map { UInt8($0) }
        random.shuffle(&differing)
        synchronizer.changes = 0
        synchronizer.state = .exchanging(
            sender, buckets: differing, theirCount: count, deadline: now + settings.syncTimeout)
        exchangeNext()
    }

    /// Sends the next chunk of buckets. The chunk size is estimated from this node's records and the partner's member
    /// count.
    private mutating func exchangeNext() {
        guard case .exchanging(let partner, var buckets, let theirCount, _) = synchronizer.state else { return }
        synchronizer.splitBucket = nil
        guard !buckets.isEmpty else { return finishSync(with: partner) }
        let expected = 60 * (theirCount / MemberTable.bucketCount + 1)
        var chunk: [UInt8] = []
        var records: [MemberRecord] = []
        var bytes = 0
        while let bucket = buckets.last, chunk.isEmpty || bytes + expected < settings.syncChunkBytes {
            buckets.removeLast()
            chunk.append(bucket)
            let held = table.records(inBucket: Int(bucket))
            let fitting = fitting(held)
            if fitting.count < held.count { synchronizer.splitBucket = bucket }
            bytes += max(expected, fitting.reduce(0) { $0 + MessageCodec.size(of: $1) })
            records += fitting
        }
        synchronizer.state = .exchanging(
            partner, buckets: buckets, theirCount: theirCount, deadline: now + settings.syncTimeout)
        send(.syncExchange(buckets: chunk, records: records), to: partner)
    }

    mutating func handleSyncExchange(_ buckets: [UInt8], _ records: [MemberRecord], from sender: NodeID) {
        var theirs: [NodeID: Precedence] = [:]
        for record in records { theirs[record.id] = record.precedence }
        var newer: [MemberRecord] = []
        var bytes = 0
        // The partner chooses the buckets, so limit the reply's size here. A later synchronisation repairs the omitted
        // records.
        for bucket in Set(buckets).sorted() where bytes < settings.syncMessageBytes {
            for record in table.records(inBucket: Int(bucket)) {
                if let known = theirs[record.id], known >= record.precedence { continue }
                // The partner does not need a tombstone for a member that it does not know.
                if theirs[record.id] == nil, !record.status.isLive { continue }
                newer.append(record)
                bytes += MessageCodec.size(of: record)
            }
        }
        merge(records, from: sender)
        send(.syncReply(buckets: buckets, records: fitting(newer)), to: sender)
    }

    /// Returns as many records as fit in one message, which is almost always all of them.
    ///
    /// If they do not all fit, the subset is random, so that repeated exchanges eventually send every record.
    private mutating func fitting(_ records: [MemberRecord]) -> [MemberRecord] {
        var remainingBytes = settings.syncMessageBytes
        guard records.reduce(0, { $0 + MessageCodec.size(of: $1) }) > remainingBytes else { return records }
        var records = records
        random.shuffle(&records)
        return records.filter { record in
            let size = MessageCodec.size(of: record)
            guard size <= remainingBytes else { return false }
            remainingBytes -= size
            return true
        }
    }

    mutating func handleSyncReply(_ buckets: [UInt8], _ records: [MemberRecord], from sender: NodeID) {
        guard case .exchanging(let partner, var rest, let theirCount, let deadline) = synchronizer.state,
            partner == sender
        else { return }
        merge(records, from: sender)
        if let bucket = synchronizer.splitBucket {
            // Request the oversized bucket again until eight consecutive parts have produced no changes.
            synchronizer.partsWithoutChanges =
                synchronizer.changesByMessage > 0 ? 0 : synchronizer.partsWithoutChanges + 1
            if synchronizer.partsWithoutChanges < 8 {
                rest.append(bucket)
            } else {
                synchronizer.partsWithoutChanges = 0
            }
            synchronizer.state = .exchanging(partner, buckets: rest, theirCount: theirCount, deadline: deadline)
        }
        exchangeNext()
    }

    private mutating func merge(_ records: [MemberRecord], from sender: NodeID) {
        for record in records where merge(Rumor(record: record), source: .sync(sender)) {
            synchronizer.changes += 1
            synchronizer.changesByMessage += 1
        }
    }

    private mutating func finishSync(with partner: NodeID) {
        observe(.synchronised(with: partner, changes: synchronizer.changes))
        synchronizer.state = .idle
        synchronizer.mismatches = 0
        becomeMember()
    }
}
