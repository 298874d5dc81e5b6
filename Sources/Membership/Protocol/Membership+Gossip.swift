import OrchestraCore

// Sending and receiving messages, and the gossip updates that are piggybacked on them.

extension Membership {
    mutating func send(_ body: Message.Body, to peer: NodeID, rumors: [Rumor]? = nil) {
        var rumors =
            rumors ?? dissemination.nextBatch(for: peer, byteLimit: settings.piggybackBytes, sendLimit: sendLimit)
        // Every message to a suspect includes the suspicion so that the suspect can refute it, even if the update is no
        // longer queued.
        if let suspicion = suspicions[peer], let record = table[peer]?.record, record.status == .suspect,
            !rumors.contains(where: { $0.record.id == peer })
        {
            rumors.append(Rumor(record: compacted(record), accusations: suspicion.accusations))
        }
        let message = Message(generation: own.generation, digest: table.digest, rumors: rumors, body: body)
        outbox.append(.send(message, to: peer, at: table[peer]?.record.description?.address))
    }

    private var sendLimit: Int { settings.sendLimit(memberCount: table.liveCount) }

    mutating func scheduleGossip() {
        guard !dissemination.isEmpty, nextGossipAt == .distantFuture else { return }
        nextGossipAt = max(lastGossipAt + settings.gossipInterval, now + .milliseconds(5))
    }

    mutating func gossip() {
        nextGossipAt = .distantFuture
        guard !dissemination.isEmpty else { return }
        lastGossipAt = now
        var peers = expander.neighbours.filter { suspicions[$0] == nil && dissemination.hasUpdates(for: $0) }
        guard !peers.isEmpty else {
            // Only suspects still lack the remaining updates. Synchronisation delivers them later.
            dissemination.removeAll()
            return
        }
        random.shuffle(&peers)
        for peer in peers.prefix(settings.gossipFanout) { send(.gossip, to: peer) }
        scheduleGossip()
    }

    mutating func receive(_ message: Message, from sender: NodeID) {
        guard phase != .idle, phase != .left, sender != id else { return }
        if case .refused(let generation) = message.body { return handleRefusal(generation, from: sender) }
        if case .backingOff = phase { return }
        guard accept(sender, generation: message.generation) else { return }
        recordContact(sender, generation: message.generation)
        synchronizer.changesByMessage = 0
        for rumor in message.rumors { merge(rumor, source: .gossip(sender)) }
        guard phase != .left else { return }
        switch message.body {
        case .ping(let sequence):
            handlePing(sequence, from: sender)
            compareDigest(of: message, from: sender)
        case .ack(let sequence):
            handleAck(sequence, from: sender)
            compareDigest(of: message, from: sender)
        case .pingRequest(let sequence, let subject): handlePingRequest(sender, sequence: sequence, subject: subject)
        case .pingReport(let sequence, let answered): handlePingReport(sequence: sequence, answered: answered)
        case .gossip, .refused: break
        case .syncOffer: handleSyncOffer(digest: message.digest, from: sender)
        case .syncDigests(let count, let digests): handleSyncDigests(digests, count: Int(count), from: sender)
        case .syncExchange(let buckets, let records): handleSyncExchange(buckets, records, from: sender)
        case .syncReply(let buckets, let records): handleSyncReply(buckets, records, from: sender)
        }
    }

    /// Returns whether to process a message from this generation of the sender.
    ///
    /// If the generation is dead or superseded, the sender receives a `refused` message, which makes it start a new
    /// generation.
    private mutating func accept(_ sender: NodeID, generation: UInt64) -> Bool {
        guard let entry = table[sender] else { return true }
        if generation > entry.record.generation { return true }
        if generation == entry.record.generation {
            if entry.record.status.isLive { return true }
            if entry.isUnconfirmed {
                resetAndRejoin()
                return true
            }
            if entry.record.status == .left { return false }
        }
        send(.refused(generation: entry.record.generation), to: sender, rumors: [])
        return false
    }

    private mutating func handleRefusal(_ generation: UInt64, from sender: NodeID) {
        guard generation >= own.generation else { return }
        switch phase {
        case .joining, .member: break
        default: return
        }
        advanceGeneration(past: generation)
        if phase == .member || phase == .joining { startSync(with: sender) }
    }
}
