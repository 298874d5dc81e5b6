import OrchestraCore
import OrchestraKernel
import OrchestraModels

/// The plan for one tool call in a conversation. A worker makes it, because only workers know the agent's tools.
struct ToolPlan: Codable, Sendable {
    enum Action: Codable, Sendable {
        /// A worker runs the tool.
        case execute(call: Execution)
        /// Another agent answers the call, within a share of the remaining limits.
        case callSubagent(name: String, limits: AgentLimits?)
        /// Another agent continues the conversation.
        case handOff(target: String)
        /// The call is invalid.
        case fail(reason: String)
    }

    struct Execution: Codable, Sendable {
        /// The id of the task that made the plan, from which the id of the call is derived.
        var plannedBy: String
        /// The task handler that runs the tool, if that is not the agent's own.
        var handler: String?
        var kind: ToolPolicy.Kind
        /// The first approval that the call needs.
        var approval: PendingApproval?
        /// The call's side effect, which the transcript records for evaluations.
        var effect: Effect?
    }

    var action: Action
    /// The stages of the call for which the agent has middleware.
    var reviews: [Middleware.Stage] = []

    /// The call's side effect, if it has one.
    var effect: Effect? {
        guard case .execute(let execution) = action else { return nil }
        return execution.effect
    }
}

/// An approval that a call still needs.
struct PendingApproval: Codable, Sendable, Hashable {
    var requirement: ApprovalRequirement
    /// The canonical arguments, which the approver sees.
    var arguments: String
}

extension AgentRunner {
    /// Returns the agent's own tools and the tools of its MCP servers.
    func allTools(_ context: AgentContext) async throws -> [AgentTool] {
        let entries = tools.compactMap(\.server)
        var all = tools.filter { $0.server == nil }
        guard let servers = context.servers else { return all }
        // Query the servers concurrently, because some need several seconds to start.
        let found = try await withThrowingTaskGroup(of: (String, [AgentTool]).self) { group in
            for (name, entries) in Dictionary(grouping: entries, by: \.name) {
                group.addTask { (name, try await servers.named(name).tools(selectedBy: entries)) }
            }
            return try await group.reduce(into: [:]) { $0[$1.0] = $1.1 }
        }
        // If two tools have the same name, keep the first.
        var names = Set(all.map(\.name))
        for entry in entries {
            all += found[entry.name, default: []].filter { names.insert($0.name).inserted }
        }
        return all
    }

    /// Returns the plan for a call that the model or a client has requested.
    func plan(_ call: ToolCall, among tools: [AgentTool], context: AgentContext) -> ToolPlan {
        do throws(OrchestraError) {
            let action = try action(for: tools.named(call.name), arguments: call.arguments, context: context)
            return ToolPlan(action: action, reviews: [.toolCall, .toolResult].filter(hasMiddleware))
        } catch {
            return ToolPlan(action: .fail(reason: error.message))
        }
    }

    private func action(
        for tool: AgentTool, arguments: String, context: AgentContext
    ) throws(OrchestraError) -> ToolPlan.Action {
        switch tool.kind {
        case .subagent(let name):
            _ = try AgentTool.SubagentArguments(parsing: arguments)
            return .callSubagent(name: name, limits: nil)
        case .handoff(let target):
            _ = try JSONValue(toolArguments: arguments)
            return .handOff(target: target)
        case .executable, .server:
            let call = try tool.decodeCall(arguments)
            let approval = call.policy.approvals.first.map {
                PendingApproval(requirement: $0, arguments: call.arguments)
            }
            return .execute(
                call: ToolPlan.Execution(
                    plannedBy: context.taskID, handler: toolPool?.handler, kind: call.policy.kind, approval: approval,
                    effect: call.reportedEffect(ofTool: tool.name)))
        }
    }
}
