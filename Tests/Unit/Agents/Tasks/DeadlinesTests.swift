import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

@Suite(.timeLimit(.minutes(5))) struct DeadlinesTests {
    private let deadlines = Deadlines<String>()

    private func sleep(until deadline: ContinuousClock.Instant) async throws -> String? {
        try await deadlines.run(until: deadline) {
            try await Task.sleep(for: .seconds(600))
            return "awake"
        }
    }

    @Test func cancelsEachOperationAtItsDeadline() async throws {
        #expect(try await deadlines.run(until: .now + .seconds(600)) { "done" } == "done")
        let start = ContinuousClock.now
        async let later = sleep(until: start + .milliseconds(200))
        #expect(try await sleep(until: start + .milliseconds(20)) == nil)
        #expect(try await later == nil)
        #expect(ContinuousClock.now - start >= .milliseconds(200))
    }

    @Test func cancellingCallerCancelsOperation() async {
        let waiting = Task { try await sleep(until: .now + .seconds(600)) }
        waiting.cancel()
        await #expect(throws: CancellationError.self) { try await waiting.value }
    }
}
