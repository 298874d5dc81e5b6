import OrchestraTestSupport
import OrchestraTesting
import Testing

/// An application is assembled from features, and a mistake in it prevents the start.
@Suite(.timeLimit(.minutes(5))) struct ApplicationTests {
    private static let shout = Activity("shout") { (text: String, _) in text.uppercased() }

    struct Greet: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let greeting = try await context.runAgent(named: "greeter", "", step: "greet")
            return try await context.executeActivity(ApplicationTests.shout, greeting, step: "shout")
        }
    }

    private let application = Application(
        workflows: [Greet.self],
        including: [Application(agents: [Agent("greeter") { _ in "hello" }]), Application(activities: [shout])])

    @Test func runsThePartsOfIncludedFeatures() async throws {
        #expect(try await TestCluster(application).client.start(Greet()).result() == "HELLO")
    }

    @Test func runsTestDoubles() async throws {
        let doubles = application.replacing(
            agents: [Agent("greeter") { _ in "hi" }],
            activities: [Activity("shout") { (text: String, _) in "\(text)!" }])
        #expect(try await TestCluster(doubles).client.start(Greet()).result() == "hi!")
    }

    @Test func usesTheModelOfTheApplication() async throws {
        let application = Application(agents: [Agent("desk", instructions: "")], model: ScriptedModel { _ in "Mine." })
        let chat = try await TestCluster(application).client.conversation("chat", with: "desk")
        #expect(try await chat.send("Whose?") == "Mine.")
    }

    @Test func refusesANameThatIsUsedTwice() async {
        let clashing = Application(agents: [Agent("shout") { $0.input }], including: [application])
        await expectError(.badConfiguration) { _ = try await TestCluster(clashing) }
    }

    // MARK: Settings that would be ignored

    struct StoredVisibility: EmptyWorkflow { var isPublic = false }
    struct ComputedVisibility: EmptyWorkflow { var isPublic: Bool { false } }
    struct OptionalVisibility: EmptyWorkflow { static let isPublic: Bool? = false }
    struct InferredRetention: EmptyWorkflow { static let retention = Duration.days(1) }
    struct InstanceRetention: EmptyWorkflow { var retention: Duration? { .days(1) } }
    struct StaticScheduling: EmptyWorkflow { static let scheduling = Scheduling(priority: .low) }
    struct OptionalScheduling: EmptyWorkflow { var scheduling: Scheduling? { Scheduling(priority: .low) } }

    @Test func refusesWorkflowSettingsThatWouldBeIgnored() async {
        let mistaken: [any Workflow.Type] = [
            StoredVisibility.self, ComputedVisibility.self, OptionalVisibility.self, InferredRetention.self,
            InstanceRetention.self, StaticScheduling.self, OptionalScheduling.self,
        ]
        for workflow in mistaken {
            await expectError(.badConfiguration) { _ = try await TestCluster(Application(workflows: [workflow])) }
        }
    }

    struct StaticApproval: PayingTool { static let approval = "leads" }
    struct StoredApproval: PayingTool { var approval: String? = "leads" }
    struct ComputedApproval: PayingTool { var approval: Bool { true } }
    struct InstanceParameters: PayingTool { var parameters: [ToolParameter] { [] } }
    struct OptionalParameters: PayingTool { static let parameters: [ToolParameter]? = [] }
    struct ArgumentNamedParameters: PayingTool { var parameters: [String: String] }

    @Test func refusesToolSettingsThatWouldBeIgnored() async throws {
        func start(with tool: AgentTool) async throws {
            _ = try await TestCluster(Application(agents: [Agent("desk", instructions: "", tools: [tool])]))
        }
        let mistaken: [AgentTool] = [
            .tool(StaticApproval.self), .tool(StoredApproval.self), .tool(ComputedApproval.self),
            .tool(InstanceParameters.self), .tool(OptionalParameters.self),
        ]
        for tool in mistaken { await expectError(.badConfiguration) { try await start(with: tool) } }
        try await start(with: .tool(ArgumentNamedParameters.self))
    }
}

protocol EmptyWorkflow: Workflow where Output == Int {}

extension EmptyWorkflow {
    func run(_ context: WorkflowContext) -> Int { 0 }
}

protocol PayingTool: Tool where Output == String {}

extension PayingTool {
    static var description: String { "Pays." }

    func policy() -> ToolPolicy { .oncePerCall }
    func run(_ context: ToolContext) -> String { "paid" }
}
