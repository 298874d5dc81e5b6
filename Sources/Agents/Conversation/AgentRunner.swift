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
    let budget: Budget?
    /// The name of the helper agent that runs the tools, if they run in another pool.
    let executor: String?

    /// Whether an answer can take several steps, so that it needs a conversation.
    var needsConversation: Bool { !tools.isEmpty || outputSchema != nil || !middleware.isEmpty }

    private var reviewsInput: Bool { stages(among: [.input]) != nil }

    func work(_ context: AgentContext) async throws -> String {
        let task = ConversationTask(context)
        let context = context.working(for: task?.origin, budget: budget)
        guard let task else { return try await answer(context) }
        do {
            switch task {
            case .model(let task): return try MessageCoding.text(await requestModel(task, context))
            case .review(let task): return try MessageCoding.text(await review(task, context))
            case .tool(let task): return try MessageCoding.text(await call(task, context))
            case .dryRun(let dryRun):
                // An evaluation has its own budget, and must not use up the budget of real conversations.
                let context = context.working(for: task.origin, budget: nil)
                return try MessageCoding.text(await dryRun.run(by: self, context))
            case .summary(let count, let point, let share, _, _):
                let conversation = try await context.modelContext(count, reviewsInput: reviewsInput)
                let requester = ModelRequester(runner: self, limits: limits.within(share), context: context)
                return try MessageCoding.text(await requester.summarize(conversation, before: point))
            case .plan(let name, let arguments):
                let isPublic = tools.contains { $0.isPublic && $0.definition.name == name }
                let plan =
                    isPublic
                    ? plan(forTool: name, arguments: arguments, tools: tools, context: context)
                    : .init(problem: "There is no public tool \"\(name)\".")
                return try MessageCoding.text(plan)
            }
        } catch let error as OrchestraError {
            throw error.retryableIfTimedOut
        }
    }

    /// Returns the given stages for which the agent has middleware, or `nil` if there are none.
    func stages(among stages: [Middleware.Stage]) -> [Middleware.Stage]? {
        let found = stages.filter { stage in middleware.contains { $0.stage == stage } }
        return found.isEmpty ? nil : found
    }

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
    private func answer(_ context: AgentContext) async throws -> String {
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

    private func review(_ task: ReviewTask, _ context: AgentContext) async throws -> ReviewResult {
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
        return ReviewResult(outcome: outcome, history: history, task: context.taskID)
    }

    private func requestModel(_ task: ModelTask, _ context: AgentContext) async throws -> ModelResult {
        guard task.isInputReviewed == true || !reviewsInput else {
            return ModelResult(outcome: .needsInputReview)
        }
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
            return ModelResult(outcome: .needsCompaction(point: point, usage: nil))
        }
        try await context.kernel.loadAttachments(of: &request)
        let review = try await requester.review(request, approvals: task.approvals ?? [])
        let startedAt = Timestamp.now
        let outcome: ModelResult.Outcome =
            switch review.verdict {
            case .reject(let reason): .rejected(reason: reason)
            case .needsApproval(let approval): .needsApproval(approval)
            case .respond(let text):
                .reply(
                    makeReply(
                        .assistant(text), usage: nil, tools: tools, requester: requester, conversation: conversation))
            case .proceed:
                try await send(
                    review.subject.request, entryIndex: task.count, tools: tools, requester: requester,
                    conversation: conversation)
            }
        var result = ModelResult(outcome: outcome, decisions: review.decisions.isEmpty ? nil : review.decisions)
        if case .reply = outcome {
            let setup = ModelCall.Setup(instructions: prompt.instructions, tools: tools)
            result.call = ModelCall(startedAt: startedAt, setup == conversation.latestSetup ? nil : setup, context)
            // A user can download a result that is in the blob store, so such a result must not have the instructions.
            if result.call?.setup != nil, BlobReference.isNeeded(for: try MessageCoding.text(result)) {
                result.call?.setup = nil
            }
        }
        return result
    }

    /// Sends the request, and asks for compaction if the conversation has become too long or cannot be sent.
    private func send(
        _ request: ChatRequest, entryIndex: Int, tools: [AgentTool], requester: ModelRequester,
        conversation: ModelContext
    ) async throws -> ModelResult.Outcome {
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
            return .reply(
                makeReply(
                    response.message, usage: response.usage, tools: tools, requester: requester,
                    conversation: conversation))
        }
        // Some servers end a response with `length` when the window is full, before the output limit is reached.
        guard requester.mayHaveFilledWindow(response, request), !conversation.wasJustCompacted,
            let point = conversation.compactionPoint(.overflow)
        else {
            return .cutOff(reason: ModelError.cutOff(response).description, usage: response.usage)
        }
        return .needsCompaction(point: point, usage: response.usage)
    }

    private func makeReply(
        _ message: ChatMessage, usage: TokenUsage?, tools: [AgentTool], requester: ModelRequester,
        conversation: ModelContext
    ) -> ModelReply {
        var message = message
        message.citations = conversation.messages.flatMap(\.citations).mentioned(in: message.content)
        var plans = message.toolCalls.map {
            plan(forTool: $0.name, arguments: $0.arguments, tools: tools, context: requester.context)
        }
        let share = requester.limits.share(for: plans.count { $0.calledAgent != nil }, after: conversation.used + usage)
        for index in plans.indices where plans[index].calledAgent != nil { plans[index].share = share }
        return ModelReply(
            message: message, usage: usage, limits: requester.limits, plans: plans,
            validationError: plans.isEmpty ? problem(of: message.content) : nil,
            needsOutputReview: stages(among: [.output]) == nil ? nil : true)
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
