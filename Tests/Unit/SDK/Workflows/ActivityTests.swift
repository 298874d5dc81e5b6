import Foundation
import OrchestraTesting
import Synchronization
import Testing

@Suite struct ActivityTests {
    struct CardDeclined: Error {}
    struct Flaky: Error {}

    /// Runs the activity "work" and reports its output or its error, and the virtual time that it took.
    struct Runner: Workflow {
        var policy = RetryPolicy.default
        var timeout = Duration.seconds(300)

        func run(_ context: WorkflowContext) async throws -> String {
            let start = context.now
            let work = Activity("work") { (_: Int, _) in "" }
            var outcome: String
            do {
                outcome = try await context.executeActivity(work, 1, step: "work", timeout: timeout, retry: policy)
            } catch let error as OrchestraError {
                outcome = "\(error.code) \(error.causeCode?.rawValue ?? "-")"
            }
            return "\(outcome) after \(context.now.duration(since: start).components.seconds) s"
        }
    }

    private final class Keys: Sendable {
        let all = Mutex<[String]>([])
    }

    private func run(
        _ runner: Runner, _ body: @escaping @Sendable (ActivityContext) throws -> String
    ) async throws -> (result: String, attempts: Int) {
        let keys = Keys()
        let work = Activity("work") { (_: Int, context) in
            keys.all.withLock { $0.append(context.idempotencyKey) }
            return try body(context)
        }
        let cluster = try await TestCluster(Application(workflows: [Runner.self], activities: [work]))
        let result = try await cluster.client.start(runner).result()
        let used = keys.all.withLock { $0 }
        #expect(Set(used).count == 1, "Every attempt has the same idempotency key.")
        return (result, used.count)
    }

    @Test func defaultPolicyMakesThreeAttempts() async throws {
        #expect(try await run(Runner()) { _ in throw Flaky() } == ("activityFailed Flaky after 3 s", 3))
    }

    @Test func backoffIsCappedAtMaximumInterval() async throws {
        let policy = RetryPolicy(maximumAttempts: 6, initialInterval: .seconds(2), maximumInterval: .seconds(10))
        #expect(try await run(Runner(policy: policy)) { _ in throw Flaky() } == ("activityFailed Flaky after 34 s", 6))
    }

    @Test func nonRetryableErrorFailsImmediately() async throws {
        let runner = Runner(policy: RetryPolicy(nonRetryableErrors: [.type(CardDeclined.self)]))
        let outcome = try await run(runner) { context in
            guard context.attempt == 1 else { throw CardDeclined() }
            throw Flaky()
        }
        #expect(outcome == ("activityFailed CardDeclined after 1 s", 2))
    }

    @Test func outagesCountOnlyWithAnExplicitPolicy() async throws {
        @Sendable func recovering(_ context: ActivityContext) throws -> String {
            guard context.attempt > 5 else { throw OrchestraError(.unavailable, "The bank is down.") }
            return "paid"
        }
        #expect(try await run(Runner(), recovering) == ("paid after 15 s", 6))
        let once = Runner(policy: RetryPolicy(maximumAttempts: 1))
        #expect(try await run(once, recovering) == ("activityFailed unavailable after 0 s", 1))
    }

    @Test func timeoutCoversAllAttempts() async throws {
        let runner = Runner(policy: RetryPolicy(), timeout: .seconds(10))
        #expect(try await run(runner) { _ in throw Flaky() } == ("stepTimedOut - after 10 s", 4))
    }

    @Test(arguments: [
        RetryPolicy(maximumAttempts: .min), RetryPolicy(maximumAttempts: 3, initialInterval: .seconds(-1)),
        RetryPolicy(maximumAttempts: 3, backoffCoefficient: 1e308, maximumInterval: .seconds(Int64.max)),
    ])
    func extremePoliciesDoNotTrap(policy: RetryPolicy) async throws {
        #expect(try await run(Runner(policy: policy)) { _ in throw Flaky() }.attempts <= 3)
    }

    struct Echo: Workflow {
        static let text = Activity("text") { (text: String?, _) in text }
        static let nothing = Activity("nothing") { (_: UUID, _) in }

