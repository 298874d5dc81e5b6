import OrchestraCore
import OrchestraKernel
import OrchestraModels
package import OrchestraWorkflows

extension Agent {
    /// The agent's own handler, followed by the handler of its tools if they run in another pool.
    package var taskHandlers: [TaskHandler] {
        switch behavior {
        case .function(let run): [functionHandler(run)]
        case .workflow(let definition): [workflowHandler(definition)]
        case .model(let runner): modelHandlers(runner)
        }
    }

    /// Describes how a workflow's `runAgent` step reaches the agent.
    package var route: TaskRoute {
        var route = TaskRoute(pool: pool)
        guard needsConversation else { return route }
        route.makeChildWorkflow = { [name] step in
            // The other kinds are the tasks of that conversation itself.
            guard step.taskKind == .agent else { return nil }
            return Conversation(with: name, performing: step)
        }
        return route
    }

    /// Whether an answer can take several steps.
    private var needsConversation: Bool {
        switch behavior {
        case .function: false
        case .workflow: true
        case .model(let runner): runner.needsConversation
        }
    }

    private func functionHandler(_ run: @escaping @Sendable (AgentContext) async throws -> String) -> TaskHandler {
        var handler = TaskHandler(name, source: .functionAgent, pool: pool, concurrency: concurrency)
        handler.handle(.agent, with: run)
        // In a conversation, the function receives the latest user message, and its output is the answer.
        handler.handle(ModelTask.self) { task, original in
            var context = original
            context.input = try await context.modelContext(task.count, task.entries).input
            let response = ModelResponse(message: .assistant(try await run(context)), limits: AgentLimits())
            return ModelTask.Reply(outcome: .responded(response: response))
        }
        return handler
    }

    private func workflowHandler(_ definition: WorkflowAgent) -> TaskHandler {
        var handler = TaskHandler(name, source: .workflowAgent, pool: pool, concurrency: concurrency)
        handler.handle(ModelTask.self) { task, context in
            var request = try await context.modelContext(task.count, task.entries).agentRequest
            request.limits = task.limits
            return ModelTask.Reply(outcome: .runWorkflow(call: try await definition.makeCall(request)))
        }
        return handler
    }

    private func modelHandlers(_ runner: AgentRunner) -> [TaskHandler] {
        var handler = TaskHandler(name, source: .modelAgent, pool: pool, concurrency: concurrency)
        handler.handle(.agent) { context in try await runner.answer(runner.prepared(context)) }
        handler.handle(ModelTask.self, with: runner.operation(runner.requestModel))
        handler.handle(ReviewTask.self, with: runner.operation(runner.review))
        handler.handle(SummaryTask.self, with: runner.operation(runner.summarize))
        handler.handle(PlanTask.self, with: runner.operation(runner.planPublicCall))
        handler.handle(ToolTask.self, with: runner.operation(runner.callTool))
        // An operator's evaluation has its own budget, and must not use up that of real conversations. For everyone
        // else, it must not be a way around that budget.
        var unbudgeted = runner
        unbudgeted.budget = nil
        handler.handle(DryRun.self) { [unbudgeted] task, context in
            let evaluated = context.caller.isOperator ? unbudgeted : runner
            return try await evaluated.operation(evaluated.dryRun)(task, context)
        }

        guard let toolPool = runner.toolPool else { return [handler] }
        var tools = TaskHandler(toolPool.handler, source: .tools, pool: toolPool.pool, concurrency: concurrency)
        tools.handle(ToolTask.self, with: runner.operation(runner.callTool))
        return [handler, tools]
    }
}

extension AgentRunner {
    /// Returns the context of a task with the agent's budget and default model.
    fileprivate func prepared(_ original: AgentContext) -> AgentContext {
        var context = original
        if let budget { context.kernel.usageLimiter.budgets.insert(budget, at: 0) }
        if let defaultModel { context.kernel.chatCompletion = defaultModel }
        return context
    }

    /// Returns an operation that prepares the context, and has the task retried if a call to a silo times out.
    fileprivate func operation<Work: ConversationTask>(
        _ body: @escaping @Sendable (Work, AgentContext) async throws -> Work.Reply
    ) -> @Sendable (Work, AgentContext) async throws -> Work.Reply {
        { task, context in
            do {
                return try await body(task, prepared(context))
            } catch let error as OrchestraError {
                throw error.retryableIfTimedOut
            }
        }
    }
}

extension Conversation {
    /// Creates the conversation that performs a workflow's `runAgent` step.
    fileprivate init(with agent: String, performing step: StepRequest) {
        self.init(with: agent)
        let text = step.input ?? ""
        if BlobReference(text) == nil { input = text } else { storedInput = text }
        timeout = .milliseconds(step.timeout ?? 0)
        retry = step.retry
    }
}

extension PublicAgents {
    /// Creates the list of the given agents and their public tools.
    package init(agents: [Agent]) {
        self.init(agents.map { agent in (agent.name, Set(agent.publicTools.map(\.name))) })
    }
}
