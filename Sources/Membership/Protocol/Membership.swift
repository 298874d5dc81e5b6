package import OrchestraCore

/// One node's membership state machine, which implements SWIM with the Lifeguard extensions over TCP connections.
///
/// The type performs no I/O. A *driver* passes events to `step` and executes the resulting directives. The driver also
/// supplies the time and the random generator, so a simulation can replay a run exactly.
///
/// The protocol has these parts:
///
/// - **Neighbours.** A node exchanges regular traffic only with its neighbours in the ``Expander`` graph, so it needs
///   O(log N) connections.
/// - **Probing.** A node pings each neighbour in turn. If a ping times out, the node asks helper nodes to ping the
///   neighbour and also dials a new connection. It redials a broken connection immediately. See ``Probe``.
/// - **Suspicion.** When a probe fails, the node *accuses* the member, which makes it a suspect. The suspicion timeout
///   shrinks as other silos confirm the accusation, and is very short if several of them find the member's port closed.
///   The member refutes a suspicion by raising its incarnation. See ``Suspicion``.
/// - **Local health.** A node whose probes fail uses longer timeouts (see ``LocalHealth``). A node that is isolated or
///   was paused delays its accusations. A recent message from a member prevents both an accusation and a death
///   declaration.
/// - **Dissemination.** Gossip updates are piggybacked on pings. While updates are queued, the node also sends them to
///   neighbours every 100 ms.
/// - **Synchronisation.** Every message carries a digest of the member table. Nodes whose digests keep differing
///   exchange the differing buckets, which repairs lost gossip. See ``Synchronizer``.
/// - **Tombstones.** A generation that has died or left never returns. A running node that learns that it was declared
///   dead starts a new generation. Nodes keep redialling dead members, so that network partitions heal.
///
/// Sources: Das, Gupta, Motivala, "SWIM", 2002; Dadgar et al., "Lifeguard", 2018; Suresh et al., "Rapid", 2018. Unlike
/// in SWIM, death is final for a generation (see ``Precedence``), and a node probes its neighbours instead of all
/// members.
package struct Membership: Sendable {
    /// The node's lifecycle phase.
    ///
    /// The normal sequence is `idle` → `joining` → `member` → `leaving` → `left`. A member that resets its state
    /// returns to `joining`, either directly or through `backingOff`. A node that leaves before it is a member moves
    /// directly to `left`.
    enum Phase: Sendable, Equatable {
        case idle
        case joining
        case member
        /// The node has had to rejoin too often and is waiting before the next attempt.
        case backingOff(until: Moment)
        case leaving(until: Moment)
        case left
    }

    package let id: NodeID
    package let settings: MembershipSettings
    var seeds: [NodeAddress]

    package internal(set) var table = MemberTable()
    package internal(set) var health: LocalHealth
    var own: MemberRecord
    var phase: Phase = .idle
    var expander: Expander
    var prober = Prober()
    var suspicions: [NodeID: Suspicion] = [:]
    var refutationHistory = RefutationHistory()
    var dissemination = Dissemination()
    var synchronizer = Synchronizer()
    var joiner = Joiner()
    var publisher = ViewPublisher()
    var tombstones = Tombstones()

    /// The time of the last contact with each recently active peer.
    var lastContact: [NodeID: Moment] = [:]
    var lastContactWithAnyPeer: Moment = .distantPast
    var isolatedSince: Moment?
    var redialing: Set<NodeID> = []
    var nextGossipAt: Moment = .distantFuture
    var lastGossipAt: Moment = .distantPast
    var nextSuspicionAt: Moment = .distantFuture
    var lastDescribedAt: Moment = .distantPast
    var evictions: [Moment] = []

    // The arguments of the current step.
    var now: Moment = .zero
    var random = SeededGenerator(seed: 0)
    var outbox: [MembershipDirective] = []
    private var scheduledWake: Moment = .distantFuture

    /// Creates a node that has not joined a cluster yet.
    ///
    /// - Parameters:
    ///   - id: The node's name, which must be unique in the cluster.
    ///   - generation: The process's start time in milliseconds since 1970.
    ///   - description: The node's role, advertised address, weight and labels.
    ///   - seeds: The addresses to join through. The node may start a new cluster if the list is empty or contains its
    ///     own address.
    ///   - settings: The protocol settings.
    package init(
        id: NodeID, generation: UInt64, description: MemberDescription, seeds: [NodeAddress],
        settings: MembershipSettings = MembershipSettings()
    ) {
        self.id = id
        self.settings = settings
        self.seeds = seeds
        own = MemberRecord(
            id: id, generation: generation, incarnation: 0, status: .alive, description: description)
        health = LocalHealth(maximum: settings.maximumLocalHealth)
        expander = Expander(of: id)
    }

    /// Creates a node that is already a member of the cluster that `table` describes.
    package init(
        id: NodeID, member: MemberRecord, table: MemberTable, settings: MembershipSettings, seeds: [NodeAddress]
    ) {
        self.id = id
        self.settings = settings
        self.seeds = seeds
        own = member
        health = LocalHealth(maximum: settings.maximumLocalHealth)
        expander = Expander(of: id)
        self.table = table
        phase = .member
    }

    package var generation: UInt64 { own.generation }
    package var incarnation: UInt32 { own.incarnation }
    package var description: MemberDescription { own.description! }
    package var isJoined: Bool { phase == .member }
    package var neighbours: [NodeID] { expander.neighbours }
    package var suspicionCount: Int { suspicions.count }
    package var queuedUpdateCount: Int { dissemination.count }
    package var recentPeerCount: Int { lastContact.count }

    /// The live silos in the table, with the version and digest of the last published view.
    ///
    /// Computing the view takes O(N log N) time. Read it in response to ``MembershipDirective/publish(version:)``.
    package var view: MembershipView {
        let silos = table.sorted.compactMap { entry -> MembershipView.Silo? in
            guard entry.record.status.isLive, let description = entry.record.description, description.role == .silo
            else { return nil }
            return MembershipView.Silo(
                id: entry.record.id, generation: entry.record.generation, weight: description.weight,
                address: description.address)
        }
        return MembershipView(version: publisher.version, digest: publisher.publishedDigest, silos: silos)
    }

    /// A one-line summary of the state, for debugging.
    package var summary: String {
        "\(phase) generation \(own.generation).\(own.incarnation) digest \(table.digest) "
            + "view \(publisher.publishedDigest) live \(table.liveCount) suspicions \(suspicions.keys.sorted()) "
            + "health \(health.score) sync \(synchronizer.state)"
    }

    /// The digest of the published view.
    package var viewDigest: UInt64 { publisher.publishedDigest }

    /// Processes one event and any timers that are due.
    ///
    /// - Parameters:
    ///   - event: The event to process.
    ///   - now: The current time, which must not be earlier than the time of the previous step.
    ///   - random: The node's random generator.
    ///   - directives: The array to which the resulting directives are appended. The caller must execute them in order.
    package mutating func step(
        _ event: MembershipEvent, now: Moment, random: inout SeededGenerator, directives: inout [MembershipDirective]
    ) {
        precondition(now >= self.now, "Time moved backwards from \(self.now) to \(now).")
        self.now = now
        swap(&self.random, &random)
        swap(&outbox, &directives)
        defer {
            swap(&self.random, &random)
            swap(&outbox, &directives)
        }
        compensateForPause()
        handle(event)
        guard phase != .left else { return }
        handleTimers()
        publishIfDue()
        scheduleWake()
    }

    private mutating func handle(_ event: MembershipEvent) {
        switch event {
        case .start: begin()
        case .wake: break
        case .received(let message, let sender): receive(message, from: sender)
        case .connected(let peer, let generation): recordContact(peer, generation: generation)
        case .disconnected(let peer): connectionLost(peer)
        case .dialed(let target, let outcome): dialed(target, outcome)
        case .describe(let weight, let load, let labels): describe(weight: weight, load: load, labels: labels)
        case .leave: leave()
        }
    }

    /// Extends the probe and suspicion deadlines by the length of a process pause.
    ///
    /// A late wake-up means that the process was not running, so responses may have arrived that it has not read yet.
    private mutating func compensateForPause() {
        guard scheduledWake <= now else { return }
        let late = now - scheduledWake
        scheduledWake = .distantFuture
        guard late > settings.stallThreshold else { return }
        prober.extend(by: late)
        for key in suspicions.keys { suspicions[key]!.extend(by: late) }
        updateNextSuspicion()
        observe(.stalled(late))
    }

    private mutating func handleTimers() {
        if case .leaving(let until) = phase, until <= now { return finishLeaving() }
        if case .backingOff(let until) = phase {
            if until <= now { rejoin() }
            return
        }
        guard phase != .idle else { return }
        if prober.nextDeadline <= now { handleProbeTimers() }
        if nextSuspicionAt <= now { handleSuspicionTimers() }
        if synchronizer.deadline <= now { abandonSync() }
        if synchronizer.nextAt <= now { startScheduledSync() }
        if joiner.nextAt <= now { dialSeeds() }
        if tombstones.nextRetryAt <= now { redialDeadMemberOrSeed() }
        if tombstones.nextExpiry <= now { removeExpiredTombstones() }
        if nextGossipAt <= now { gossip() }
    }

    private mutating func scheduleWake() {
        var next = min(prober.nextDeadline, nextSuspicionAt)
        next = min(next, nextGossipAt)
        if phase == .member { next = min(next, publisher.due) }
        next = min(next, min(synchronizer.deadline, synchronizer.nextAt))
        next = min(next, min(joiner.nextAt, min(tombstones.nextRetryAt, tombstones.nextExpiry)))
        if case .backingOff(let until) = phase { next = until }
        if case .leaving(let until) = phase { next = min(next, until) }
        // A timer that is still due was postponed by this step. The 1 ms delay prevents a bug from causing a busy loop.
        if next <= now { next = now + .milliseconds(1) }
        guard next != scheduledWake else { return }
        scheduledWake = next
        outbox.append(.wake(at: next))
    }

    mutating func observe(_ observation: MembershipObservation) { outbox.append(.observed(observation)) }

    private mutating func publishIfDue() {
        guard phase == .member, publisher.isPending || table.viewDigest != publisher.publishedDigest else { return }
        let imminent = moreDeathsImminent
        if publisher.update(digest: table.viewDigest, now: now, settings: settings, moreDeathsImminent: imminent) {
            outbox.append(.publish(version: publisher.version))
        }
    }

    /// Whether more silos are about to be declared dead.
    private var moreDeathsImminent: Bool {
        suspicions.contains { subject, suspicion in
            table[subject]?.record.description?.role == .silo
                && suspicion.isDeathImminent(
                    accusers: Self.accuserCount(of: subject, own: id, table: table), settings: settings)
        }
    }
}
