import OrchestraCore

// Direct probes, indirect probes on behalf of other nodes, and handling of broken connections.

extension Membership {
    mutating func handleProbeTimers() {
        for probe in prober.probes where probe.deadline <= now {
            switch probe.stage {
            case .direct: probeIndirectly(probe)
            case .indirect: finishFailing(probe)
            }
        }
        for task in prober.tasks where task.deadline <= now {
            _ = prober.finishTask(sequence: task.sequence)
            send(.pingReport(sequence: task.requesterSequence, answered: false), to: task.requester)
        }
        if prober.nextProbeAt <= now { probeNext() }
    }

    private mutating func probeNext() {
        let interval = settings.probePeriod.scaled(by: Double(health.multiplier) / Double(settings.probesPerPeriod))
        prober.nextProbeAt = now + random.jittered(interval)
        guard phase == .member else { return }
        if let subject = prober.nextSubject(neighbours: expander.neighbours, random: &random) { probe(subject) }
        // Keep probing members that this node accused, even if they are no longer neighbours.
        for subject in suspicions.filter({ $0.value.isOwn && !expander.contains($0.key) }).keys.sorted().prefix(4) {
            probe(subject)
        }
        notifyLingeringSuspects()
    }

    mutating func probe(_ subject: NodeID) {
        guard let entry = table[subject], entry.record.status.isLive, !prober.isProbing(subject) else { return }
        begin(
            Probe(
                sequence: prober.nextSequence(), subject: subject, generation: entry.record.generation, sentAt: now,
                deadline: now + adjustedProbeTimeout))
    }

    private mutating func begin(_ probe: Probe) {
        prober.probes.append(probe)
        send(.ping(sequence: probe.sequence), to: probe.subject)
    }

    /// The probe timeout, scaled by the local health multiplier.
    private var adjustedProbeTimeout: Duration { settings.probeTimeout.scaled(by: Double(health.multiplier)) }

    private mutating func probeIndirectly(_ failed: Probe) {
        guard let index = prober.probes.firstIndex(where: { $0.sequence == failed.sequence }) else { return }
        guard !hadContact(failed.subject, since: failed.sentAt) else { return finishAnswered(failed.sequence) }
        if isFullyConfirmed(failed.subject) {
            prober.probes.remove(at: index)
            return
        }
        var helpers = expander.neighbours.filter { helper in
            helper != failed.subject && suspicions[helper] == nil
        }
        random.shuffle(&helpers)
        helpers = Array(helpers.prefix(settings.helperCount))
        prober.probes[index].stage = .indirect
        prober.probes[index].deadline = now + adjustedProbeTimeout
        prober.probes[index].helpersAsked = helpers.count
        for helper in helpers { send(.pingRequest(sequence: failed.sequence, subject: failed.subject), to: helper) }
        if let address = table[failed.subject]?.record.description?.address { dialMember(failed.subject, at: address) }
    }

    private mutating func finishFailing(_ failed: Probe) {
        guard prober.finish(sequence: failed.sequence) != nil else { return }
        guard !hadContact(failed.subject, since: failed.sentAt) else { return health.improve() }
        if isIsolated(since: failed.sentAt) {
            health.worsen()
            return observe(.isolated)
        }
        observe(.probeFailed(failed.subject))
        // Reports from all helpers prove that this node can receive messages. Without them, the fault may be local.
        if failed.helpersReported < failed.helpersAsked || failed.helpersAsked == 0, suspicions[failed.subject] == nil {
            health.worsen()
        }
        guard failed.failures >= extraProbes(of: failed) else { return probeAgain(failed) }
        accuse(failed.subject, generation: failed.generation, isRefusal: false)
    }

    private func extraProbes(of failed: Probe) -> Int {
        refutationHistory.extraProbes(of: failed.subject, generation: failed.generation, at: now, settings: settings)
    }

    /// Retries a failed probe immediately. Waiting for the next regular probe would delay detection if the member is
    /// dead.
    private mutating func probeAgain(_ failed: Probe) {
        begin(
            Probe(
                sequence: prober.nextSequence(), subject: failed.subject, generation: failed.generation,
                sentAt: failed.sentAt, failures: failed.failures + 1, deadline: now + adjustedProbeTimeout))
    }

