import OrchestraCore
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraGateway

@Suite(.timeLimit(.minutes(1))) struct SharedPollsTests {
    /// Keeps each call waiting until the test answers it.
    private final class WaitingSilo: GrainCallHandler {
        typealias Answer = Result<GrainCallReply, OrchestraError>

        private let calls = Mutex<[OneShot<Answer>]>([])

        var callCount: Int { calls.withLock { $0.count } }

        func answer(_ answer: Answer) {
            for call in calls.withLock({ $0 }) { call.resolve(answer) }
        }

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            let call = OneShot<Answer>()
            calls.withLock { $0.append(call) }
            return try await call.value(ifCancelled: .failure(OrchestraError(.unavailable, "Cancelled."))).get()
        }
    }

    private let silo = WaitingSilo()
    private let polls: SharedPolls
    private let reply = GrainCallReply(version: 2, payload: [1])

    init() {
        polls = SharedPolls(next: silo)
    }

    /// Starts a call, and returns when it has reached the silo or waits for another call.
    private func start(
        user: String = "ada", newerThan: UInt64? = 1, timeout: Duration = .seconds(60)
    ) async throws -> Task<GrainCallReply, any Error> {
        let request = try request(user: user, newerThan: newerThan, timeout: timeout)
        let earlierCount = silo.callCount + polls.waiterCount
        // The test awaits or cancels each call separately.
        let call = Task { try await polls.handle(request) }
        try await eventually("the call waits") { silo.callCount + polls.waiterCount > earlierCount }
        return call
    }

    private func request(user: String, newerThan: UInt64?, timeout: Duration) throws -> GrainCallRequest {
        var request = GrainCallRequest(
            requestID: "query", grain: try GrainID(type: "counter", key: "a"), kind: .query, method: "Read",
            payload: [], timeLeft: timeout, newerThan: newerThan)
        request.caller = Caller(user: user)
        return request
    }

    @Test func identicalPollsShareOneCall() async throws {
        let calls = try await [start(), start(), start()]
        #expect(silo.callCount == 1)
        silo.answer(.success(reply))
        for call in calls { #expect(try await call.value == reply) }
    }

    @Test func otherCallersOtherVersionsAndPlainQueriesShareNothing() async throws {
        let calls = try await [
            start(), start(user: "bob"), start(newerThan: 0), start(newerThan: nil), start(newerThan: nil),
        ]
        #expect(silo.callCount == 5)
        for call in calls { call.cancel() }
    }

    @Test func usersWithCanonicallyEquivalentNamesShareNothing() async throws {
        let calls = try await [start(user: "jos\u{E9}"), start(user: "jose\u{301}")]
        #expect(silo.callCount == 2)
        for call in calls { call.cancel() }
    }

    @Test func aRefusalIsSharedOnlyWithTheCallsThatHadStartedBeforeIt() async throws {
        let calls = try await [start(), start(), start()]
        let refusal = OrchestraError(.notFound, "Deleted.")
        silo.answer(.failure(refusal))
        try await eventually("another poll is sent") { silo.callCount == 2 && polls.waiterCount == 1 }
        silo.answer(.failure(refusal))
        for call in calls {
            #expect(await #expect(throws: OrchestraError.self) { try await call.value }?.code == .notFound)
        }
        #expect(silo.callCount == 2)
    }

    /// The first poll fails with the code, or is cancelled if there is none.
    @Test(arguments: [nil, OrchestraError.Code.deadlineExceeded, .unavailable])
    func anotherPollReplacesOneThatEndsEarly(code: OrchestraError.Code?) async throws {
        let first = try await start()
        let others = try await [start(), start()]
        if let code { silo.answer(.failure(OrchestraError(code, "Late."))) } else { first.cancel() }
        try await eventually("another poll is sent") { silo.callCount == 2 && polls.waiterCount == 1 }
        silo.answer(.success(reply))
        for call in others { #expect(try await call.value == reply) }
    }

    @Test func aWaitingPollKeepsItsOwnDeadline() async throws {
        let first = try await start()
        defer { first.cancel() }
        let error = await #expect(throws: OrchestraError.self) {
            try await polls.handle(request(user: "ada", newerThan: 1, timeout: .milliseconds(50)))
        }
        #expect(error?.code == .deadlineExceeded)
        #expect(polls.waiterCount == 0)
    }
}
