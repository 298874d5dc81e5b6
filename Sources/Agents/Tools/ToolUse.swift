import OrchestraCore
package import OrchestraModels
package import OrchestraWorkflows

/// The built-in workflow that runs one call of a public tool. Its policy applies as it does in a conversation.
///
/// The workflow completes only if the call has succeeded. Otherwise its error code states the outcome.
package struct ToolUse: DelegatingWorkflow {
    package static let name = "tool"

    /// The name of the agent that has the tool.
    package var agent: String
    package var tool: String
    /// The arguments, as a JSON object.
    var arguments: String

    package init(_ tool: String, of agent: String, arguments: String) {
        self.tool = tool
        self.agent = agent
        self.arguments = arguments
    }

    package var target: WorkflowTarget { .tool(tool, agent: agent) }

    package func run(_ context: WorkflowContext) async throws -> String {
        let conversation = Conversation(with: agent)
        let call = ToolCall(id: "", name: tool, arguments: arguments)
        let plan = try await conversation.execute(PlanTask(call: call), step: "plan", context: context)
        var run = ToolCallRun(
            conversation: conversation, call: call, plan: plan, step: ToolCallRun.stepName(of: tool), context: context)
        let result = try await run.result()
        let text = result.content.text
        switch result.outcome {
        case .succeeded: return text
        case .failed: throw OrchestraError(.agentFailed, text)
        case .rejected: throw OrchestraError(.rejected, text)
        case .interrupted: throw OrchestraError(.interrupted, text)
        case .unknown: throw OrchestraError(.outcomeUnknown, text)
        }
    }
}

extension ToolOutcome {
    /// Returns the outcome of a workflow that a client has called as a tool.
    package init(of workflow: WorkflowSnapshot) {
        switch workflow.status {
        case .completed: self = .succeeded
        case .cancelled: self = .interrupted
        case .failed where workflow.errorCode == .rejected: self = .rejected
        case .failed where workflow.errorCode == .interrupted: self = .interrupted
        case .failed where workflow.errorCode == .outcomeUnknown: self = .unknown
        case .failed: self = .failed
        // The workflow has not ended, so it may still take effect.
        case .scheduled, .running, .suspended: self = .unknown
        }
    }
}
