import OrchestraCore
import OrchestraFuzzSupport
import OrchestraMembership

/// Fuzzes the membership protocol's codec, and delivers the messages that it accepts to a member.
struct MessageFuzzer {
    /// The size of the cluster in the member's table.
    static let memberCount = 12
    /// The maximum number of bytes that a member may send in response to one event. The limit is a multiple of the
    /// largest message that a member normally sends.
    private static let maximumReplyBytes = 4 * MembershipSettings().syncMessageBytes

    private(set) var accepted = 0
    private(set) var replies = 0
    private let member: Membership

    init() {
        var table = MemberTable()
        var records: [MemberRecord] = []
        for index in 0..<Self.memberCount {
            let address = NodeAddress(host: "10.0.0.\(index)", port: 7400)
            records.append(
                MemberRecord(
                    id: NodeID("node-\(index)"), generation: 1, incarnation: 0, status: .alive,
                    description: MemberDescription(role: index % 4 == 3 ? .agent : .silo, address: address)))
            table.set(.init(record: records[index], since: .zero))
        }
        var member = Membership(
            id: records[0].id, member: records[0], table: table, settings: MembershipSettings(), seeds: [])
        var random = SeededGenerator(seed: 1)
        var directives: [MembershipDirective] = []
        // Run long enough for the member to have probes in flight and to suspect another member.
        member.step(.start, now: .zero, random: &random, directives: &directives)
        for tick in 1...30 {
            member.step(
                .wake, now: Moment(microseconds: Int64(tick) * 100_000), random: &random, directives: &directives)
        }
        self.member = member
    }

    mutating func run(_ random: inout SeededGenerator) throws {
        // Running a member costs ten times as much as decoding, so only one case in eight does it.
        guard random.below(8) == 0 else {
            accepted += try message(&random) == nil ? 0 : 1
            return
        }
        var member = member
        var now = Moment(microseconds: 3_000_000)
        for _ in 0..<3 {
            guard let message = try message(&random) else { continue }
            accepted += 1
            now = now + .milliseconds(random.below(400))
            let sender = NodeID("node-\(1 + random.below(2 * Self.memberCount))")
            try deliver(to: &member, event: .received(message, from: sender), at: now, random: &random)
        }
        try deliver(to: &member, event: .wake, at: now + .seconds(random.below(5)), random: &random)
    }

    /// Decodes mutated bytes and returns the message, or `nil` if the codec rejects the bytes.
    ///
    /// An accepted message must round-trip, and its new encoding must not be longer than the input. The input may
    /// differ from that encoding only in overlong numbers and in the order of labels.
    private func message(_ random: inout SeededGenerator) throws -> Message? {
        var bytes = Samples.messages[random.below(Samples.messages.count)]
        if random.below(4) == 0 {
            bytes = random.bytes(upTo: 200)
            if !bytes.isEmpty { bytes[0] = MessageCodec.version }
            if bytes.count > 1 { bytes[1] = UInt8(1 + random.below(10)) }
        }
        for _ in 0..<random.below(4) { random.mutate(&bytes) }
        guard let message = try? MessageCodec.decode(bytes) else { return nil }
        let again = MessageCodec.encode(message)
        guard again.count <= bytes.count, (try? MessageCodec.decode(again)) == message else {
            throw FuzzFailure("\(bytes) decoded to \(message), which encodes to \(again).")
        }
        return message
    }

    private mutating func deliver(
        to member: inout Membership, event: MembershipEvent, at now: Moment, random: inout SeededGenerator
    ) throws {
        let before = member.table.count
        var directives: [MembershipDirective] = []
        member.step(event, now: now, random: &random, directives: &directives)
        var bytes = 0
        for case .send(let reply, _, _) in directives {
            replies += 1
            bytes += MessageCodec.encode(reply).count
        }
        guard bytes <= Self.maximumReplyBytes, member.queuedUpdateCount <= member.settings.maximumRumors else {
            throw FuzzFailure(
                "\(event) made the member send \(bytes) bytes and queue \(member.queuedUpdateCount) gossip updates.")
        }
        guard case .received(let message, _) = event else { return }
        guard member.table.count <= before + message.recordCount else {
            throw FuzzFailure("\(message) added \(member.table.count - before) members.")
        }
    }
}

extension Message {
    fileprivate var recordCount: Int {
        switch body {
        case .syncExchange(_, let records), .syncReply(_, let records): rumors.count + records.count
        default: rumors.count
        }
    }
}
