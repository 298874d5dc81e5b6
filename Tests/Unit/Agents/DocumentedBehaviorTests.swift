import Foundation
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Behavior that the guides promise about replay, ids and times.
@Suite(.timeLimit(.minutes(5))) struct DocumentedBehaviorTests {
    struct Echo: Workflow {
        var text: String

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.runAgent(named: "task", "", step: "task")
        }
    }

    /// Sends a command that is not `Equatable` and differs in every replay.
    struct Unstable: Workflow {
        static let counter = Atomic(0)

        func run(_ context: WorkflowContext) async throws -> Int {
            let cents = Unstable.counter.add(1, ordering: .relaxed).newValue
            return try await context.send(Bank.Account.self, key: "a", Bank.Account.Pay(cents: cents), step: "pay")
        }
    }

    @Test func changedInputSuspendsWorkflowEvenIfNotEquatable() async throws {
        let cluster = try await Bank.cluster([Unstable.self])
        await expectError(.workflowSuspended) { _ = try await cluster.client.start(Unstable()).result() }
    }

    struct Tagged: Workflow {
        var tags: Set<String>
        var counts: [Double: Int]

        func run(_ context: WorkflowContext) async throws -> Int { tags.count }
    }

    struct Tagging: Workflow {
        func run(_ context: WorkflowContext) async throws -> Int {
            // Each new set has its own order.
            let counts = Dictionary(uniqueKeysWithValues: (1...20).shuffled().map { (Double($0), $0) })
            let child = Tagged(tags: Set((1...20).shuffled().map(String.init)), counts: counts)
            _ = try await context.runAgent(Agent("task", instructions: ""), child, as: String.self, step: "typed")
            return try await context.executeChildWorkflow(child, step: "child")
        }
    }

    @Test func theOrderOfSetsAndDictionariesIsNotAChange() async throws {
        let cluster = try await Bank.cluster([Tagging.self, Tagged.self], agents: [Agent("task") { $0.taskID }])
        #expect(try await cluster.client.start(Tagging()).result() == 20)
    }

    struct Starting: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            do {
                return try await context.startChildWorkflow(Echo(text: "second"), id: "used", step: "start")
            } catch let error as OrchestraError {
                return error.code.rawValue
            }
        }
    }

    struct Starter: Grain, Codable {
        static let type: GrainType = "starter"
        var failure: String?

        struct Start: GrainCommand {
            typealias Reply = NoReply
            var replyTo: String?
        }

        struct Read: GrainQuery { typealias Reply = String? }

        static let handlers = Handlers<Self> {
            Command(Start.self) { _, start, turn in
                try turn.start(Echo(text: "second"), id: "used", replyTo: start.replyTo)
                return NoReply()
            }
            OnReply("started", to: StartWorkflow.self) { starter, reply, _ in
                if case .failure(let error) = reply.result { starter.failure = error.code.rawValue }
            }
            Query(Read.self) { starter, _ in starter.failure }
        }
    }

    @Test func aStartWithAUsedIDIsReported() async throws {
        let cluster = try await TestCluster(
            Application(
                grains: [Starter.self], workflows: [Echo.self, Starting.self], agents: [Agent("task") { $0.taskID }]))
        try await cluster.client.start(Echo(text: "first"), id: "used")
        #expect(try await cluster.client.start(Starting()).result() == "conflict")
        let starter = try cluster.client.grain(Starter.self, key: "s")
        for replyTo in ["started", nil] { _ = try await starter.send(Starter.Start(replyTo: replyTo)) }
        try await cluster.advance(by: .zero)
        #expect(try await starter.query(Starter.Read()).value == "conflict")
        #expect(try cluster.deadLetters.map(\.code) == ["conflict"])
    }

    @Test func aNewRunOfAnOldIDHasNewTaskIDs() async throws {
        let cluster = try await TestCluster(Application(workflows: [Echo.self], agents: [Agent("task") { $0.taskID }]))
        let first = try await cluster.client.start(Echo(text: ""), id: "w").result()
        try await cluster.advance(by: .days(8))
        #expect(try await cluster.client.start(Echo(text: ""), id: "w").result() != first)
    }

    struct Delivery: Tool {
        static let description = "Returns the day after a date."
        var after: Date

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) -> [String: Date] { ["at": after + 86_400] }
    }

    @Test func datesReachModelsAsText() async throws {
        let cluster = try await Bank.cluster(agents: [Agent("post", instructions: "", tools: [.tool(Delivery.self)])])
        let question = Conversation(with: "post", input: #"delivery {"after":"2027-01-04T08:00:00Z"}"#)
        #expect(try await cluster.client.start(question).result() == #"{"at":"2027-01-05T08:00:00.000Z"}"#)
    }
}
