import Crypto
import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// Plans and runs tool calls.
extension AgentRunner {
    /// Returns the agent's own tools and the tools of its MCP servers.
    func allTools(_ context: AgentContext) async throws -> [AgentTool] {
        let servers = AgentTool.ServerTools.inOrderOfPrecedence(tools.compactMap(\.server))
        // Query the servers concurrently, because some need several seconds to start.
        let found = try await withThrowingTaskGroup(of: (Int, [AgentTool]).self) { group in
            for (index, server) in servers.enumerated() {
                group.addTask { (index, try await server.tools(context.servers)) }
            }
            return try await group.reduce(into: [:]) { $0[$1.0] = $1.1 }
        }
        // If two tools have the same name, keep the first.
        return servers.indices.reduce(into: tools.filter { $0.server == nil }) { all, index in
            all += (found[index] ?? []).filter { tool in !all.contains { $0.definition.name == tool.definition.name } }
        }
    }

    func plan(
        forTool name: String, arguments: String, tools: [AgentTool], context: AgentContext
    ) -> ModelReply.Plan {
        do throws(OrchestraError) {
            let tool = try tools.named(name)
            let call = try tool.read(arguments)
            return ModelReply.Plan(
                approval: call.approval, arguments: call.approval == nil ? nil : call.arguments, executor: executor,
                isOnce: tool.runsOnce(call) ? true : nil, task: tool.isOnce ? context.taskID : nil,
                calledAgent: tool.calledAgent,
                handoffTarget: tool.handoffTarget, reviews: stages(among: [.toolCall, .toolResult]),
                effect: tool.reportedEffect(of: call))
        } catch {
            return ModelReply.Plan(problem: error.message)
        }
    }

    func call(_ task: ToolTask, _ context: AgentContext) async throws -> ToolReply {
        do {
            let tool = try await allTools(context).named(task.name)
            var call = try tool.read(task.arguments)
            func isGranted(_ required: ToolApproval) -> Bool {
                task.grant.map {
                    $0.tool == task.name && $0.arguments.hasSameBytes(as: task.arguments) && $0.satisfies(required)
                } ?? false
            }
            // The policy is evaluated here, on the arguments that will run, regardless of the earlier plan.
            if let required = call.approval, !isGranted(required) {
                return .needsApproval(required, arguments: call.arguments, isOnce: tool.runsOnce(call))
            }
            if try await context.isPaused(task.name) { return .paused(task: context.taskID) }
            if let hook = context.toolHook { call = hook.applied(to: call, of: task.name) }
            func toolContext(_ idempotencyKey: String?) -> ToolContext {
                ToolContext(
                    conversationID: context.workflowID, idempotencyKey: idempotencyKey, caller: context.caller,
                    cluster: context.cluster, deadline: context.deadline, task: context)
            }
            if context.caller.user != nil {
                context.kernel.logger.audit(
                    "tool", by: context.caller, workflow: context.workflowID, ["tool": "\(tool.definition.name)"])
            }
            // An approval allows one execution, even if this task is delivered again after a crash.
            let id = task.id ?? (call.approval == nil ? nil : context.taskID)
            guard let effect = call.effect ?? id.map({ Effect.once(task.name, $0) }) else {
                let toolContext = toolContext(nil)
                let text = try await call.run(toolContext)
                let notifications = toolContext.notifications.take()
                let citations = toolContext.citations.take()
                return notifications.isEmpty && citations.isEmpty
                    ? .text(text) : .annotated(text: text, notifications: notifications, citations: citations)
            }
            // A side effect must record its outcome, even if the conversation is cancelled.
            try context.cancellation.preventCancellation()
            let key = effect.key(in: Tenant(owning: context.workflowID))
            let digest = Hexadecimal.text(of: SHA256.hash(data: Array(key.utf8)))
            var run = EffectRun(
                call: call, effect: effect, context: toolContext("effect-" + digest),
                record: try context.cluster.grain(EffectRecord.self, key: digest), conversation: context.conversationID)
            run.charge = try EffectCharge(
                for: effect, id: digest + StepRequest.digest(of: call.arguments.utf8),
                isApproved: effect.approvalBeyondBudget.map(isGranted) ?? false, context)
            run.pollInterval = context.toolHook?.pollInterval ?? run.pollInterval
            return try await run.result(task.verdict, of: task.run, note: task.note)
        } catch let rejection as ToolError {
            return .text("Error: \(Secrets.shared.redacting(rejection.reason))")
        } catch let error as OrchestraError where error.isDefiniteRejection {
            return .text("Error: \(Secrets.shared.redacting(error.message))")
        }
    }
}

extension AgentTool {
    /// Returns the side effect of a call as evaluations report it. A tool that needs an approval, or that must not be
    /// repeated, has one even if it names none.
    func reportedEffect(of call: Call) -> Effect? {
        guard call.effect != nil || runsOnce(call) else { return nil }
        let action = call.effect?.action ?? name
        let subject = call.effect?.subject ?? call.arguments
        let effect = Effect.once(action.truncated(toBytes: 200), subject.truncated(toBytes: 500))
        return call.effect?.amount.map(effect.costing) ?? effect
    }

    /// Returns whether a call must not be repeated when its outcome is unknown.
    fileprivate func runsOnce(_ call: Call) -> Bool {
        if isOnce { return true }
        if let effect = call.effect { return !effect.isIdempotent }
        return call.approval != nil
    }
}

extension [AgentTool] {
    /// Returns the tool with the given name.
    ///
    /// - Throws: ``OrchestraError`` with `notFound`. The message lists the available tools.
    func named(_ name: String) throws(OrchestraError) -> AgentTool {
        guard let tool = first(where: { $0.definition.name == name }) else {
            let names = map(\.definition.name).joined(separator: ", ")
            throw OrchestraError(.notFound, "There is no tool \"\(name)\". Available tools: \(names).")
        }
        return tool
    }
}
