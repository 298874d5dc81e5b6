import OrchestraCore
import OrchestraMembership
import Testing

@Suite struct MembershipTests {
    @Test func acknowledgesPing() {
        var node = TestNode()
        let answers = node.receive(.ping(sequence: 7), from: "node-1").sent(to: "node-1")
        #expect(answers.map(\.body) == [.ack(sequence: 7)])
    }

    @Test func suspectedNodeGossipsHigherIncarnation() {
        var node = TestNode()
        let accusation = Accusation(accuser: NodeID("node-2"), isRefusal: false)
        let rumors = Rumor(record: bareRecord("node-0", status: .suspect), accusations: [accusation])
        var directives = node.receive(rumors: [rumors], from: "node-1")
        #expect(directives.observations.contains(.refuted(incarnation: 1)))
        directives += node.run(for: .milliseconds(300))
        let gossiped = directives.sent(to: "node-3").flatMap(\.rumors).contains {
            $0.record.id.name == "node-0" && $0.record.incarnation == 1 && $0.record.status == .alive
        }
        #expect(gossiped)
    }

    @Test func advancesPastRejectedGeneration() {
        var node = TestNode()
        let directives = node.receive(.refused(generation: 41), from: "node-1", generation: 1)
        #expect(directives.newGeneration == 42)
        #expect(node.membership.generation == 42)
    }

    @Test func rejectsMessagesFromDeadGeneration() {
        var node = TestNode()
        _ = node.receive(rumors: [Rumor(record: bareRecord("node-4", status: .dead))], from: "node-1")
        #expect(node.status("node-4") == .dead)
        let late = Rumor(record: bareRecord("node-3", status: .dead))
        let answers = node.receive(.ping(sequence: 1), rumors: [late], from: "node-4").sent(to: "node-4")
        #expect(answers.map(\.body) == [.refused(generation: 1)])
        #expect(node.status("node-3") == .alive)
        _ = node.receive(
            .gossip, rumors: [Rumor(record: record("node-4", generation: 2))], from: "node-4", generation: 2)
        #expect(node.status("node-4") == .alive)
    }

    /// At startup, the DNS name that all silos share may still resolve to the address of the node's previous process.
    @Test func startsClusterWhenSeedResolvesToSelf() {
        var node = TestNode("node-0", joiningThrough: [NodeAddress(host: "silos", port: 7400)])
        var directives = node.step(.start)
        var hasJoined = false
        for outcome in [DialOutcome.timedOut, .answered(NodeID("node-0"), generation: 0)] {
            for _ in 0..<24_000 where !hasJoined {
                for directive in directives {
                    if case .dial(let target, _) = directive { _ = node.step(.dialed(target, outcome)) }
                    if case .joined = directive { hasJoined = true }
                }
                directives = node.step(.wake, after: .milliseconds(5))
            }
            #expect(hasJoined == (outcome != .timedOut))
        }
    }

    @Test func unresponsiveMemberIsAccusedThenDeclaredDead() {
        var node = TestNode()
        var directives: [MembershipDirective] = []
        var ackCount = 0
        // Every node except node-4 responds to every ping.
        for _ in 0..<8000 {
            let step = node.step(.wake, after: .milliseconds(5))
            directives += step
            for case .send(let message, let to, _) in step where to.name != "node-4" {
                guard case .ping(let sequence) = message.body else { continue }
                ackCount += 1
                directives += node.receive(.ack(sequence: sequence), from: to.name)
            }
            for case .dial(let target, _) in step { directives += node.step(.dialed(target, .timedOut)) }
        }
        #expect(ackCount > 20)
        #expect(directives.observations.contains(.accused(NodeID("node-4"), refused: false)))
        #expect(node.status("node-4") == .dead)
        #expect(node.status("node-1") == .alive)
        #expect(directives.observations.contains(.declaredDead(NodeID("node-4"), confirmed: false)))
    }

    /// A nearly isolated node knows few members, so it must not treat its own decision as the whole cluster's.
    @Test func doesNotGossipUnconfirmedDeathInTwoNodeCluster() {
        var node = TestNode(others: 1)
        let directives = node.run(for: .seconds(20))
        #expect(directives.observations.contains(.declaredDead(NodeID("node-1"), confirmed: false)))
        _ = node.step(.dialed(.member(NodeID("node-1")), .timedOut))
        // A peer that considers the member alive receives a suspicion instead of the unconfirmed death.
        let newcomer = [Rumor(record: record("node-2")), Rumor(record: record("node-1"))]
        let later = node.receive(rumors: newcomer, from: "node-2") + node.run(for: .seconds(1))
        let gossiped = later.sent(to: "node-2").flatMap(\.rumors).filter { $0.record.id.name == "node-1" }
        #expect(!gossiped.isEmpty)
        #expect(gossiped.allSatisfy { $0.record.status == .suspect && $0.accusations.isEmpty })
        #expect(node.status("node-1") == .dead)
    }