        func run(_ context: WorkflowContext) async throws -> [String?] {
            try await context.executeActivity(
                Echo.nothing, UUID(uuidString: "00000000-0000-0000-0000-000000000001")!, step: "nothing")
            var results: [String?] = []
            for (index, text) in [nil, "null", "", #""quoted""#].enumerated() {
                results.append(try await context.executeActivity(Echo.text, text, step: "text \(index)"))
            }
            return results
        }
    }

    @Test func valuesRoundTripExactly() async throws {
        let cluster = try await TestCluster(Application(workflows: [Echo.self], activities: [Echo.text, Echo.nothing]))
        #expect(try await cluster.client.start(Echo()).result() == [nil, "null", "", #""quoted""#])
    }

    @Test func conversationCannotRunAnActivity() async throws {
        let cluster = try await TestCluster(Application(activities: [Echo.text]))
        let error = await #expect(throws: OrchestraError.self) {
            try await cluster.client.start(Conversation(with: "text", input: #""a""#)).result()
        }
        #expect((error?.code, error?.causeCode) == (.workflowFailed, .agentFailed))
    }

    struct Router: Workflow {
        var agent: String

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: agent, #""a""#, step: "route", timeout: .days(1))
        }
    }

    @Test func agentStepCannotRunAnActivity() async throws {
        let cluster = try await TestCluster(Application(workflows: [Router.self], activities: [Echo.text]))
        let error = await #expect(throws: OrchestraError.self) {
            try await cluster.client.start(Router(agent: "text")).result()
        }
        #expect(error?.message.contains("is an activity") == true)
    }

    @Test func agentWithToolsRetriesAnOutageUntilTheStepTimesOut() async throws {
        let requests = Keys()
        let model = ScriptedModel { _ in
            guard
                requests.all.withLock({
                    $0.append(""); return $0.count
                }) > 1
            else {
                throw ModelError(.rateLimited, "Come back later.", isRetriable: true, retryAfter: .hours(2))
            }
            return "back"
        }
        let helper = Agent("helper", instructions: "Help.", tools: [.tool(Ping.self)])
        let cluster = try await TestCluster(Application(workflows: [Router.self], agents: [helper]), model: model)
        #expect(try await cluster.client.start(Router(agent: "helper")).result() == "back")
    }

    struct Ping: Tool {
        static let description = "Answers with pong."

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) async throws -> String { "pong" }
    }

    struct AskTwice: Workflow {
        func run(_ context: WorkflowContext) async throws -> [String] {
            let first = try await context.runAgent(named: "helper", "hello", step: "first")
            _ = try await context.waitForSignal("go")
            return [first, try await context.runAgent(named: "helper", "hello", step: "second")]
        }
    }

    @Test func addingToolsToAnAgentDoesNotBreakReplay() async throws {
        let model = ScriptedModel(answering: { request in
            guard !request.tools.isEmpty else { return .assistant("plain") }
            guard let result = request.messages.last(where: { $0.role == .tool }) else { return .calling("ping", "{}") }
            return .assistant(result.content)
        })
        let cluster = try await TestCluster(
            Application(workflows: [AskTwice.self], agents: [Agent("helper", instructions: "Help.")]), model: model)
        let workflow = try await cluster.client.start(AskTwice())
        try await cluster.advance(by: .seconds(1))
        try await cluster.restart(
            with: Application(
                workflows: [AskTwice.self], agents: [Agent("helper", instructions: "Help.", tools: [.tool(Ping.self)])])
        )
        try await workflow.signal("go", "")
        #expect(try await workflow.result() == ["plain", "pong"])
    }

    struct Parent: Workflow {
        struct Child: Workflow {
            func run(_ context: WorkflowContext) async throws -> String { throw CardDeclined() }
        }

        func run(_ context: WorkflowContext) async throws -> Bool {
            do {
                return try await context.executeChildWorkflow(Child(), step: "child").isEmpty
            } catch let error as OrchestraError {
                return error.code == .childWorkflowFailed && error.causeCode == .type(CardDeclined.self)
            }
        }
    }

    @Test func childFailureCarriesItsCause() async throws {
        let cluster = try await TestCluster(Application(workflows: [Parent.self, Parent.Child.self]))
        #expect(try await cluster.client.start(Parent()).result())
    }
}
