import OrchestraCore
import Testing

@testable import OrchestraMembership

/// Tests the codec with constructed messages. `Tests/Fuzz/PeerFuzz` covers random and mutated bytes.
@Suite struct MessageCodecTests {
    static func sample(_ random: inout SeededGenerator) -> Message {
        func description() -> MemberDescription {
            MemberDescription(
                role: MemberRole.allCases[random.below(3)],
                address: NodeAddress(host: "10.0.0.\(random.below(256))", port: UInt16(random.below(65_536))),
                protocolVersions: 1...UInt8(1 + random.below(9)), weight: UInt16(random.below(1000)),
                load: UInt8(random.below(256)),
                labels: (0..<random.below(3)).map { .init(name: "label \($0)", value: "grün \(random.below(99))") })
        }
        func record() -> MemberRecord {
            let status = MemberStatus.allCases[random.below(4)]
            return MemberRecord(
                id: NodeID("node-\(random.below(1000))"), generation: random.next() >> UInt64(2 + random.below(62)),
                incarnation: UInt32(random.below(100_000)), status: status,
                description: status == .alive || random.below(2) == 0 ? description() : nil)
        }
        func rumors() -> Rumor {
            let accusers = (0..<random.below(4)).map { "node-\($0)" }
            return Rumor(
                record: record(),
                accusations: accusers.map { Accusation(accuser: NodeID($0), isRefusal: random.below(2) == 0) })
        }
        let sequence = UInt32(truncatingIfNeeded: random.next())
        let records = (0..<random.below(5)).map { _ in record() }
        let buckets = (0..<random.below(9)).map { UInt8($0 * 20) }
        let digests = (0..<MemberTable.bucketCount).map { _ in UInt32(truncatingIfNeeded: random.next()) }
        let bodies: [Message.Body] = [
            .ping(sequence: sequence), .ack(sequence: sequence),
            .pingRequest(sequence: sequence, subject: NodeID("node-\(sequence)")),
            .pingReport(sequence: sequence, answered: random.below(2) == 0), .gossip, .syncOffer(count: sequence),
            .syncDigests(count: sequence, digests: random.below(2) == 0 ? [] : digests),
            .syncExchange(buckets: buckets, records: records), .syncReply(buckets: buckets, records: records),
            .refused(generation: random.next() >> 2),
        ]
        return Message(
            generation: random.next() >> 2, digest: random.next(), rumors: (0..<random.below(6)).map { _ in rumors() },
            body: bodies[random.below(bodies.count)])
    }

    @Test func messagesRoundTrip() throws {
        var random = SeededGenerator(seed: 5)
        for _ in 0..<2000 {
            let message = Self.sample(&random)
            let bytes = MessageCodec.encode(message)
            let decoded = try MessageCodec.decode(bytes)
            if decoded != message { Issue.record("\(message) became \(decoded)") }
            let rumors = message.rumors.reduce(0) { $0 + MessageCodec.size(of: $1) }
            if rumors > bytes.count {
                Issue.record("Computed \(rumors) bytes of gossip updates for a message of \(bytes.count) bytes")
            }
        }
    }

    @Test func rejectsTruncatedMessagesAndTrailingBytes() {
        var random = SeededGenerator(seed: 6)
        for _ in 0..<100 {
            let bytes = MessageCodec.encode(Self.sample(&random))
            var accepted = 0
            for length in bytes.indices where (try? MessageCodec.decode(Array(bytes.prefix(length)))) != nil {
                accepted += 1
            }
            #expect(accepted == 0)
            #expect(throws: CodecError.self) { try MessageCodec.decode(bytes + [0]) }
        }
    }

    @Test func rejectsUnknownVersionsAndOversizedCounts() {
        var bytes = MessageCodec.encode(Message(generation: 1, digest: 2, rumors: [], body: .gossip))
        bytes[0] = 2
        #expect(kind(of: bytes) == .version)
        // These short messages declare far more gossip updates or records than they contain.
        let header: [UInt8] = [1, 5, 1] + Array(repeating: 0, count: 8)
        #expect(kind(of: header + [0xff, 0xff, 0xff, 0xff, 0x0f]) == .tooLarge)
        #expect(kind(of: header + [0xff, 0x1f]) == .truncated)
        let exchange: [UInt8] = [1, 8, 1] + Array(repeating: 0, count: 8) + [0, 0]
        #expect(kind(of: exchange + [0xff, 0xff, 0x03]) == .truncated)
        #expect(kind(of: Array(repeating: 0, count: MessageCodec.maximumLength + 1)) == .tooLarge)
        #expect(kind(of: []) == .truncated)
    }

    @Test func rejectsGenerationsAboveMaximum() {
        let highest = MessageCodec.maximumGeneration
        for (generation, expected) in [(highest, nil), (highest + 1, CodecError.Kind.tooLarge), (.max, .tooLarge)] {
            let header = Message(generation: generation, digest: 0, rumors: [], body: .gossip)
            #expect(kind(of: MessageCodec.encode(header)) == expected)
            let refusal = Message(generation: 1, digest: 0, rumors: [], body: .refused(generation: generation))
            #expect(kind(of: MessageCodec.encode(refusal)) == expected)
            let rumors = [Rumor(record: bareRecord("node-1", generation: generation, status: .dead))]
            let gossiped = Message(generation: 1, digest: 0, rumors: rumors, body: .gossip)
            #expect(kind(of: MessageCodec.encode(gossiped)) == expected)
        }
    }

    private func kind(of bytes: [UInt8]) -> CodecError.Kind? {
        do throws(CodecError) {
            _ = try MessageCodec.decode(bytes)
            return nil
        } catch {
            return error.kind
        }
    }

    /// A malicious but authenticated peer must not be able to crash the protocol or make its state grow without bound.
    @Test func arbitraryMessagesDoNotCrashProtocol() {
        var random = SeededGenerator(seed: 8)
        var node = TestNode()
        for round in 0..<1000 {
            let message = Self.sample(&random)
            _ = node.step(.received(message, from: NodeID("node-\(random.below(1000))")), after: .milliseconds(1))
            if round % 500 == 0, node.membership.table.count > 1001 {
                Issue.record("The table has \(node.membership.table.count) members, but only 1000 names were used")
            }
        }
        #expect(node.membership.queuedUpdateCount <= MembershipSettings().maximumRumors)
    }
}
