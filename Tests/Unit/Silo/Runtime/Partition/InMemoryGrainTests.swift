import Foundation
import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests in-memory grains and the calls that their turns make to other grains.
@Suite(.timeLimit(.minutes(5))) struct InMemoryGrainTests {
    private static let grains: [any Grain.Type] = [Counter.self, Desk.self, Reader.self, Teller.self]

    private func run(
        _ bench: PartitionBench, _ errand: DeskAction, at key: String, deadline: Duration = .seconds(10)
    ) async throws -> Int {
        try await OrchestraClient(handler: bench).grain(Desk.self, key: key).send(Run(errand), timeout: deadline)
    }

    private func sum(_ bench: PartitionBench, _ key: String) async throws -> Int {
        try await OrchestraClient(handler: bench).grain(Desk.self, key: key).query(Total()).value
    }

    /// Runs `body` after the partition is ready to serve.
    private func serve(
        _ bench: PartitionBench? = nil, _ body: (PartitionBench) async throws -> Void
    ) async throws {
        let bench = try bench ?? PartitionBench(grains: InMemoryGrainTests.grains)
        try await bench.serve { bench in
            try await bench.idle()
            try await body(bench)
        }
    }

    /// Creates a partition that holds a serving lease, which expires according to a test clock.
    private func leased() throws -> (clock: TestClock, lease: ServingLease, bench: PartitionBench) {
        let clock = TestClock()
        let lease = ServingLease(clocks: clock.clocks)
        let bench = try PartitionBench(clock: clock, grains: InMemoryGrainTests.grains, lease: lease)
        lease.use { $0.renew(sentAt: clock.monotonic) }
        return (clock, lease, bench)
    }

    @Test func commandsDoNotUseKafka() async throws {
        try await serve { (bench: PartitionBench) async throws in
            #expect(try await sum(bench, "plain") == 0)
            bench.log.blockCommits(true)
            let commits = bench.log.commits.count
            #expect(try await run(bench, .add(2), at: "plain") == 2)
            #expect(try await run(bench, .add(3), at: "plain") == 5)
            await expectCode(.handlerFailed) { _ = try await run(bench, .both(.add(100), .refuse), at: "plain") }
            #expect(try await sum(bench, "plain") == 5, "a throwing turn is rolled back")
            #expect(bench.log.commits.count == commits)
            #expect(Desk.probe.count(of: "run plain new") == 1)
            bench.log.blockCommits(false)
        }
    }

    @Test func turnsCallDurableGrainsAndWaitForTheirCommits() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let errand = DeskAction.both(.addToCounter(4, key: "asked"), .total(counter: "asked"))
            #expect(try await run(bench, errand, at: "asker") == 8)
            #expect(try await bench.total("asked") == 4)
        }
    }

    @Test func turnsOfOneGrainRunSerially() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let gate = OneShot<Void>()
            Desk.stop.use { $0["one after the other"] = { await gate.value() } }
            async let stopped = run(bench, .both(.stop, .add(1)), at: "one after the other")
            try await eventually("the first turn has started") {
                Desk.probe.count(of: "run one after the other new") == 1
            }
            async let second = run(bench, .add(10), at: "one after the other")
            // Queries, and other durable and in-memory grains in the partition, are not blocked.
            #expect(try await run(bench, .add(1), at: "free") == 1)
            _ = try await bench.grain("durable").send(Add(amount: 1))
            #expect(try await sum(bench, "one after the other") == 0)
            #expect(Desk.probe.count(of: "run one after the other old") == 0)
            gate.resolve(())
            #expect(try await stopped == 1)
            #expect(try await second == 11)
        }
    }

    @Test func synchronousHandlersRunInline() async throws {
        let kind = try TypedKind(Desk.self)
        #expect(kind.runsImmediately(.command(Note.name)) == true)
        #expect(kind.runsImmediately(.command(Run.name)) == false)
        try await serve { (bench: PartitionBench) async throws in
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "notes")
            #expect(try await desk.send(Note(amount: 2)) == 2)
            await expectCode(.handlerFailed) { _ = try await desk.send(Note(amount: 100, refuses: true)) }
            #expect(try await desk.send(Note(amount: 3)) == 5)
            #expect(try await run(bench, .add(1), at: "notes") == 6)
            #expect(try await desk.send(Note(amount: 0, completes: true)) == 6)
            #expect(try await desk.send(Note(amount: 1)) == 1)
            #expect(Desk.probe.count(of: "note notes new") == 2)
            #expect(bench.runtime.inMemoryGrains.callCount == 0)
        }
    }

    /// Calls arrive on the event loop that also runs gossip, so a slow handler must not block it.
    @Test func onlyFastHandlersRunOnEventLoop() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let kind = try #require(bench.runtime.context.catalog.inMemoryKinds[Desk.type])
            func note(_ amount: Int, at key: String) throws -> Int? {
                let request = GrainCallRequest(
                    requestID: "r", grain: try GrainID(type: Desk.type, key: key), kind: .command, method: Note.name,
                    payload: try MessageCoding.encode(Note(amount: amount)), timeLeft: .seconds(10))
                // Call the handler the way the silo does on its event loop.
                guard kind.latency.isQuick,
                    let reply = try bench.runtime.use({ try $0.replyImmediately(request, kind) })
                else { return nil }
                return try MessageCoding.decodeReply(Int.self, to: Note.name, from: reply.payload)
            }
            let isQuick = { for _ in 0..<1_000 { kind.latency.record(.microseconds(1)) } }
            #expect(try note(1, at: "quick") == nil, "the handler's latency is not known yet")
            isQuick()
            #expect(try note(1, at: "quick") == 1)
            isQuick()
            Desk.meanwhile.use { $0["ponderous"] = { bench.clock.advance(.milliseconds(100)) } }
            #expect(try note(1, at: "ponderous") == 1)
            #expect(try note(1, at: "ponderous") == 2, "one slow call may be caused by preemption")
            #expect(try note(1, at: "quick") == nil, "two calls were slow")
            isQuick()
            #expect(try note(1, at: "quick") == 2, "the handler is fast again")
            // A call that has to wait for another turn runs in a task.
            isQuick()
            let gate = OneShot<Void>()
            Desk.stop.use { $0["quick"] = { await gate.value() } }
            async let stopped = run(bench, .stop, at: "quick")
            try await eventually("the grain is busy") { bench.runtime.inMemoryGrains.callCount == 1 }
            #expect(try note(1, at: "quick") == nil)
            gate.resolve(())
            _ = try await stopped
        }
    }

    @Test func handlerThatStalledSiloStaysMarkedSlow() {
        let pace = HandlerLatencyTracker()
        pace.record(.seconds(3))
        for _ in 0..<10_000 { pace.record(.microseconds(1)) }
        #expect(!pace.isQuick)
    }

    @Test func synchronousAndAsynchronousTurnsRunInOrder() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "mixed")
            let gate = OneShot<Void>()
            Desk.stop.use { $0["mixed"] = { await gate.value() } }
            async let stopped = run(bench, .both(.stop, .add(1)), at: "mixed")
            try await eventually("the first turn has started") { Desk.probe.count(of: "run mixed new") == 1 }
            async let noted = desk.send(Note(amount: 10))
            try await eventually("one call is queued") { bench.runtime.inMemoryGrains.callCount == 2 }
            async let last = run(bench, .add(100), at: "mixed")
            try await eventually("two calls are queued") { bench.runtime.inMemoryGrains.callCount == 3 }
            #expect(Desk.probe.count(of: "note mixed old") == 0)
            gate.resolve(())
            #expect(try await stopped == 1)
            #expect(try await noted == 11)
            #expect(try await last == 111)
        }
    }

    @Test func concurrentCallersLoseNoUpdates() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "busy desk")
            let replies = try await withThrowingTaskGroup(of: Int.self) { group in
                for index in 0..<500 {
                    group.addTask {
                        index % 10 == 0
                            ? try await desk.send(Run(.add(1))) : try await desk.send(Note(amount: 1))
                    }
                }
                return try await group.reduce(into: []) { $0.append($1) }
            }
            #expect(replies.sorted() == Array(1...500))
            #expect(bench.runtime.inMemoryGrains.callCount == 0)
        }
    }

    @Test func lateSynchronousTurnIsDiscarded() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "late")
            Desk.meanwhile.use { $0["late"] = { bench.clock.advance(.seconds(11)) } }
            await expectCode(.deadlineExceeded) { _ = try await desk.send(Note(amount: 100)) }
            Desk.meanwhile.use { $0["late"] = nil }
            #expect(try await desk.send(Note(amount: 1)) == 1, "the late turn is rolled back")
        }
    }

    @Test(arguments: [
        ("a1", DeskAction.errand(.add(1), desk: "a1")),
        ("b1", .errand(.errand(.add(1), desk: "b1"), desk: "b2")),
        ("c1", .errand(.errand(.errand(.add(1), desk: "c2"), desk: "c3"), desk: "c2")),
    ])
    func callCycleFailsImmediately(key: String, errand: DeskAction) async throws {
        try await serve { (bench: PartitionBench) async throws in
            let start = ContinuousClock.now
            do {
                _ = try await run(bench, errand, at: key, deadline: .seconds(600))
                Issue.record("the cyclic call succeeded")
            } catch let error as OrchestraError {
                #expect(error.code == .callCycle)
                #expect(error.message.contains("desk/\(key) →"), "\(error)")
            }
            #expect(ContinuousClock.now - start < .seconds(30))
            // The grains are free again. Queries do not wait for turns, so a cycle that ends in a query is allowed.
            #expect(try await run(bench, .add(1), at: key) == 1)
            #expect(try await run(bench, .errand(.peek(desk: key), desk: "other-\(key)"), at: key) == 2)
        }
    }

    @Test func callDepthIsLimited() async throws {
        try await serve { (bench: PartitionBench) async throws in
            func nested(_ depth: Int) -> DeskAction {
                (0..<depth).reversed().reduce(.add(1)) { .errand($0, desk: "deep-\(depth)-\($1)") }
            }
            let depth = GrainCallRequest.maximumCallers
            #expect(try await run(bench, nested(depth), at: "top") == 1)
            await expectCode(.callCycle) { _ = try await run(bench, nested(depth + 1), at: "top") }
        }
    }

    @Test func deadlinesAreInherited() async throws {
        let calls = TestCalls()
        let bench = try PartitionBench(grains: InMemoryGrainTests.grains, calls: calls)
        let timesLeft = Locked<[Duration]>([])
        calls.before { request throws(OrchestraError) in timesLeft.use { $0.append(request.timeLeft) } }
        try await serve(bench) { (bench: PartitionBench) async throws in
            _ = try await run(bench, .errand(.addToCounter(1, key: "x"), desk: "d2"), at: "d1", deadline: .seconds(5))
            #expect(timesLeft.value.count == 2)
            #expect(
                timesLeft.value.allSatisfy { $0 > .zero && $0 <= .seconds(5) },
                "the 5 s timeout overrides the grain's 1 h")
        }
    }

    @Test func turnIsAbandonedAtCallerDeadline() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let gate = OneShot<Void>()
            Desk.stop.use { $0["slow"] = { await gate.value() } }
            async let given = code { _ = try await run(bench, .both(.stop, .add(100)), at: "slow") }
            try await eventually("the first turn has started") { Desk.probe.count(of: "run slow new") == 1 }
            async let waiting = code { _ = try await run(bench, .add(1), at: "slow", deadline: .seconds(5)) }
            async let next = run(bench, .add(7), at: "slow", deadline: .seconds(60))
            try await eventually("two calls are queued") { bench.runtime.inMemoryGrains.callCount == 3 }
            bench.clock.advance(.seconds(6))
            #expect(await waiting == .deadlineExceeded)
            bench.clock.advance(.seconds(5))
            #expect(await given == .deadlineExceeded)
            #expect(try await next == 7, "the next turn does not wait for the abandoned one")
            gate.resolve(())
            #expect(try await run(bench, .add(1), at: "slow") == 8, "the abandoned turn has no effect")
            #expect(bench.runtime.inMemoryGrains.callCount == 0)
        }
    }

    @Test func abandonedTurnIsCancelled() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let wasCancelled = Locked(false)
            Desk.stop.use {
                $0["cancelled"] = {
                    do {
                        try await Task.sleep(for: .seconds(3_600))
                    } catch {
                        wasCancelled.use { $0 = true }
                        throw error
                    }
                }
            }
            async let given = code { _ = try await run(bench, .stop, at: "cancelled", deadline: .seconds(60)) }
            try await eventually("the turn has started") { Desk.probe.count(of: "run cancelled new") == 1 }
            bench.clock.advance(.seconds(61))
            #expect(await given == .deadlineExceeded)
            try await eventually("the sleep is cancelled") { wasCancelled.value }
        }
    }

    @Test func losingPartitionDropsStateAndFailsCalls() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec, grains: InMemoryGrainTests.grains)
        let gate = OneShot<Void>()
        Desk.stop.use { $0["moved"] = { await gate.value() } }
        let begun = Locked<Task<OrchestraError.Code?, Never>?>(nil)
        let queued = Locked<Task<OrchestraError.Code?, Never>?>(nil)
        try await serve(first) { (bench: PartitionBench) async throws in
            #expect(try await run(bench, .add(1), at: "moved") == 1)
            let one = Task { await code { _ = try await run(bench, .stop, at: "moved") } }
            try await eventually("the turn has started") { Desk.probe.count(of: "run moved old") == 1 }
            let other = Task { await code { _ = try await run(bench, .add(1), at: "moved") } }
            try await eventually("one call is queued") { bench.runtime.inMemoryGrains.callCount == 2 }
            begun.use { $0 = one }
            queued.use { $0 = other }
        }
        #expect(await begun.value?.value == .outcomeUnknown)
        #expect(await queued.value?.value == .notOwner, "the turn has not started, so a retry is safe")
        await expectCode(.notOwner) { _ = try await run(first, .add(1), at: "moved") }
        gate.resolve(())
        let second = try PartitionBench(log: log, codec: codec, grains: InMemoryGrainTests.grains, nodeID: "silo-2")
        try await serve(second) { (bench: PartitionBench) async throws in
            #expect(try await sum(bench, "moved") == 0)
            #expect(try await run(bench, .add(1), at: "moved") == 1)
        }
    }

    @Test func repliesRequireLease() async throws {
        let (clock, lease, bench) = try leased()
        try await serve(bench) { (bench: PartitionBench) async throws in
            #expect(try await run(bench, .add(1), at: "leased") == 1)
            // The lease expires during a turn, and another silo takes over.
            Desk.stop.use { $0["leased"] = { clock.advance(.seconds(3)) } }
            async let zombie = code { _ = try await run(bench, .stop, at: "leased", deadline: .seconds(20)) }
            try await eventually("the turn has started") { Desk.probe.count(of: "run leased old") == 1 }
            try await eventually("the turn has finished") { bench.runtime.inMemoryGrains.callCount == 0 }
            await lease.revoke()
            await lease.renew(sentAt: clock.monotonic)
            #expect(await zombie == .outcomeUnknown)
            // No turn starts without the lease.
            clock.advance(.seconds(3))
            async let late = code { _ = try await run(bench, .add(1), at: "never", deadline: .milliseconds(100)) }
            #expect(await late == .unavailable)
            #expect(Desk.probe.count(of: "run never new") == 0)
        }
    }

    @Test func deleteStateRemovesGrain() async throws {
        try await serve { (bench: PartitionBench) async throws in
            #expect(try await run(bench, .add(3), at: "done") == 3)
            _ = try await run(bench, .complete, at: "done")
            #expect(try await sum(bench, "done") == 0)
            #expect(bench.runtime.inMemoryGrains.count == 0)
            #expect(try await run(bench, .add(1), at: "done") == 1)
        }
    }

    /// Between two epochs of the lease, another silo may have served the partition and its grains.
    @Test func repliesRequireSameLeaseEpoch() async throws {
        let (clock, lease, bench) = try leased()
        try await serve(bench) { (bench: PartitionBench) async throws in
            #expect(try await run(bench, .add(1), at: "term") == 1)
            clock.advance(.seconds(3))
            async let query = code { _ = try await sum(bench, "term") }
            async let command = code { _ = try await run(bench, .add(10), at: "term") }
            try await eventually("both wait for the lease") { await lease.waitingCount == 2 }
            await lease.revoke()
            await lease.renew(sentAt: clock.monotonic)
            #expect(await query == .unavailable)
            #expect(await command == .unavailable)
            #expect(Desk.probe.count(of: "run term old") == 0, "the command's turn did not start")
            #expect(try await sum(bench, "term") == 1, "a new call succeeds")
        }
    }

    @Test func grainsAndCallsAreBounded() async throws {
        let bench = try PartitionBench(grains: InMemoryGrainTests.grains) {
            $0.maximumInMemoryGrains = 2
            $0.maximumQueuedCalls = 3
        }
        try await serve(bench) { (bench: PartitionBench) async throws in
            for key in ["one", "two"] { _ = try await run(bench, .add(1), at: key) }
            await expectCode(.overloaded) { _ = try await run(bench, .add(1), at: "three") }
            _ = try await run(bench, .complete, at: "two")
            #expect(try await run(bench, .add(1), at: "three") == 1)
            let gate = OneShot<Void>()
            Desk.stop.use { $0["one"] = { await gate.value() } }
            try await withThrowingTaskGroup(of: Int.self) { group in
                group.addTask { try await run(bench, .stop, at: "one") }
                try await eventually("one call is pending") { bench.runtime.inMemoryGrains.callCount == 1 }
                for _ in 0..<2 { group.addTask { try await run(bench, .add(1), at: "one") } }
                try await eventually("three calls are pending") { bench.runtime.inMemoryGrains.callCount == 3 }
                await expectCode(.overloaded) { _ = try await run(bench, .add(1), at: "one") }
                gate.resolve(())
                for try await _ in group {}
            }
            #expect(try await sum(bench, "one") == 3)
        }
    }

    @Test func longPollSeesNextVersion() async throws {
        try await serve { (bench: PartitionBench) async throws in
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "followed")
            async let first = desk.query(Total(), newerThan: 0)
            try await eventually("the query waits for the grain") { bench.waitingQueries == 1 }
            _ = try await run(bench, .add(1), at: "followed")
            let (value, version) = try await first
            #expect(value == 1)
            async let second = desk.query(Total(), newerThan: version)
            try await eventually("the query waits for the next version") { bench.waitingQueries == 1 }
            _ = try await run(bench, .complete, at: "followed")
            _ = try await run(bench, .add(5), at: "followed")
            let (next, newer) = try await second
            #expect(next == 5, "the grain was recreated")
            #expect(newer > version)
            let third = Task { try await desk.query(Total(), timeout: .seconds(20), newerThan: newer) }
            try await eventually("the query waits") { bench.waitingQueries == 1 }
            bench.clock.advance(.seconds(21))
            await expectCode(.deadlineExceeded) { _ = try await third.value }
        }
    }

    @Test func rejectsInvalidUse() async throws {
        try await serve { (bench: PartitionBench) async throws in
            _ = try await run(bench, .add(1), at: "used")
            let desk = try OrchestraClient(handler: bench).grain(Desk.self, key: "used")
            await expectCode(.invalidArgument) {
                _ = try await desk.query(Total(), after: GrainCallRequest.Position(topic: "orders", offset: 1))
            }
            await expectCode(.notFound) { _ = try await desk.query(Unanswered()) }
            await expectCode(.unimplemented) { _ = try await desk.query(Fail(code: "")) }
            await expectCode(.unimplemented) { _ = try await desk.send(Add(amount: 1)) }
            // Commands sent with `tell` are durable, so their target must be a durable grain.
            let told = GrainCommandRecord(
                requestId: "r", grainType: "desk", grainKey: "used", method: "Run", payload: [], sentBy: "teller/t",
                sentAt: bench.clock.wall)
            bench.log.append(
                ProducerRecord(
                    topic: Topics.commands, partition: 0, key: Bytes("used".utf8), value: try bench.codec.encode(told)))
            try await eventually("a dead letter is written") { try !bench.deadLetters.isEmpty }
            #expect(try bench.deadLetters.first?.reason.contains("cannot receive one-way commands") == true)
        }
    }

    @Test func invalidHandlerTablesFailStartup() throws {
        struct Twice: InMemoryGrain {
            static let type: GrainType = "twice"
            static let handlers = Handlers<Self> {
                Query(Total.self) { _, _ in 1 }
                Query(Total.self) { _, _ in 2 }
            }
        }
        struct Odd: Grain, Codable {
            typealias TurnContext = InMemoryTurn
            static let type: GrainType = "odd"
            static let handlers = Handlers<Self> { Command(Add.self) { _, _, _ in 1 } }
        }
        struct Namesake: InMemoryGrain {
            static let type: GrainType = "counter"
            static let handlers = Handlers<Self> { Query(Total.self) { _, _ in 1 } }
        }
        let tables: [[any Grain.Type]] = [[Twice.self], [Odd.self], [Counter.self, Namesake.self]]
        for grains in tables {
            let error = #expect(throws: OrchestraError.self) { try PartitionBench(grains: grains) }
            #expect(error?.code == .badConfiguration, "\(grains): \(error.map { "\($0)" } ?? "accepted")")
        }
    }

    /// A durable turn can query an in-memory grain, and sees the state after that grain's last turn.
    @Test func durableTurnsQueryInMemoryGrains() async throws {
        struct Peeker: Grain, Codable {
            static let type: GrainType = "peeker"
            var seen = 0
            static let handlers = Handlers<Self> {
                Command(Add.self) { peeker, _, turn in
                    peeker.seen = try await turn.query(Total(), of: Desk.type, key: "read")
                    return peeker.seen
                }
            }
        }
        let bench = try PartitionBench(grains: [Desk.self, Peeker.self])
        try await serve(bench) { (bench: PartitionBench) async throws in
            _ = try await run(bench, .add(6), at: "read")
            let peeker = try OrchestraClient(handler: bench).grain(Peeker.self, key: "p")
            #expect(try await peeker.send(Add(amount: 0)) == 6)
        }
    }
}
