import Testing

@testable import OrchestraAgents
@testable import OrchestraWorkflows

/// Journals and task records contain these names, so they must not follow the names of the Swift types.
@Suite struct StoredNamesTests {
    @Test func tasksKeepTheirKinds() {
        let kinds = [ModelTask.kind, ReviewTask.kind, SummaryTask.kind, PlanTask.kind, ToolTask.kind, DryRun.kind]
        #expect(kinds.map(\.rawValue) == ["modelRequest", "middleware", "summary", "toolPlan", "toolCall", "dryRun"])
    }

    @Test func aSubagentCallKeepsItsWorkflowName() {
        #expect(SubagentCall.name == "consultation")
    }
}
