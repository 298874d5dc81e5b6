import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// Runs the model requests, middleware and tool calls of a conversation on a worker.
struct AgentRunner: Sendable {
    let instructions: @Sendable (AgentContext) async throws -> String
    let tools: [AgentTool]
    let settings: ExecutionSettings
    let fallbacks: [String]
    let outputSchema: OutputSchema?
    let middleware: [Middleware]
    let limits: AgentLimits
    var budget: Budget?
    /// The pool that runs the tools and the name of their task handler, unless they run in the agent's own pool.
    var toolPool: (handler: String, pool: AgentPool)?
    /// The model that takes the place of the worker's default model.
    var defaultModel: (any ChatCompletion)?

    /// Whether an answer can take several steps, so that it needs a conversation.
    var needsConversation: Bool { !tools.isEmpty || outputSchema != nil || !middleware.isEmpty }

    private var reviewsInput: Bool { hasMiddleware(for: .input) }

    func hasMiddleware(for stage: Middleware.Stage) -> Bool { middleware.contains { $0.stage == stage } }

    /// Returns the system message, and the part of it that is the agent's own instructions.
    ///
    /// - Parameter replacement: The text to use in place of the agent's instructions.
    func prompt(
        for input: String, replacement: String? = nil, _ context: AgentContext
    ) async throws -> (message: ChatMessage, instructions: String) {
        var context = context
        context.input = input
        let own = if let replacement { replacement } else { try await instructions(context) }
        var sections = [own]
        for section in tools.compactMap(\.instructions) { sections.append(try await section(context)) }
        return (.system((sections + [outputSchema?.instruction].compactMap(\.self)).joined(separator: "\n\n")), own)
    }

    /// Answers with a single model request, outside a conversation. `runAgent` uses this for simple agents.
    func answer(_ context: AgentContext) async throws -> String {
        guard tools.isEmpty, middleware.isEmpty else {
            throw OrchestraError(
                .invalidArgument, "This agent has tools or middleware, so it must run in a conversation.",
                nextStep: "Deploy the same application on the silos and the workers.")
        }
        let request = ChatRequest(
            messages: [try await prompt(for: context.input, context).message, .user(context.input)], settings: settings,
            input: context.input)
        let response = try await ModelRequester(runner: self, limits: limits, context: context).send(request, used: nil)
        if response.finishReason == .length { throw ModelError.cutOff(response) }
        if let problem = problem(of: response.message.content) {
            throw ModelError(
                .badResponse, "The response does not match the output schema: \(problem)", isRetriable: true)
        }
        return response.message.content
    }

    // MARK: The tasks of a conversation

    func callTool(_ task: ToolTask, _ context: AgentContext) async throws -> ToolTask.Reply {
        try await task.run(among: allTools(context), context: context)
    }

    func planPublicCall(_ task: PlanTask, _ context: AgentContext) async throws -> ToolPlan {
        guard tools.contains(where: { $0.isPublic && $0.name == task.call.name }) else {
            return ToolPlan(action: .fail(reason: "There is no public tool \"\(task.call.name)\"."))
        }
        return plan(task.call, among: tools, context: context)
    }

    func summarize(_ task: SummaryTask, _ context: AgentContext) async throws -> SummaryTask.Reply {
        let conversation = try await context.modelContext(task.count, reviewsInput: reviewsInput)
        let requester = ModelRequester(runner: self, limits: limits.within(task.limits), context: context)
        return try await requester.summarize(conversation, before: task.point)
    }

    func review(_ task: ReviewTask, _ context: AgentContext) async throws -> ReviewTask.Reply {
        var kernel = context.kernel
        kernel.middleware = middleware
        var history: [MessageContent] = []
        var decisions: [MiddlewareDecision] = []
        for message in task.history {
            let outcome = try await kernel.review(task.stage, MiddlewareSubject(message))
            history.append(outcome.verdict == .proceed ? outcome.subject.content : "")
            decisions += outcome.decisions.filter { $0.decision != .allowed }
        }
        var outcome = try await kernel.review(
            task.stage, task.subject, startingAt: task.resumeAt, approvals: task.approvals)
        outcome.decisions = decisions.suffix(100) + outcome.decisions
        return ReviewTask.Reply(outcome: outcome, history: history)
    }

