import OrchestraCore
import Testing

@Suite struct PromiseTests {
    @Test func allWaitersReceiveFirstResult() async throws {
        let promise = Promise<Int>()
        async let one = promise.value()
        async let other = promise.value()
        promise.finish(.success(1))
        promise.finish(.success(2))
        #expect(try await (one, other) == (1, 1))
        #expect(try await promise.value() == 1)
    }

    @Test func cancellingOneWaiterDoesNotAffectOthers() async throws {
        let promise = Promise<Int>()
        let cancelled = Task { try await promise.value() }
        let waiting = Task { try await promise.value() }
        cancelled.cancel()
        await #expect(throws: CancellationError.self) { try await cancelled.value }
        promise.finish(.success(1))
        #expect(try await waiting.value == 1)
    }

    @Test func throwsFailure() async {
        let promise = Promise<Int>()
        promise.finish(.failure(OrchestraError(.unavailable, "no")))
        await #expect(throws: OrchestraError.self) { try await promise.value() }
    }
}
