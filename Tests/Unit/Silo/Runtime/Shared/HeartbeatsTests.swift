import Logging
import OrchestraKafka
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(5))) struct HeartbeatsTests {
    /// A heartbeat proves only that the silo was alive when it was sent, because the commit may be slow.
    @Test func leaseStartsWhenHeartbeatIsSent() async throws {
        let log = MemoryLog()
        let clock = TestClock()
        let codec = MemoryCodec()
        var configuration = SiloConfiguration(nodeID: "n", generation: 1)
        configuration.clocks = clock.clocks
        configuration.heartbeatInterval = .seconds(600)
        let lease = ServingLease(clocks: clock.clocks)
        let heartbeats = Heartbeats(
            configuration, sink: log.makeProducer("n"),
            open: { () async throws(KafkaError) in throw KafkaError.closed("no reader") }, codec: codec,
            lease: lease, logger: quiet)
        log.blockCommits(true)
        let running = Task { await heartbeats.run() }
        try await eventually("a heartbeat is in flight") { log.blockedCommits == 1 }
        clock.advance(.milliseconds(500))
        #expect(await !lease.isHeld, "the heartbeat is not committed yet")
        log.blockCommits(false)
        try await eventually("the lease is held") { await lease.isHeld }
        clock.advance(ServingLease.duration - .milliseconds(500))
        #expect(await !lease.isHeld)
        running.cancel()
        await running.value
    }
}