    @Test func confirmedClosedPortShortensSuspicion() {
        var node = TestNode()
        let accusations = ["node-1", "node-2", "node-3"].map { Accusation(accuser: NodeID($0), isRefusal: true) }
        _ = node.receive(
            rumors: [Rumor(record: bareRecord("node-4", status: .suspect), accusations: accusations)], from: "node-1")
        #expect(node.status("node-4") == .suspect)
        var died: Duration?
        for tick in 0..<200 where died == nil {
            _ = node.receive(from: "node-1")
            _ = node.step(.wake, after: .milliseconds(5))
            if node.status("node-4") == .dead { died = .milliseconds(5 * tick) }
        }
        #expect(died.map { $0 >= .milliseconds(250) && $0 <= .milliseconds(400) } == true)
    }

    @Test func isolatedNodePausesFailureDetection() {
        var node = TestNode()
        let directives = node.run(for: .seconds(8))
        #expect(directives.observations.contains(.isolated))
        #expect(!directives.observations.contains { if case .accused = $0 { true } else { false } })
    }

    @Test func processPauseCausesNoAccusations() {
        var node = TestNode()
        _ = node.run(for: .seconds(1))
        let directives = node.step(.wake, after: .seconds(60))
        #expect(directives.observations.contains { if case .stalled = $0 { true } else { false } })
        #expect(!directives.observations.contains { if case .accused = $0 { true } else { false } })
    }

    @Test func announcesDepartureBeforeStopping() {
        var node = TestNode()
        var directives = node.step(.leave)
        for peer in ["node-1", "node-2", "node-3", "node-4"] {
            #expect(directives.sent(to: peer).flatMap(\.rumors).contains { $0.record.status == .left })
        }
        directives = node.run(for: .seconds(1))
        #expect(directives.hasLeft)
    }

    @Test func leavingNodeDoesNotRejoinAfterFalseDeath() {
        var node = TestNode(others: 1)
        _ = node.run(for: .seconds(20))
        #expect(node.status("node-1") == .dead)
        let directives = node.step(.leave) + node.receive(from: "node-1") + node.run(for: .seconds(1))
        #expect(directives.newGeneration == nil)
        #expect(directives.hasLeft)
    }

