import OrchestraCore
import Testing

@testable import OrchestraLocalBroker

/// Simulates consumers that randomly join, crash, stall, recover, leave and commit while the broker restarts.
@Suite("Consumer group simulation")
struct GroupSimulationTests {
    static let partitions: Int32 = 12

    /// A consumer that behaves like librdkafka. It joins, computes the assignment if it is the leader, syncs, and then
    /// sends heartbeats and commits.
    struct Client {
        enum Phase: Equatable {
            case idle
            case joining(RequestToken)
            case syncing(RequestToken)
            case stable
        }

        var instanceID: String?
        var memberID = ""
        var generation: Int32 = -1
        var phase = Phase.idle
        var assigned: [UInt8] = []
        /// Whether the client is stalled and sends no requests.
        var isStalled = false
    }

    struct World {
        var generator: SeededGenerator
        var harness = GroupHarness(initialRebalanceDelay: .milliseconds(30))
        var clients: [Client]
        /// The assignments that clients received, keyed by generation and member.
        var assignments: [Int32: [String: [UInt8]]] = [:]
        var leaders: [Int32: String] = [:]
        var expected: [Int32: Int64] = [:]
        var highestOffset: Int64 = 0
        var stableRounds = 0
        var trace: [String] = []
    }

    @Test("each generation has one disjoint assignment, and no commit is lost", arguments: 1...UInt64(30))
    func preservesInvariantsUnderFaults(seed: UInt64) {
        var world = run(seed: seed, rounds: 600)
        #expect(world.harness.duplicateResponses.isEmpty, "Seed \(seed): a request received two responses.")
        #expect(world.stableRounds > 20, "Seed \(seed): the group was stable in too few rounds.")
        // Without further faults, the group must stabilize and assign every partition exactly once.
        for index in world.clients.indices { world.clients[index].isStalled = false }
        var rounds = 0
        while rounds < 400, !isSettled(world) {
            rounds += 1
            step(&world, chaos: false)
        }
        #expect(isSettled(world), "Seed \(seed): not stable after \(rounds) fault-free rounds: \(world.clients)")
        let all = world.clients.flatMap(\.assigned).sorted()
        #expect(all == Array(0..<UInt8(Self.partitions)), "Seed \(seed): \(all)")
        for (partition, offset) in world.expected {
            let fetched = world.harness.fetch(partition: partition).committed?.offset
            #expect(fetched == offset, "Seed \(seed), partition \(partition)")
        }
    }

    @Test("the same seed produces the same run")
    func isDeterministic() {
        #expect(run(seed: 3, rounds: 200).trace == run(seed: 3, rounds: 200).trace)
        #expect(run(seed: 3, rounds: 200).trace != run(seed: 4, rounds: 200).trace)
    }

    func isSettled(_ world: World) -> Bool {
        let generations = Set(world.clients.map(\.generation))
        return generations.count == 1 && world.clients.allSatisfy { $0.phase == .stable }
            && world.clients.allSatisfy { $0.generation == world.harness.coordinator.groups["g"]?.generation }
    }

    func run(seed: UInt64, rounds: Int) -> World {
        let clients = (0..<6).map { Client(instanceID: $0 < 2 ? "static-\($0)" : nil) }
        var world = World(generator: SeededGenerator(seed: seed), clients: clients)
        for _ in 0..<rounds { step(&world, chaos: true) }
        return world
    }

    func step(_ world: inout World, chaos: Bool) {
        world.harness.advance(by: .milliseconds(Int64.random(in: 0...400, using: &world.generator)))
        if chaos, world.generator.chance(1) {
            world.harness.restart()
            // A generation is stored when its leader syncs. As in Kafka, the numbers of unstored generations are
            // reused.
            let stored = world.harness.coordinator.groups["g"]?.generation ?? 0
            world.leaders = world.leaders.filter { $0.key <= stored }
            // The restart closes all connections, which drops the held requests.
            for index in world.clients.indices where world.clients[index].phase != .stable {
                world.clients[index].phase = .idle
            }
            world.trace.append("restart")
        }
        for index in world.clients.indices.shuffled(using: &world.generator) {
            act(index, chaos: chaos, in: &world)
        }
        if isSettled(world) { world.stableRounds += 1 }
    }

