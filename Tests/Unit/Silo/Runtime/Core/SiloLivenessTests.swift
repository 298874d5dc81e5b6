import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests how a silo decides from the heartbeats it has read that another silo is silent.
@Suite struct SiloLivenessTests {
    private let start = ContinuousClock.now

    private func at(_ seconds: Double) -> ContinuousClock.Instant { start + .seconds(seconds) }

    @Test func noSiloIsSilentUntilOwnHeartbeatIsRead() {
        var liveness = SiloLiveness(start: start)
        #expect(!liveness.isSilent("a"))
        liveness.recordHeartbeat("a", at: at(1))
        #expect(!liveness.isSilent("a"), "the reader has not seen its own heartbeat yet")
        liveness.recordOwnHeartbeat(sentAt: at(3.9))
        #expect(!liveness.isSilent("a"))
        liveness.recordOwnHeartbeat(sentAt: at(4))
        #expect(liveness.isSilent("a"))
    }

    @Test func readerLagIsNotMistakenForSilence() {
        var liveness = SiloLiveness(start: start)
        liveness.recordHeartbeat("a", at: at(1))
        liveness.recordOwnHeartbeat(sentAt: at(1.5))
        // A minute later, the reader has still read only up to 1.5 s.
        #expect(!liveness.isSilent("a"))
        #expect(liveness.isPresent("a", wasPresent: true))
        // A paused reader receives its backlog in a burst. Those heartbeats count as current.
        liveness.recordHeartbeat("a", at: at(60))
        liveness.recordOwnHeartbeat(sentAt: at(60))
        #expect(!liveness.isSilent("a"))
    }

    @Test func unseenSiloBecomesSilentAfterTimeout() {
        var liveness = SiloLiveness(start: start)
        liveness.recordOwnHeartbeat(sentAt: at(2))
        #expect(!liveness.isSilent("ghost"))
        liveness.recordOwnHeartbeat(sentAt: at(3))
        #expect(liveness.isSilent("ghost"))
        #expect(!liveness.isPresent("ghost", wasPresent: false), "a silo without heartbeats gets no partitions")
    }

    @Test func shortPauseDoesNotMovePartitions() {
        var liveness = SiloLiveness(start: start)
        liveness.recordHeartbeat("a", at: at(1))
        liveness.recordOwnHeartbeat(sentAt: at(5))
        #expect(liveness.isSilent("a"), "the next owner may fence the silo")
        #expect(liveness.isPresent("a", wasPresent: true), "the silo keeps its existing assignment")
        #expect(!liveness.isPresent("a", wasPresent: false), "the silo would not be newly admitted")
        liveness.recordOwnHeartbeat(sentAt: at(6))
        #expect(!liveness.isPresent("a", wasPresent: true))
        liveness.recordHeartbeat("a", at: at(6.5))
        #expect(liveness.isPresent("a", wasPresent: false))
    }

    /// The first silo to commit a heartbeat after an outage must not consider the others dead.
    @Test func kafkaOutageDoesNotCountAsSilence() {
        var liveness = SiloLiveness(start: start)
        liveness.recordHeartbeat("a", at: at(1))
        liveness.recordOwnHeartbeat(sentAt: at(1))
        liveness.recordOwnHeartbeat(sentAt: at(60))
        #expect(!liveness.isSilent("a"))
        #expect(liveness.isPresent("a", wasPresent: true))
        liveness.recordOwnHeartbeat(sentAt: at(62))
        #expect(!liveness.isSilent("a"))
        liveness.recordOwnHeartbeat(sentAt: at(63))
        #expect(liveness.isSilent("a"), "the silo did not return after the outage")
    }

    @Test func siloWithSlowHeartbeatsStillDetectsFailures() {
        var liveness = SiloLiveness(start: start)
        liveness.recordHeartbeat("a", at: at(1))
        for second in [1, 5, 9] as [Double] { liveness.recordOwnHeartbeat(sentAt: at(second)) }
        #expect(liveness.isSilent("a"))
    }

    @Test func olderHeartbeatDoesNotRewindKnownTime() {
        var liveness = SiloLiveness(start: start)
        liveness.recordOwnHeartbeat(sentAt: at(9))
        liveness.recordOwnHeartbeat(sentAt: at(8))
        #expect(liveness.knownUntil == at(9))
    }
}
