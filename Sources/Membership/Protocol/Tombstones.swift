import OrchestraCore

/// Tracks members that died or left, in order to redial the dead ones and expire their records.
struct Tombstones: Sendable {
    /// The members that were declared dead, in a deterministic order. Members that left are not included.
    private(set) var dead: [NodeID] = []
    private var expiries: [(at: Moment, id: NodeID)] = []
    private var firstExpiry = 0
    var nextRetryAt: Moment = .distantFuture

    mutating func add(_ id: NodeID, isDead: Bool, expiry: Moment) {
        dead.removeAll { $0 == id }
        if isDead { dead.append(id) }
        expiries.append((expiry, id))
    }

    mutating func remove(_ id: NodeID) { dead.removeAll { $0 == id } }

    var nextExpiry: Moment { firstExpiry < expiries.count ? expiries[firstExpiry].at : .distantFuture }

    /// Removes and returns the next member whose tombstone has expired. The member may have rejoined since the
    /// tombstone was added.
    mutating func popExpired(now: Moment) -> NodeID? {
        guard firstExpiry < expiries.count, nextExpiry <= now else { return nil }
        defer {
            firstExpiry += 1
            if firstExpiry > 64, firstExpiry * 2 > expiries.count {
                expiries.removeFirst(firstExpiry)
                firstExpiry = 0
            }
        }
        return expiries[firstExpiry].id
    }
}

extension Membership {
    mutating func removeExpiredTombstones() {
        while let member = tombstones.popExpired(now: now) {
            guard let entry = table[member], !entry.record.status.isLive,
                now - entry.since >= settings.tombstoneLifetime
            else { continue }
            removeTombstone(member)
        }
    }

    /// Evicts the oldest tombstone to make space for a live member in a full table.
    ///
    /// Without eviction, nodes that use a new name after each restart could keep the table full.
    ///
    /// - Returns: Whether a tombstone was evicted.
    mutating func evictOldestTombstone() -> Bool {
        while let member = tombstones.popExpired(now: .distantFuture) {
            guard let entry = table[member], !entry.record.status.isLive else { continue }
            removeTombstone(member)
            return true
        }
        return false
    }

    private mutating func removeTombstone(_ member: NodeID) {
        table.remove(member)
        tombstones.remove(member)
        outbox.append(.changed(member, nil))
    }

    /// Dials one randomly chosen dead member or unknown seed.
    ///
    /// In a network partition, each side declares the other dead. These retries let the two sides merge again.
    mutating func redialDeadMemberOrSeed() {
        let interval = settings.scaled(settings.deadRetryInterval, memberCount: table.count, unscaledTo: 64)
        tombstones.nextRetryAt = now + random.jittered(interval, by: 0.5)
        guard phase == .member else { return }
        let seedsToDial = unknownSeeds()
        let choice = random.below(tombstones.dead.count + seedsToDial.count)
        if choice < tombstones.dead.count {
            let member = tombstones.dead[choice]
            guard let address = table[member]?.record.description?.address else { return }
            dialMember(member, at: address)
        } else if !seedsToDial.isEmpty {
            let seed = seedsToDial[choice - tombstones.dead.count]
            outbox.append(.dial(.seed(seed), at: seed))
        }
    }

    /// Returns the seeds whose addresses do not belong to any known live member.
    func unknownSeeds() -> [NodeAddress] {
        guard !seeds.isEmpty else { return [] }
        var unknown = Set(seeds)
        unknown.remove(description.address)
        table.forEachUnordered { entry in
            if entry.record.status.isLive, let address = entry.record.description?.address { unknown.remove(address) }
        }
        return seeds.filter { unknown.contains($0) }
    }
}
