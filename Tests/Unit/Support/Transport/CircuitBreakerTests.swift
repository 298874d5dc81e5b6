import OrchestraCore
import OrchestraTransport
import Testing

@Suite struct CircuitBreakerTests {
    private let start = ContinuousClock.now

    private func call(_ key: String, _ method: String = "Add", tenant: String? = nil) throws -> GrainCallRequest {
        var request = GrainCallRequest(
            requestID: "r", grain: try GrainID(type: "counter", key: key), kind: .command, method: method, payload: [],
            timeLeft: .seconds(1))
        if let tenant { request.caller = Caller(tenant: tenant, user: "u") }
        return request
    }

    private func isOpen(_ breaker: CircuitBreaker, _ request: GrainCallRequest, after seconds: Int) -> Bool {
        (try? breaker.check(request, at: start + .seconds(seconds))) == nil
    }

    @Test func threeCrashesBlockTheMethodForTheGrainAndTheTenant() throws {
        var breaker = CircuitBreaker()
        breaker.recordUnanswered(try call("a", tenant: "evil"), losses: [0, 1, 2].map { start + .seconds($0) })
        #expect(isOpen(breaker, try call("a"), after: 3))
        #expect(isOpen(breaker, try call("b", tenant: "evil"), after: 3))
        #expect(!isOpen(breaker, try call("a", "Read", tenant: "evil"), after: 3))
        #expect(!isOpen(breaker, try call("b", tenant: "acme"), after: 3))
        #expect(!isOpen(breaker, try call("a"), after: 63))
        breaker.recordUnanswered(try call("a"), losses: [start + .seconds(70)])
        #expect(isOpen(breaker, try call("a"), after: 180), "the next crash doubles the open time")
    }

    @Test func crashSeenByManyCallsCountsOnce() throws {
        var breaker = CircuitBreaker()
        for index in 0..<20 { breaker.recordUnanswered(try call("a"), losses: [start + .milliseconds(index)]) }
        #expect(!isOpen(breaker, try call("a"), after: 1))
    }

    @Test func rareCrashesAreForgotten() throws {
        var breaker = CircuitBreaker()
        for hour in 0..<5 { breaker.recordUnanswered(try call("a"), losses: [start + .hours(hour)]) }
        #expect(!isOpen(breaker, try call("a"), after: 4 * 3_600))
    }

    @Test func oneTenantCannotExhaustConcurrencyLimit() {
        let limiter = ConcurrencyLimiter(maximumCount: 16)
        let acquired = ["a", "b", "c"].map { user in
            (0..<16).count { _ in limiter.acquire(for: .init(user, group: "evil")) }
        }
        #expect(acquired == [9, 3, 0])
        let isAdmitted = limiter.acquire(for: .init("a", group: "acme"))
        #expect(isAdmitted)
    }
}
