import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraModels

/// Tests that a request counts against a rate limit from the time at which it is sent.
@Suite(.timeLimit(.minutes(1))) struct RateLimitTests {
    /// Passes calls to a cluster, and lets 30 seconds pass before the first reply arrives.
    private final class SlowFirstReply: GrainCallHandler {
        let cluster: TestCluster
        let renewed = OneShot<Void>()
        let now = Mutex(ContinuousClock.now)
        private let isFirst = Mutex(true)

        init(_ cluster: TestCluster) { self.cluster = cluster }

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            let reply = try await cluster.client.handler.handle(request)
            if request.method == Quota.Renew.name { renewed.resolve(()) }
            guard isFirst.withLock({ exchange(&$0, with: false) }) else { return reply }
            await #expect(throws: Never.self) { try await cluster.advance(by: .seconds(30)) }
            now.withLock { $0 += .seconds(30) }
            return reply
        }
    }

    @Test func aSlowGrantDoesNotShortenTheWindow() async throws {
        let cluster = try await TestCluster(
            Application(agents: [Agent("desk", instructions: "Help")]), model: ScriptedModel { _ in "Yes." })
        let network = SlowFirstReply(cluster)
        var limiter = UsageLimiter()
        limiter.requestsPerMinute = 2
        limiter.cluster = OrchestraClient(handler: network)
        limiter.cluster.clock = ClientClock(
            now: { network.now.withLock { $0 } }, waitForTimeout: { try await ContinuousClock().sleep(for: $0) })
        func admit() async throws {
            var request = ChatRequest(messages: [.user("Hi.")])
            _ = try await limiter.admit(&request, model: "script", prices: ModelPrices())
        }

        try await admit()
        await network.renewed.value()
        // The renewed request counts only once.
        try await admit()
        try await cluster.advance(by: .seconds(40))
        let error = await #expect(throws: ModelError.self) { try await admit() }
        #expect(error?.code == .rateLimited)
        try await cluster.advance(by: .seconds(25))
        try await admit()
    }
}