    func act(_ index: Int, chaos: Bool, in world: inout World) {
        if chaos { injectFault(index, in: &world) }
        guard !world.clients[index].isStalled else { return }
        let client = world.clients[index]
        switch client.phase {
        case .idle:
            let token = world.harness.join(
                client.memberID, instanceID: client.instanceID, requiresKnownMemberID: true, session: .seconds(3),
                rebalance: .seconds(6))
            world.clients[index].phase = .joining(token)
        case .joining(let token):
            guard let result = world.harness.joined[token] else { return }
            handle(result, index, in: &world)
        case .syncing(let token):
            guard let result = world.harness.synced[token] else { return }
            handle(result, index, in: &world)
        case .stable:
            work(index, in: &world)
        }
    }

    func injectFault(_ index: Int, in world: inout World) {
        let client = world.clients[index]
        if client.isStalled {
            guard world.generator.chance(5) else { return }
            world.clients[index].isStalled = false
            if world.generator.chance(50) {
                // Simulate a new process, which retains only its instance ID.
                world.clients[index] = Client(instanceID: client.instanceID)
            }
            world.trace.append("\(index) back")
        } else if world.generator.chance(1) {
            world.clients[index].isStalled = true
            world.trace.append("\(index) silent")
        } else if world.generator.chance(1), !client.memberID.isEmpty, client.instanceID == nil {
            _ = world.harness.leave(client.memberID)
            world.clients[index] = Client()
            world.trace.append("\(index) left")
        }
    }

    func handle(_ result: JoinResult, _ index: Int, in world: inout World) {
        world.trace.append("\(index) join \(result.error.rawValue) \(result.generation)")
        switch result.error {
        case .none:
            world.clients[index].memberID = result.memberID
            world.clients[index].generation = result.generation
            var assignments: [String: [UInt8]] = [:]
            if result.leaderID == result.memberID, !result.skipAssignment {
                let known = world.leaders.updateValue(result.memberID, forKey: result.generation)
                #expect(known == nil || known == result.memberID, "Generation \(result.generation) has two leaders.")
                for partition in 0..<Self.partitions {
                    let member = result.members[Int(partition) % result.members.count].memberID
                    assignments[member, default: []].append(UInt8(partition))
                }
            }
            let token = world.harness.sync(
                result.memberID, generation: result.generation, assignments: assignments,
                instanceID: world.clients[index].instanceID)
            world.clients[index].phase = .syncing(token)
        case .memberIDRequired:
            world.clients[index].memberID = result.memberID
            world.clients[index].phase = .idle
        default:
            rejoin(after: result.error, index, in: &world)
        }
    }

    func handle(_ result: SyncResult, _ index: Int, in world: inout World) {
        let client = world.clients[index]
        world.trace.append("\(index) sync \(result.error.rawValue) \(result.assignment)")
        guard result.error == .none else { return rejoin(after: result.error, index, in: &world) }
        // Within a generation, the members' assignments must be disjoint and must never change. Static members are
        // keyed by instance ID, because they get a new member ID when they restart.
        let place = client.instanceID ?? client.memberID
        let earlier = world.assignments[client.generation, default: [:]].updateValue(result.assignment, forKey: place)
        #expect(earlier == nil || earlier == result.assignment, "Generation \(client.generation) was assigned twice.")
        let parts = world.assignments[client.generation, default: [:]].values.flatMap { $0 }
        #expect(Set(parts).count == parts.count, "Assignments overlap in generation \(client.generation).")
        world.clients[index].assigned = result.assignment
        world.clients[index].phase = .stable
    }

    func work(_ index: Int, in world: inout World) {
        let client = world.clients[index]
        let membership = GroupMembership(
            generation: client.generation, memberID: client.memberID, instanceID: client.instanceID)
        if let partition = client.assigned.randomElement(using: &world.generator), world.generator.chance(50) {
            world.highestOffset += 1
            let error = world.harness.commit(
                world.highestOffset, partition: Int32(partition), membership: membership)
            let group = world.harness.coordinator.groups["g"]
            if error == .none {
                #expect(group?.generation == client.generation, "A commit from a stale generation succeeded.")
                world.expected[Int32(partition)] = world.highestOffset
            }
        }
        let error = world.harness.heartbeat(
            client.memberID, generation: client.generation, instanceID: client.instanceID)
        if error != .none { rejoin(after: error, index, in: &world) }
    }

    func rejoin(after error: KafkaErrorCode, _ index: Int, in world: inout World) {
        world.clients[index].phase = .idle
        world.clients[index].assigned = []
        if error == .unknownMemberID || error == .fencedInstanceID { world.clients[index].memberID = "" }
    }
}
