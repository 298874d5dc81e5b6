import OrchestraCore
import OrchestraGrains
import Testing

@testable import OrchestraAgents
@testable import OrchestraSilo

/// Tests that one tenant cannot fill any of the queues and tables of a partition.
@Suite struct TenantShareTests {
    private let now = ContinuousClock.now

    private func call(_ key: String, size: Int = 0) throws -> PendingCall {
        let request = GrainCallRequest(
            requestID: "", grain: try GrainID(type: "counter", key: key), kind: .command, method: "Add",
            payload: Bytes(repeating: 0, count: size), timeLeft: .seconds(1))
        return PendingCall(request, deadline: now + .seconds(1))
    }

    /// Returns how many of eight attempts are accepted.
    private func acceptedCount(_ attempt: (Int) throws -> Void) throws -> Int {
        try (0..<8).count { number in
            do {
                try attempt(number)
                return true
            } catch let error as OrchestraError where error.code == .overloaded {
                return false
            }
        }
    }

    @Test func aTenantLeavesRoomForWaitingQueries() throws {
        var waiters = QueryWaiters(limit: 8)
        func fill(_ key: String) throws -> Int {
            let grain = try GrainID(type: "counter", key: key)
            return try acceptedCount { _ in try waiters.add(QueryWait(grain: grain, deadline: now), until: .commit) }
        }
        #expect(try [fill("~evil~a"), fill("~acme~a")] == [6, 2])
        #expect(waiters.removeExpired(at: now).count == 8)
        #expect(try fill("~evil~a") == 6)
        _ = waiters.removeAll()
        #expect(try fill("without a tenant") == 8)
    }

    @Test func aTenantLeavesRoomInTheMailbox() throws {
        var mailbox = CallMailbox(maximumCount: 8, maximumBytes: 41_500)
        func fill(_ key: String, size: Int = 0) throws -> Int {
            try acceptedCount { _ in try mailbox.add(call(key, size: size)) }
        }
        #expect(try [fill("~evil~a"), fill("~acme~a")] == [6, 2])
        #expect(mailbox.dequeue(maximum: 8).count == 8)
        #expect(try [fill("~evil~a", size: 10_000), fill("~acme~a", size: 10_000)] == [3, 1])
        #expect(mailbox.removeExpired(at: now + .seconds(1)).count == 4)
        #expect(try fill("~evil~a") == 6)
    }

    @Test func aTenantsCallsToSharedGrainsCountTowardItsShare() throws {
        var mailbox = CallMailbox(maximumCount: 8, maximumBytes: 41_500)
        func fill(as tenant: String) throws -> Int {
            var request = try call("shared").request
            request.caller = Caller(tenant: tenant, user: "ada")
            return try acceptedCount { _ in try mailbox.add(PendingCall(request, deadline: now)) }
        }
        #expect(try [fill(as: "evil"), fill(as: "acme")] == [6, 2])
        #expect(mailbox.dequeue(maximum: 8).count == 8)
        #expect(try fill(as: "evil") == 6)
    }

    @Test func aTenantLeavesRoomForInMemoryGrains() throws {
        var limits = GrainLimits()
        limits.maximumInMemoryGrains = 8
        var grains = InMemoryActivations(limits: limits)
        func fill(_ prefix: String) throws -> Int {
            try acceptedCount { _ = try grains.add(call("\(prefix)\($0)"), at: now) }
        }
        #expect(try [fill("~evil~"), fill("~acme~")] == [6, 2])
        #expect(grains.callCount == 8)
        #expect(grains.removeExpired(at: now + .seconds(1)).begun.count == 8)
        #expect(try fill("~evil~") == 6)
    }

    @Test func aTenantsAbandonedBuffersAreDiscarded() throws {
        var grains = InMemoryActivations(limits: GrainLimits())
        var stream = TokenStream()
        stream.chunk = TokenStream.Chunk(entryIndex: 0, attempt: 1, text: String(repeating: "a", count: 1_000_000))
        func buffer(_ key: String, afterSeconds seconds: Int) throws -> GrainID {
            let grain = try GrainID(type: "counter", key: key)
            let instant = now + .seconds(seconds)
            let begun = grains.begin(here: grain, at: instant)
            _ = grains.finish(
                try #require(begun), .changed(stream), turnTime: .now, at: instant)
            return grain
        }
        let other = try buffer("~acme~a", afterSeconds: 0)
        let flood = try (1...5).map { try buffer("~evil~\($0)", afterSeconds: $0) }
        // Reading does not keep a buffer.
        _ = grains.read(flood[0], at: now + .seconds(9))
        #expect(grains.discardExcessBuffers(at: now + .seconds(10)) == 0)

        #expect(grains.discardExcessBuffers(at: now + .seconds(20)) == 3)
        #expect((flood + [other]).map { grains.version(of: $0) > 0 } == [false, false, false, true, true, true])
        #expect(grains.nextBufferScan == nil)
    }

    @Test func aTenantLeavesRoomForCallsToInMemoryGrains() throws {
        var limits = GrainLimits()
        limits.maximumQueuedCalls = 8
        var grains = InMemoryActivations(limits: limits)
        func fill(_ key: String) throws -> Int { try acceptedCount { _ in _ = try grains.add(call(key), at: now) } }
        #expect(try [fill("~evil~a"), fill("~acme~a")] == [6, 2])
    }
}
