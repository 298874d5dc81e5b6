import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests conversations after long delays and with clock skew between nodes.
@Suite(.timeLimit(.minutes(5))) struct ConversationClockTests {
    /// The web UI resends a message if it received no response, possibly days later.
    @Test func deduplicatesMessageResentDaysLater() async throws {
        let cluster = try await TestCluster(
            Application(agents: [Agent("desk", instructions: "Answer.")]), model: ScriptedModel { _ in "Good morning." }
        )
        let chat = try await cluster.client.conversation("chat", with: "desk")
        #expect(try await chat.send("hello", messageID: "1") == "Good morning.")
        try await cluster.advance(by: .days(3))
        #expect(try await chat.send("hello", messageID: "1") == "Good morning.")
        try await cluster.advance(by: .zero)
        #expect(try await chat.messages().count == 2)
    }

    /// Simulates a client that stalls before it reads the token stream or a workflow's status.
    struct SlowReads: GrainCallHandler {
        let cluster: any GrainCallHandler

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            if request.grain.type == TokenStream.type || request.method == GetStatus.name {
                do {
                    try await Task.sleep(for: .milliseconds(200))
                } catch {
                    throw OrchestraError(.unavailable, "The call was cancelled.")
                }
            }
            return try await cluster.handle(request)
        }
    }

    @Test func clockWaitsForListenerThatIsSlowBetweenReads() async throws {
        let requests = Mutex(0)
        let model = ScriptedModel { _ in
            let count = requests.withLock { count in
                count += 1
                return count
            }
            guard count > 3 else { throw ModelError(.connectionFailed, "connection refused", isRetriable: true) }
            return "Good morning."
        }
        let cluster = try await TestCluster(Application(agents: [Agent("desk", instructions: "Answer.")]), model: model)
        let client = OrchestraClient(handler: SlowReads(cluster: cluster.client.handler))
        let delays = Mutex(0)
        let answer = try await client.conversation("chat", with: "desk").send("hello") { event in
            guard case .delayed = event else { return }
            delays.withLock { $0 += 1 }
            try await cluster.advance(by: .minutes(1))
        }
        #expect(answer == "Good morning.")
        #expect(delays.withLock { $0 } == 1)
    }

    /// A worker keeps its reservation as long as it renews it. Elapsed time alone cannot expire the reservation,
    /// because the effect record's next owner may start late or have a clock that runs ahead.
    @Test func renewedEffectReservationDoesNotExpire() async throws {
        let cluster = try await TestCluster()
        let record = try cluster.client.grain(EffectRecord.self, key: "pay/1")
        func claim(_ runner: String) async throws -> EffectRecord.ReservationResult {
            try await record.send(EffectRecord.Reserve(runner: runner, arguments: "{}"))
        }
        #expect(try await claim("a") == .begin)
        for _ in 0..<3 {
            try await cluster.advance(by: .hours(1))
            for waiter in ["b", "c", "d", "e"] {
                for _ in 0..<15 { #expect(try await claim(waiter) == .underway) }
            }
            #expect(try await claim("a") == .begin)
        }
        for _ in 0..<20 { #expect(try await claim("b") == .underway) }
        #expect(try await claim("b") != .underway, "Worker a stopped renewing its reservation.")
        #expect(try await claim("a") == .underway)
    }

    @Test func streamsNextResponseDespiteWorkerClockSkew() async throws {
        let cluster = try await TestCluster()
        let speech = try cluster.client.grain(TokenStream.self, key: "chat")
        func say(place: Int, attempt: Int64) async throws -> Int? {
            try await speech.send(TokenStream.Append(chunk: .init(entryIndex: place, attempt: attempt, text: "Well")))?
                .text
        }
        #expect(try await say(place: 1, attempt: 9) == 4)
        #expect(try await say(place: 1, attempt: 8) == nil, "A later attempt has replaced this one.")
        #expect(try await say(place: 3, attempt: 5) == 4)
        #expect(try await say(place: 1, attempt: 10) == nil, "That entry is already in the transcript.")
    }
}
