import OrchestraCore

// Joining, rejoining, updating this node's description and leaving.

/// The state of a join attempt. The node dials several contacts concurrently and synchronises with the first that
/// responds.
struct Joiner: Sendable {
    var contacts: [NodeAddress] = []
    var dialling: Set<NodeAddress> = []
    var attempts = 0
    var nextAt: Moment = .distantFuture
}

extension Membership {
    mutating func begin() {
        guard phase == .idle || phase == .member else { return }
        if phase == .member { return startTimers() }
        join(through: [])
    }

    /// Starts joining through the seeds and the given addresses. Records that are already in the table are kept.
    mutating func join(through others: [NodeAddress]) {
        phase = .joining
        let address = description.address
        joiner = Joiner()
        for contact in seeds + others where contact != address && !joiner.contacts.contains(contact) {
            joiner.contacts.append(contact)
        }
        store(own, replacing: table[id])
        dissemination.add(Rumor(record: own), from: nil, limit: settings.maximumRumors)
        guard !joiner.contacts.isEmpty else { return becomeMember() }
        dialSeeds()
    }

    mutating func dialSeeds() {
        guard phase == .joining else {
            joiner.nextAt = .distantFuture
            return
        }
        // A seed node that cannot reach any other seed starts a new cluster.
        if joiner.attempts >= 3, joiner.dialling.isEmpty, seeds.contains(description.address) {
            return becomeMember()
        }
        var backoff = Backoff(
            minimum: settings.joinRetry, maximum: settings.joinRetryMaximum, failures: joiner.attempts)
        joiner.attempts += 1
        joiner.nextAt = now + random.jittered(backoff.next(), by: 0.5)
        var contacts = joiner.contacts.filter { !joiner.dialling.contains($0) }
        random.shuffle(&contacts)
        for contact in contacts.prefix(3) {
            joiner.dialling.insert(contact)
            outbox.append(.dial(.seed(contact), at: contact))
        }
    }

    mutating func seedDialed(_ address: NodeAddress, _ outcome: DialOutcome) {
        joiner.dialling.remove(address)
        guard case .answered(let peer, let generation) = outcome else { return }
        guard peer != id else {
            // The seed resolves only to this node, which may not have been true at startup. This node may now start a
            // new cluster.
            if !seeds.contains(description.address) { seeds.append(description.address) }
            return
        }
        recordContact(peer, generation: generation)
        startSync(with: peer)
    }

    mutating func becomeMember() {
        guard phase == .joining else { return }
        phase = .member
        joiner.nextAt = .distantFuture
        outbox.append(.joined)
        startTimers()
        scheduleGossip()
    }

    private mutating func startTimers() {
        // A node that has only just started has had no time to receive messages, so it must not count as isolated.
        lastContactWithAnyPeer = max(lastContactWithAnyPeer, now)
        let rings = settings.ringCount(memberCount: table.liveCount)
        _ = expander.rebuild(table: table, ringCount: rings)
        neighboursChanged()
        let spread = { (interval: Duration, random: inout SeededGenerator) in interval.scaled(by: random.fraction()) }
        prober.nextProbeAt = now + spread(settings.probePeriod, &random)
        synchronizer.nextAt = now + settings.repairInterval + spread(settings.syncInterval, &random)
        tombstones.nextRetryAt = now + settings.deadRetryInterval.scaled(by: 0.5 + random.fraction())
    }

    /// Starts a generation that is higher than `generation`.
    ///
    /// This is required when a peer considers the current generation finished, because this node was declared dead or
    /// its clock moved backwards.
    mutating func advanceGeneration(past generation: UInt64) {
        own.generation = max(own.generation, generation)
        if phase == .member { return resetAndRejoin() }
        own.generation += 1
        own.incarnation = 0
        outbox.append(.generationChanged(own.generation))
        announceSelf()
    }

    /// Discards all membership state and rejoins with a new generation, like a restarted process.
    ///
    /// The state is unreliable if the cluster declared this node dead, or if this node wrongly declared a peer dead
    /// without confirmation. In particular, the deaths that this node declared must not spread.
    ///
    /// The first two rejoins within five minutes are immediate. Later ones use exponential backoff, so that a partly
    /// broken node does not make the cluster's view oscillate.
    mutating func resetAndRejoin() {
        // A node that is leaving does not rejoin. Its unconfirmed deaths disappear when it exits.
        guard own.status != .left else { return }
        let contacts = contactAddresses()
        table = MemberTable()
        suspicions = [:]
        updateNextSuspicion()
        dissemination.removeAll()
        prober = Prober()
        tombstones = Tombstones()
        synchronizer = Synchronizer()
        lastContact = [:]
        redialing = []
        _ = expander.rebuild(table: table, ringCount: 2)
        own.generation += 1
        own.incarnation = 0
        observe(.stateReset)
        outbox.append(.generationChanged(own.generation))
        let horizon = now - .seconds(300)
        evictions.removeAll { $0 < horizon }
        evictions.append(now)
        joiner = Joiner()
        joiner.contacts = contacts
        guard evictions.count > 2 else { return join(through: contacts) }
        var backoff = Backoff(minimum: settings.rejoinBackoff, maximum: .seconds(120), failures: evictions.count - 3)
        phase = .backingOff(until: now + backoff.next())
    }

    /// Returns the last known addresses of up to 16 members, starting with the neighbours.
    private func contactAddresses() -> [NodeAddress] {
        let near = expander.neighbours.compactMap { table[$0] }
        let all = near + table.sorted
        var addresses: [NodeAddress] = []
        for entry in all where entry.record.id != id && addresses.count < 16 {
            if let address = entry.record.description?.address, !addresses.contains(address) {
                addresses.append(address)
            }
        }
        return addresses
    }

    mutating func rejoin() { join(through: joiner.contacts) }

    mutating func describe(weight: UInt16, load: UInt8, labels: [MemberDescription.Label]) {
        guard let old = own.description else { return }
        let fresh = MemberDescription(
            role: old.role, address: old.address, protocolVersions: old.protocolVersions, weight: weight, load: load,
            labels: labels)
        guard fresh != old else { return }
        let onlyLoad = fresh.weight == old.weight && fresh.labels == old.labels
        if onlyLoad, !shouldGossipLoad(load, advertised: old.load) { return }
        lastDescribedAt = now
        own.description = fresh
        guard own.incarnation < .max else { return advanceGeneration(past: own.generation) }
        own.incarnation += 1
        if phase == .member || phase == .joining { announceSelf() }
    }

    /// Returns whether a change in load should be gossiped now.
    ///
    /// Every change to a description reaches all members. The minimum interval therefore grows with the cluster, so
    /// that all nodes together send at most one load update every two seconds on average.
    private func shouldGossipLoad(_ load: UInt8, advertised: UInt8) -> Bool {
        let change = abs(Int(load) - Int(advertised))
        let interval = settings.describeInterval + Duration.seconds(2 * table.liveCount)
        let elapsed = now - lastDescribedAt
        if change >= settings.loadStep { return elapsed >= interval }
        return change >= settings.loadDrift && elapsed >= interval * 10
    }

    mutating func leave() {
        switch phase {
        case .leaving, .left: return
        case .idle, .joining, .backingOff: return finishLeaving()
        case .member: break
        }
        own.status = .left
        announceSelf()
        for peer in expander.neighbours { send(.gossip, to: peer) }
        phase = .leaving(until: now + settings.gossipInterval.scaled(by: 3))
    }

    mutating func finishLeaving() {
        phase = .left
        outbox.append(.left)
    }
}