    /// Models an accuser that has reset its state before its gossip update reached the suspect.
    @Test func notifiesNonNeighbourSuspectBeforeDeclaringItDead() throws {
        var node = TestNode(others: 40)
        let nonNeighbour = try #require(
            (1...40).map { NodeID("node-\($0)") }.first { !node.membership.neighbours.contains($0) })
        let accuser = node.membership.neighbours[0]
        let accusation = Accusation(accuser: accuser, isRefusal: false)
        let rumor = Rumor(record: bareRecord(nonNeighbour.name, status: .suspect), accusations: [accusation])
        _ = node.receive(rumors: [rumor], from: accuser.name)
        var gossiped: [Rumor] = []
        while gossiped.isEmpty, node.status(nonNeighbour.name) == .suspect {
            let directives = node.step(.wake, after: .milliseconds(5))
            gossiped = directives.sent(to: nonNeighbour.name).flatMap(\.rumors)
            for case .send(let message, let to, _) in directives {
                if case .ping(let sequence) = message.body { _ = node.receive(.ack(sequence: sequence), from: to.name) }
            }
        }
        #expect(gossiped == [rumor])
    }

    @Test func clientsAreListedButNotPartOfTheView() {
        var node = TestNode()
        _ = node.receive(rumors: [Rumor(record: record("gateway-1", role: .gateway))], from: "node-1")
        _ = node.run(for: .milliseconds(500))
        #expect(node.status("gateway-1") == .alive)
        #expect(node.membership.view.silos.map(\.id.name) == (0...4).map { "node-\($0)" })
    }

    @Test func tombstonesExpire() {
        var settings = MembershipSettings()
        settings.tombstoneLifetime = .seconds(5)
        var node = TestNode(settings: settings)
        _ = node.receive(rumors: [Rumor(record: bareRecord("node-4", status: .dead))], from: "node-1")
        _ = node.receive(rumors: [Rumor(record: record("node-4", incarnation: 9))], from: "node-1")
        #expect(node.status("node-4") == .dead)
        _ = node.run(for: .seconds(6))
        #expect(node.status("node-4") == nil)
    }

    @Test func incarnationOverflowStartsNewGeneration() {
        var node = TestNode()
        let suspicion = Rumor(record: bareRecord("node-0", incarnation: .max - 1, status: .suspect))
        _ = node.receive(rumors: [suspicion], from: "node-1")
        #expect(node.membership.incarnation == .max)
        let directives = node.step(.describe(weight: 7, load: 0, labels: []))
        #expect(directives.newGeneration == 2 && node.membership.incarnation == 0)
        var other = TestNode()
        let last = Rumor(record: bareRecord("node-0", incarnation: .max, status: .suspect))
        #expect(other.receive(rumors: [last], from: "node-1").newGeneration == 2)
    }

    @Test func fullTableEvictsTombstonesForLiveMembers() {
        var settings = MembershipSettings()
        settings.maximumMembers = 6
        var node = TestNode(settings: settings)
        let ended = ["node-3", "node-4"].map { Rumor(record: bareRecord($0, status: .left)) }
        for rumors in ended { _ = node.receive(rumors: [rumors], from: "node-1") }
        for index in 5...9 { _ = node.receive(rumors: [Rumor(record: record("node-\(index)"))], from: "node-1") }
        #expect(node.membership.table.count == 6)
        #expect((5...7).allSatisfy { node.status("node-\($0)") == .alive })
        #expect(node.status("node-3") == nil && node.status("node-4") == nil && node.status("node-8") == nil)
        // A live member is never evicted from a full table, and certainly not to store a tombstone.
        _ = node.receive(rumors: [Rumor(record: bareRecord("node-9", status: .dead))], from: "node-1")
        #expect(node.membership.table.count == 6 && node.status("node-9") == nil)
    }

    @Test func mergeIsIndependentOfUpdateOrder() {
        var random = SeededGenerator(seed: 11)
        for _ in 0..<50 {
            var rumors: [Rumor] = (0..<12).map { _ in
                let name = "node-\(1 + random.below(5))"
                let generation = UInt64(1 + random.below(3))
                let incarnation = UInt32(random.below(3))
                switch random.below(4) {
                case 0: return Rumor(record: bareRecord(name, generation: generation, incarnation: 0, status: .dead))
                case 1: return Rumor(record: bareRecord(name, generation: generation, incarnation: 0, status: .left))
                default: return Rumor(record: record(name, generation: generation, incarnation: incarnation))
                }
            }
            var results: Set<[Precedence?]> = []
            for _ in 0..<4 {
                random.shuffle(&rumors)
                var node = TestNode()
                _ = node.receive(rumors: rumors + rumors.prefix(3), from: "node-9")
                results.insert((1...5).map { node.membership.table[NodeID("node-\($0)")]?.record.precedence })
            }
            #expect(results.count == 1)
        }
    }

    @Test func rateLimitsLoadButGossipsWeightImmediately() {
        var node = TestNode()
        _ = node.step(.describe(weight: 100, load: 5, labels: []), after: .seconds(3600))
        #expect(node.membership.incarnation == 1)
        _ = node.step(.describe(weight: 100, load: 90, labels: []))
        #expect(node.membership.incarnation == 1)
        _ = node.step(.describe(weight: 50, load: 90, labels: []))
        #expect(node.membership.incarnation == 2)
    }

    @Test func delaysOrDropsSmallLoadChanges() {
        var node = TestNode()
        _ = node.step(.describe(weight: 100, load: 100, labels: []), after: .seconds(3600))
        #expect(node.membership.incarnation == 1)
        // A change of 10% is gossiped after the normal interval, a smaller one much later, and one below 1% never.
        _ = node.step(.describe(weight: 100, load: 125, labels: []), after: .seconds(60))
        #expect(node.membership.incarnation == 1)
        _ = node.step(.describe(weight: 100, load: 74, labels: []))
        #expect(node.membership.incarnation == 2 && node.membership.description.load == 74)
        _ = node.step(.describe(weight: 100, load: 77, labels: []), after: .seconds(200))
        #expect(node.membership.incarnation == 3)
        _ = node.step(.describe(weight: 100, load: 79, labels: []), after: .seconds(3600))
        #expect(node.membership.incarnation == 3)
    }

    @Test func gossipsOscillatingLoadAtBoundedRate() {
        var node = TestNode(others: 4)
        for sample in 0..<120 {
            _ = node.step(.describe(weight: 100, load: sample % 2 == 0 ? 255 : 0, labels: []), after: .seconds(5))
        }
        // The minimum interval between load updates is 5 seconds plus 2 seconds for each of the five members.
        #expect((20...41).contains(node.membership.incarnation))
    }
}
