import OrchestraTesting
import Testing

@Suite struct RemoteWorkflowTests {
    struct Greeting: Workflow {
        var person: String
        func run(_ context: WorkflowContext) async throws -> [String] { ["Hello", person] }
    }

    struct RemoteGreeting: RemoteWorkflow {
        typealias Output = [String]
        static let name = "Greeting"
        var person: String
    }

    @Test func startsTheClustersImplementation() async throws {
        let cluster = try await TestCluster(Application(workflows: [Greeting.self]))
        #expect(try await cluster.client.start(RemoteGreeting(person: "Ada")).result() == ["Hello", "Ada"])
    }

    @Test func failsWhenRegisteredByMistake() async throws {
        let cluster = try await TestCluster(Application(workflows: [RemoteGreeting.self]))
        let error = await #expect(throws: OrchestraError.self) {
            try await cluster.client.start(RemoteGreeting(person: "Ada")).result()
        }
        #expect(error?.message.contains("Register the type that implements it") == true)
    }
}
