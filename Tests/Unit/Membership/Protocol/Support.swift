import OrchestraCore
import OrchestraMembership

/// A membership state machine that a test drives step by step.
struct TestNode {
    var membership: Membership
    var random = SeededGenerator(seed: 1)
    var now = Moment.zero

    /// Creates a member of a cluster with `others` additional silos.
    init(others: Int = 4, settings: MembershipSettings = MembershipSettings()) {
        var table = MemberTable()
        let own = record("node-0")
        for index in 0...others { table.set(.init(record: record("node-\(index)"), since: .zero)) }
        membership = Membership(id: own.id, member: own, table: table, settings: settings, seeds: [])
        _ = step(.start)
    }

    /// Creates a member whose table contains the given records.
    init(_ name: String, knowing others: [MemberRecord]) {
        var table = MemberTable()
        let own = record(name)
        for known in others + [own] { table.set(.init(record: known, since: .zero)) }
        membership = Membership(id: own.id, member: own, table: table, settings: MembershipSettings(), seeds: [])
        _ = step(.start)
    }

    /// Creates a node with the given seeds that has not started yet.
    init(_ name: String, joiningThrough seeds: [NodeAddress]) {
        let own = record(name)
        membership = Membership(id: own.id, generation: 1, description: own.description!, seeds: seeds)
    }

    mutating func step(_ event: MembershipEvent, after time: Duration = .zero) -> [MembershipDirective] {
        now = now + time
        var directives: [MembershipDirective] = []
        membership.step(event, now: now, random: &random, directives: &directives)
        return directives
    }

    mutating func receive(
        _ body: Message.Body = .gossip, rumors: [Rumor] = [], from sender: String, generation: UInt64 = 1,
        digest: UInt64? = nil
    ) -> [MembershipDirective] {
        let message = Message(
            generation: generation, digest: digest ?? membership.table.digest, rumors: rumors, body: body)
        return step(.received(message, from: NodeID(sender)))
    }

    /// Advances the clock by `time`, waking the node every 5 ms, and returns all directives.
    mutating func run(for time: Duration) -> [MembershipDirective] {
        let end = now + time
        var all: [MembershipDirective] = []
        while now < end {
            let directives = step(.wake, after: min(.milliseconds(5), end - now))
            all += directives
        }
        return all
    }

    func status(_ name: String) -> MemberStatus? { membership.table[NodeID(name)]?.record.status }
}

func record(
    _ name: String, generation: UInt64 = 1, incarnation: UInt32 = 0, status: MemberStatus = .alive,
    role: MemberRole = .silo, labels: [MemberDescription.Label] = []
) -> MemberRecord {
    let description = MemberDescription(
        role: role, address: NodeAddress(host: name, port: 7400), labels: labels)
    return MemberRecord(
        id: NodeID(name), generation: generation, incarnation: incarnation, status: status, description: description)
}

func bareRecord(_ name: String, generation: UInt64 = 1, incarnation: UInt32 = 0, status: MemberStatus) -> MemberRecord {
    MemberRecord(
        id: NodeID(name), generation: generation, incarnation: incarnation, status: status, description: nil)
}

extension [MembershipDirective] {
    func sent(to peer: String) -> [Message] {
        compactMap { directive in
            if case .send(let message, let to, _) = directive, to.name == peer { message } else { nil }
        }
    }

    var observations: [MembershipObservation] {
        compactMap { directive in if case .observed(let observation) = directive { observation } else { nil } }
    }

    var hasLeft: Bool { contains { if case .left = $0 { true } else { false } } }

    var newGeneration: UInt64? {
        for case .generationChanged(let generation) in self { return generation }
        return nil
    }
}
