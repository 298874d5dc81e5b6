import OrchestraTesting
import Testing

/// Tests queries, signals, `map`, cancellation of tasks, and messages to a busy conversation.
@Suite(.timeLimit(.minutes(5))) struct WorkflowInteractionTests {
    /// Collects items until none has arrived for a minute.
    struct Collector: Workflow {
        func run(_ context: WorkflowContext) async throws -> [String] {
            var items: [String] = []
            while let item = try await context.pollSignal("item", step: "poll \(items.count)") {
                items.append(item)
                try context.setQueryValue(items, for: "items")
                try await context.sleep(for: .seconds(60), step: "wait \(items.count)")
            }
            return items
        }
    }

    @Test func signalWithStartStartsOnceAndReplacesAFinishedRun() async throws {
        let cluster = try await TestCluster(Application(workflows: [Collector.self]))
        let handle = try await cluster.client.signalWithStart(Collector(), id: "c", signal: "item", "a")
        for _ in 0..<2 {
            try await cluster.client.signalWithStart(Collector(), id: "c", signal: "item", "b", requestID: "second")
        }
        #expect(try await handle.query("items", as: [String].self) == ["a"])
        #expect(try await handle.query("other", as: Int.self) == nil)
        #expect(try await handle.result() == ["a", "b"])
        #expect(try await handle.query("items", as: [String].self) == ["a", "b"])
        try await cluster.client.signalWithStart(Collector(), id: "c", signal: "item", "c")
        #expect(try await handle.result() == ["c"])
    }

    @Test func anotherUserCannotSignalOrReplaceAWorkflow() async throws {
        let cluster = try await TestCluster(Application(workflows: [Collector.self]))
        let ada = try cluster.client(as: Caller(user: "ada"))
        let eve = try cluster.client(as: Caller(user: "eve"))
        let handle = try await ada.signalWithStart(Collector(), id: "c", signal: "item", "a")
        for _ in 0..<2 {
            await #expect(throws: OrchestraError.self) {
                try await eve.signalWithStart(Collector(), id: "c", signal: "item", "x")
            }
            #expect(try await handle.result() == ["a"])
        }
    }

    struct Squares: Workflow {
        func run(_ context: WorkflowContext) async throws -> [Int] {
            let start = context.now
            let squares = try await context.map(1...7, concurrency: 3) { index, number in
                try await context.sleep(for: .seconds(index == 0 ? 25 : 10), step: "wait \(index)")
                return number * number
            }
            return squares + [Int(context.now.duration(since: start) / .seconds(1))]
        }
    }

    @Test func mapKeepsTheOrderAndTheBound() async throws {
        let cluster = try await TestCluster(Application(workflows: [Squares.self]))
        #expect(try await cluster.client.start(Squares()).result() == [1, 4, 9, 16, 25, 36, 49, 30])
    }

    static let pages = Activity("pages") { (_: Int, context) -> Int in
        if let page = try await context.lastCheckpoint(as: Int.self) { return page }
        try await context.saveCheckpoint(7)
        await #expect(throws: OrchestraError.self) {
            try await context.saveCheckpoint(String(repeating: "x", count: 300_000))
        }
        throw OrchestraError(.unavailable, "The first attempt fails.")
    }

    struct Index: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            try await context.executeActivity(WorkflowInteractionTests.pages, 0, step: "pages")
        }
    }

    @Test func aRetryContinuesFromTheCheckpoint() async throws {
        let cluster = try await TestCluster(
            Application(workflows: [Index.self], activities: [WorkflowInteractionTests.pages]))
        #expect(try await cluster.client.start(Index()).result() == 7)
    }

    /// Returns a cluster whose model never answers "slow", and a stream that reports each such request and its end.
    private func busyCluster() async throws -> (TestCluster, AsyncStream<String>) {
        let (events, continuation) = AsyncStream.makeStream(of: String.self)
        let model = ScriptedModel { request in
            if request.messages.last?.content == "slow" {
                continuation.yield("started")
                defer { continuation.yield("aborted") }
                // The request stays open until it is cancelled.
                try await Task.sleep(for: .seconds(600))
            }
            return request.messages.dropFirst().map(\.content).joined(separator: ",")
        }
        let agent = Agent("desk", instructions: "Help.")
        return (try await TestCluster(Application(agents: [agent]), model: model), events)
    }

    @Test func aSecondMessageIsRejectedOrInterrupts() async throws {
        let (cluster, stream) = try await busyCluster()
        var events = stream.makeAsyncIterator()
        let chat = try await cluster.client.conversation("chat", with: "desk")
        #expect(try await chat.send("one", ifBusy: .reject) == "one")
        async let slow = #expect(throws: OrchestraError.self) { try await chat.send("slow", ifBusy: .interrupt) }
        #expect(await events.next() == "started")
        let rejection = await #expect(throws: OrchestraError.self) { try await chat.send("no", ifBusy: .reject) }
        #expect(rejection?.code == .conflict)
        #expect(try await chat.send("two", ifBusy: .interrupt) == "one,one,slow,two")
        #expect(await slow?.causeCode == .interrupted)
        #expect(await events.next() == "aborted")
    }

    @Test func anInterruptedMessageThatMiddlewareHasNotSeenReachesNoModel() async throws {
        let (events, continuation) = AsyncStream.makeStream(of: Void.self)
        let model = ScriptedModel(answering: { request in
            guard request.tools.isEmpty else { return .calling(request.tools[0].name, "{}") }
            return .assistant(request.messages.map(\.content).joined(separator: ","))
        })
        let back = Agent("back", instructions: "Help.")
        // A closure agent simulates a guarded agent whose first task is still queued when the interruption arrives.
        let queued = Agent("front") { _ in
            continuation.yield()
            // The task stays open until it is cancelled.
            try await Task.sleep(for: .seconds(600))
            return ""
        }
        let cluster = try await TestCluster(Application(agents: [queued, back]), model: model)
        let chat = try await cluster.client.conversation("chat", with: "front")
        async let first: String? = try? chat.send("forbidden")
        _ = await events.first { _ in true }
        // This call never gets an answer, so the test needs a handle to cancel it before the restart.
        let second = Task { try await chat.send("stop", ifBusy: .interrupt) }
        #expect(await first == nil)
        second.cancel()
        _ = await second.result
        let front = Agent("front", instructions: "Route.", tools: [.handoff(to: "back", description: "Helps.")])
        try await cluster.restart(with: Application(agents: [front, back]))
        let answer = try await chat.send("hello")
        #expect(answer.contains("hello") && !answer.contains("forbidden"))
    }

    struct Ticket: Codable, Hashable {
        var number: Int
    }

    struct Forward: Workflow {
        static let topic = ExternalTopic<Ticket>(json: "tickets")
        var ticket: Ticket

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.publish(ticket, to: Forward.topic, key: "k", step: "forward")
            return ""
        }
    }

    @Test func routesDecodeAndFilterRecords() async throws {
        let cluster = try await TestCluster(Application(workflows: [Forward.self]))
        let route = TopicRoute.startWorkflow(from: Forward.topic) {
            $0.value.number > 0 ? Forward(ticket: $0.value) : nil
        }
        try await cluster.deliver(#"{"number": 0}"#, through: route)
        try await cluster.deliver(#"{"number": 1, "other": true}"#, through: route)
        await #expect(throws: OrchestraError.self) { try await cluster.deliver("{", through: route) }
        #expect(try cluster.values(of: Forward.topic) == [Ticket(number: 1)])
    }
}
