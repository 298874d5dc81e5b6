import OrchestraCore
import OrchestraSilo
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraGrains
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests that a tool's effect is not repeated after a failure.
@Suite struct EffectRunTests {
    /// An effect record that fails its first `Settle` command.
    private final class FlakyRecord: GrainCallHandler {
        private struct State {
            var runner: String?
            var failures = 1
        }

        private let state = Mutex(State())

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            if request.method == EffectRecord.Reserve.name {
                let claim = try MessageCoding.decode(EffectRecord.Reserve.self, from: request.payload)
                let isTheirs = state.withLock { state in
                    defer { state.runner = claim.runner }
                    return state.runner == nil || state.runner == claim.runner
                }
                let status: EffectRecord.ReservationResult =
                    isTheirs ? .begin : .unclear(run: "first", isOld: false, arguments: "{}")
                return GrainCallReply(version: 1, payload: try MessageCoding.encode(status))
            }
            let settle = try MessageCoding.decode(EffectRecord.Settle.self, from: request.payload)
            let isLost = state.withLock { state in
                state.failures -= 1
                if state.failures < 0, settle.end == .notApplied { state.runner = nil }
                return state.failures >= 0
            }
            if isLost { throw OrchestraError(.unavailable, "no silo answers") }
            return GrainCallReply(version: 1, payload: try MessageCoding.encode(NoReply()))
        }
    }

    /// The payment succeeds, but no silo is available to record it.
    @Test func doesNotRepeatEffectAfterSettleFails() async throws {
        let count = Atomic(0)
        let call = ExecutableCall(
            policy: .oncePerCall, arguments: "{}",
            run: { _ in "paid \(count.add(1, ordering: .relaxed).newValue)" },
            isUntouchedIfUnavailable: true)
        let cluster = OrchestraClient(handler: FlakyRecord())
        func attempt() async throws -> String? {
            try await EffectRun(paying: "1", with: call, cluster: cluster).reply().unknownRun
        }
        await #expect(throws: OrchestraError.self) { try await attempt() }
        #expect(try await attempt() == "first", "An operator must resolve the outcome.")
        #expect(count.load(ordering: .relaxed) == 1)
    }

    /// An effect record that was taken over by another run, which then crashed.
    private final class TakenOverRecord: GrainCallHandler {
        private let claims = Atomic(0)

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            guard request.method == EffectRecord.Reserve.name else {
                return GrainCallReply(version: 1, payload: try MessageCoding.encode(NoReply()))
            }
            let isTaken = claims.add(1, ordering: .relaxed).newValue == 2
            let status: EffectRecord.ReservationResult =
                isTaken ? .unclear(run: "another", isOld: false, arguments: "{}") : .begin
            return GrainCallReply(version: 1, payload: try MessageCoding.encode(status))
        }
    }

    /// The process was paused during the payment.
    @Test func reconcilesAfterLosingReservation() async throws {
        let count = Atomic(0)
        let call = ExecutableCall(
            policy: .oncePerCall, arguments: "{}",
            run: { _ in
                count.add(1, ordering: .relaxed)
                try await Task.sleep(for: .seconds(3_600))
                return "paid"
            }, isUntouchedIfUnavailable: true)
        let cluster = OrchestraClient(handler: TakenOverRecord())
        let run = try EffectRun(paying: "1", with: call, cluster: cluster)
        #expect(try await run.reply().unknownRun == "another", "An operator must resolve the outcome.")
        #expect(count.load(ordering: .relaxed) == 1)
    }
}