    /// Returns whether this node has received nothing since `moment`, which suggests a local fault.
    ///
    /// Returns `false` after the isolation grace period, and in a cluster of two members, which has no third node to
    /// compare with.
    private mutating func isIsolated(since moment: Moment) -> Bool {
        guard lastContactWithAnyPeer < moment, table.liveCount > 2 else {
            isolatedSince = nil
            return false
        }
        let since = isolatedSince ?? lastContactWithAnyPeer
        isolatedSince = since
        return now - since < settings.isolationGracePeriod
    }

    func hadContact(_ peer: NodeID, since moment: Moment) -> Bool {
        guard let last = lastContact[peer] else { return false }
        return last >= moment
    }

    mutating func finishAnswered(_ sequence: UInt32) {
        if prober.finish(sequence: sequence) != nil { health.improve() }
    }

    mutating func handlePing(_ sequence: UInt32, from sender: NodeID) {
        send(.ack(sequence: sequence), to: sender)
    }

    mutating func handleAck(_ sequence: UInt32, from sender: NodeID) {
        if let task = prober.tasks.first(where: { $0.sequence == sequence }), task.subject == sender {
            _ = prober.finishTask(sequence: sequence)
            send(.pingReport(sequence: task.requesterSequence, answered: true), to: task.requester)
        } else if prober.probes.contains(where: { $0.sequence == sequence && $0.subject == sender }) {
            finishAnswered(sequence)
        }
    }

    mutating func handlePingRequest(_ requester: NodeID, sequence: UInt32, subject: NodeID) {
        guard subject != id, prober.tasks.count < Prober.maximumTasks, let entry = table[subject],
            entry.record.status.isLive
        else { return }
        let task = HelperTask(
            sequence: prober.nextSequence(), subject: subject, requester: requester, requesterSequence: sequence,
            deadline: now + settings.probeTimeout.scaled(by: 0.8))
        prober.tasks.append(task)
        send(.ping(sequence: task.sequence), to: subject)
    }

    mutating func handlePingReport(sequence: UInt32, answered: Bool) {
        if answered { return finishAnswered(sequence) }
        guard let index = prober.probes.firstIndex(where: { $0.sequence == sequence }) else { return }
        prober.probes[index].helpersReported += 1
    }

    // MARK: - Connections

    /// Redials a peer immediately. A broken connection alone does not prove that the peer has failed.
    mutating func connectionLost(_ peer: NodeID) {
        guard phase == .member, let entry = table[peer], entry.record.status.isLive,
            let address = entry.record.description?.address,
            expander.contains(peer) || suspicions[peer] != nil || prober.isProbing(peer)
        else { return }
        dialMember(peer, at: address)
    }

    /// Dials a member, unless a dial to it is already in progress, and returns whether a new dial started.
    @discardableResult
    mutating func dialMember(_ peer: NodeID, at address: NodeAddress) -> Bool {
        guard redialing.insert(peer).inserted else { return false }
        outbox.append(.dial(.member(peer), at: address))
        return true
    }

    mutating func dialed(_ target: DialTarget, _ outcome: DialOutcome) {
        switch target {
        case .member(let peer): memberDialed(peer, outcome)
        case .seed(let address): seedDialed(address, outcome)
        }
    }

    private mutating func memberDialed(_ peer: NodeID, _ outcome: DialOutcome) {
        redialing.remove(peer)
        guard phase == .member else { return }
        let entry = table[peer]
        switch outcome {
        case .answered(let answering, let generation):
            guard answering == peer else { return }
            recordContact(peer, generation: generation)
            // A member that was considered dead has responded, so synchronise to learn the other side's state.
            if entry?.record.status.isLive != true { startSync(with: peer) }
        case .refused:
            guard let record = entry?.record, record.status.isLive else { return }
            accuse(peer, generation: record.generation, isRefusal: true)
        case .timedOut, .rejected:
            // Leave failure detection to the member's neighbours. Probes from nodes that only acted as helpers would
            // add noise.
            guard expander.contains(peer) || suspicions[peer]?.isOwn == true else { return }
            probe(peer)
        }
    }

    /// Records evidence that the peer's process is running with the given generation.
    mutating func recordContact(_ peer: NodeID, generation: UInt64) {
        lastContactWithAnyPeer = now
        isolatedSince = nil
        if let known = table[peer]?.record, generation < known.generation { return }
        lastContact[peer] = now
    }
}
