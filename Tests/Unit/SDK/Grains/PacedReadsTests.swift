import OrchestraCore
import OrchestraGrains
import OrchestraTestSupport
import Synchronization
import Testing

@Suite(.timeLimit(.minutes(1))) struct PacedReadsTests {
    /// Records when each call arrives, and never answers.
    private final class SilentSilo: GrainCallHandler {
        let arrivals = Mutex<[(key: String, time: ContinuousClock.Instant)]>([])

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            arrivals.withLock { $0.append((request.grain.key, .now)) }
            return await OneShot().value(ifCancelled: GrainCallReply(version: 0, payload: []))
        }
    }

    @Test func aBurstOfReadsDelaysOnlyItsOwnTenant() async throws {
        let silo = SilentSilo()
        let reads = PacedReads(next: silo)
        let start = ContinuousClock.now
        try await withThrowingTaskGroup(of: GrainCallReply.self) { group in
            defer { group.cancelAll() }
            for key in Array(repeating: "~busy~a", count: 160) + ["~quiet~a"] {
                let request = GrainCallRequest(
                    requestID: "query", grain: try GrainID(type: "counter", key: key), kind: .query, method: "Read",
                    payload: [], timeLeft: .seconds(10))
                group.addTask { try await reads.handle(request) }
            }
            try await eventually("reads that hang have let others start") {
                silo.arrivals.withLock { $0.count > 17 && $0.contains { $0.key == "~quiet~a" } }
            }
            let busy = silo.arrivals.withLock { $0.filter { $0.key == "~busy~a" } }
            #expect(busy.count < 160)
            #expect(busy[16].time - start >= .seconds(1))
        }
    }
}