    func requestModel(_ task: ModelTask, _ context: AgentContext) async throws -> ModelTask.Reply {
        guard task.isInputReviewed || !reviewsInput else { return ModelTask.Reply(outcome: .needsInputReview) }
        let conversation = try await context.modelContext(task.count, task.entries, reviewsInput: reviewsInput)
        let requester = ModelRequester(runner: self, limits: limits.within(task.limits), context: context)
        let tools = try await allTools(context)
        let messages = conversation.messages
        let prompt = try await prompt(for: conversation.input, context)
        var request = ChatRequest(
            messages: [prompt.message] + messages, settings: settings,
            tools: tools.map(\.definition), toolChoice: task.tools, input: messages.last?.content)
        request.tokensRead = conversation.inputTokens(bytesPerToken: 1)
        if let point = requester.earlyCompactionPoint(of: conversation, request) {
            return ModelTask.Reply(outcome: .needsCompaction(point: point, usage: nil))
        }
        try await context.kernel.loadAttachments(of: &request)
        let review = try await requester.review(request, approvals: task.approvals)
        let startedAt = Timestamp.now
        let outcome: ModelTask.Outcome =
            switch review.verdict {
            case .reject(let reason): .rejected(reason: reason)
            case .needsApproval(let approval): .needsApproval(approval: approval)
            case .respond(let text):
                responded(
                    with: .assistant(text), usage: nil, tools: tools, requester: requester, conversation: conversation)
            case .proceed:
                try await send(
                    review.subject.request, entryIndex: task.count, tools: tools, requester: requester,
                    conversation: conversation)
            }
        var reply = ModelTask.Reply(outcome: outcome, decisions: review.decisions)
        if case .responded = outcome {
            let setup = ModelCall.Setup(instructions: prompt.instructions, tools: tools)
            reply.call = ModelCall(startedAt: startedAt, setup == conversation.latestSetup ? nil : setup, context)
        }
        return reply
    }

    /// Sends the request, and asks for compaction if the conversation has become too long or cannot be sent.
    private func send(
        _ request: ChatRequest, entryIndex: Int, tools: [AgentTool], requester: ModelRequester,
        conversation: ModelContext
    ) async throws -> ModelTask.Outcome {
        let response: ChatResponse
        do throws(ModelError) {
            response = try await requester.send(request, used: conversation.used, streamingAt: entryIndex)
        } catch {
            let urgency: ModelContext.Urgency? =
                switch error.code {
                case .contextLengthExceeded where requester.fitsWindow(conversation.input): .overflow
                // Leaving out the previous turn has not helped, so an earlier message may be the cause.
                case .invalidRequest, .contentFiltered: conversation.didPreviousTurnFail ? .earlierTurns : nil
                case .limitReached where conversation.isAtStartOfTurn && requester.exceedsTokenLimit(request):
                    .earlierTurns
                default: nil
                }
            guard let point = urgency.flatMap(conversation.compactionPoint) else { throw error }
            return .needsCompaction(point: point, usage: nil)
        }
        guard response.finishReason == .length else {
            return responded(
                with: response.message, usage: response.usage, tools: tools, requester: requester,
                conversation: conversation)
        }
        // Some servers end a response with `length` when the window is full, before the output limit is reached.
        guard requester.mayHaveFilledWindow(response, request), !conversation.wasJustCompacted,
            let point = conversation.compactionPoint(.overflow)
        else {
            return .cutOff(reason: ModelError.cutOff(response).description, usage: response.usage)
        }
        return .needsCompaction(point: point, usage: response.usage)
    }

    private func responded(
        with original: ChatMessage, usage: TokenUsage?, tools: [AgentTool], requester: ModelRequester,
        conversation: ModelContext
    ) -> ModelTask.Outcome {
        var message = original
        message.citations = conversation.messages.flatMap(\.citations).mentioned(in: message.content)
        var plans = message.toolCalls.map { plan($0, among: tools, context: requester.context) }
        let subagentCount = plans.count { if case .callSubagent = $0.action { true } else { false } }
        let share = requester.limits.share(for: subagentCount, after: conversation.used + usage)
        for index in plans.indices {
            guard case .callSubagent(let name, _) = plans[index].action else { continue }
            plans[index].action = .callSubagent(name: name, limits: share)
        }
        let response = ModelResponse(
            message: message, usage: usage, limits: requester.limits, plans: plans,
            validationError: plans.isEmpty ? problem(of: message.content) : nil,
            needsOutputReview: hasMiddleware(for: .output))
        return .responded(response: response)
    }

    private func problem(of text: String) -> String? {
        do throws(OrchestraError) {
            try outputSchema?.check(text)
            return nil
        } catch {
            return error.message
        }
    }
}
