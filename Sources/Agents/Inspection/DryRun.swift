import OrchestraCore
import OrchestraGrains
import OrchestraKernel
package import OrchestraModels
package import OrchestraWorkflows

/// A task that answers a recorded message again. It sends real model requests, but never runs a tool.
package struct DryRun: ConversationTask {
    typealias Reply = Result

    static let kind = TaskKind("dryRun")
    private static let maximumHandoffs = 10

    package enum Source: Codable, Sendable {
        case given(evaluationCase: EvaluationCase)
        case recorded(conversation: String, turn: Int)
    }

    package struct Result: Codable, Sendable {
        /// The case, without its history.
        package var original: EvaluationCase
        /// The calls that the model has requested. Those that the recording cannot answer have no result.
        package var calls: [EvaluationCase.Call] = []
        package var answer: String?
        /// The reason why a limit or a middleware has ended the answer.
        package var failure: String?
        package var usage: TokenUsage?
        package var milliseconds: Int64 = 0
        package var model: String?
        /// The agent's budget, if the run has counted against it.
        package var budget: Budget?
        /// The responses and tool results so far.
        var messages: [ChatMessage] = []
        /// The agent that continues the answer.
        var handoffTarget: String?
    }

    private var source: Source
    package var instructions: String?
    package var model: String?
    /// The text that replaces the user's message.
    package var input: String?
    package var budget: Budget?
    /// The result up to a handoff.
    private var earlier: Result?

    package init(_ source: Source) { self.source = source }

    var origin: Origin? { Origin(budgets: budget.map { [$0] }) }

    /// Runs the task on a worker of an agent, and then on the workers of the agents that it hands off to.
    package func execute(on first: String, step: String, _ context: WorkflowContext) async throws -> Result {
        var task = self
        var agent = first
        for handoffs in 0...DryRun.maximumHandoffs {
            let name = handoffs == 0 ? step : "\(step), handoff \(handoffs)"
            var result = try await Conversation(with: agent).execute(task, step: name, context: context)
            guard let target = result.handoffTarget.take() else { return result }
            // The changed instructions and model belong to the first agent.
            task.earlier = result
            task.instructions = nil
            task.model = nil
            agent = target
        }
        throw OrchestraError(.agentFailed, "The agents made more than \(DryRun.maximumHandoffs) handoffs.")
    }

    fileprivate func run(by runner: AgentRunner, _ original: AgentContext) async throws -> Result {
        let context: AgentContext =
            switch source {
            case .given: original
            case .recorded: original.withForeignInput()
            }
        var recorded = try await load(context)
        let tools = try await runner.allTools(context)
        // Provider data would let the case's author add fields to the request.
        let history = (recorded.history.take() ?? []).map(\.withoutProviderData)
        var result = earlier ?? Result(original: recorded)
        // The current build may declare an amount that the recording lacks, so its effects take precedence.
        result.original.toolCalls = result.original.toolCalls?.map { $0.withEffect(among: tools) }
        var attempt = Attempt(runner: runner, context: context, tools: tools, result: result)
        do {
            let message = ChatMessage.user(input ?? recorded.input, attachments: recorded.attachments ?? [])
            try await attempt.answer(message, after: history, self)
        } catch let stop as Stopped {
            attempt.result.failure = stop.reason
        }
        if attempt.result.handoffTarget == nil { attempt.result.messages = [] }
        return attempt.result
    }

    private func load(_ context: AgentContext) async throws -> EvaluationCase {
        switch source {
        case .given(let given): return given
        case .recorded(let id, let turn):
            guard
                let found = try await context.cluster.recordedTranscript(of: id, turns: turn).evaluationCase(
                    turn, of: id)
            else {
                throw OrchestraError(.notFound, "The conversation \"\(id)\" has no answered turn \(turn).")
            }
            guard EvaluationCase.Call.areWithinLimit(found.toolCalls ?? []) else {
                throw OrchestraError(.tooLarge, EvaluationCase.Call.limitDescription, nextStep: "Leave out this turn.")
            }
            return found
        }
    }

    /// An outcome that a real conversation would report as a failed answer.
    private struct Stopped: Error {
        var reason: String
    }

    /// The part of an answer that one agent gives.
    private struct Attempt {
        let runner: AgentRunner
        let context: AgentContext
        let tools: [AgentTool]
        var result: Result

        mutating func answer(_ original: ChatMessage, after history: [ChatMessage], _ task: DryRun) async throws {
            var message = original
            let input = try await review(.input, MiddlewareSubject(MessageContent(message.parts)))
            if case .respond(let text) = input.verdict {
                result.answer = text
                return
            }
            message.parts = input.subject.content.parts
            let prompt = try await runner.prompt(for: message.content, replacement: task.instructions, context).message
            var loop = ToolLoop(runner.limits)
            var settings = runner.settings
            settings.model = task.model ?? settings.model
            while result.handoffTarget == nil {
                let messages = [prompt] + history + [message] + result.messages
                let response = try await send(
                    ChatRequest(
                        messages: messages, settings: settings, tools: tools.map(\.definition),
                        toolChoice: loop.toolChoice, input: messages.last?.content))
                let directive: ToolLoop.Directive
                do { directive = try loop.next(response, tokens: 0) } catch { throw Stopped(reason: error.message) }
                guard case .run(let actions) = directive else {
                    let output = try await review(.output, MiddlewareSubject(MessageContent(response.content)))
                    result.answer = output.subject.content.text
                    return
                }
                result.messages.append(response)
                for action in actions { try await answer(action) }
                // The case diverges at a call that the recording cannot answer.
                if result.calls.contains(where: { $0.result == nil }) {
                    result.handoffTarget = nil
                    return
                }
            }
        }

        private mutating func send(_ original: ChatRequest) async throws -> ChatMessage {
            var request = original
            try await context.kernel.loadAttachments(of: &request)
            let outcome = try await review(.modelRequest, MiddlewareSubject(request))
            if case .respond(let text) = outcome.verdict { return .assistant(text) }
            let start = ContinuousClock.now
            // A fallback would hide that the model under test has failed.
            let response = try await ModelRequester(runner: runner, limits: runner.limits, context: context)
                .send(outcome.subject.request, used: result.usage, triesFallbacks: false)
            result.milliseconds += start.duration(to: .now).wholeMilliseconds
            result.usage = result.usage + response.usage
            result.model = response.model
            guard response.finishReason != .length else {
                throw Stopped(reason: ModelError.cutOff(response).description)
            }
            return response.message
        }

        private mutating func answer(_ action: ToolLoop.Action) async throws {
            switch action {
            case .reject(let call, let reason):
                result.messages.append(ToolResult.failed(reason).message(answering: call.id))
            case .call(let call):
                let resolved = try await resolve(call)
                guard EvaluationCase.Call.areWithinLimit(result.calls + [resolved]) else {
                    throw Stopped(reason: EvaluationCase.Call.limitDescription)
                }
                result.calls.append(resolved)
                result.messages.append((resolved.toolResult ?? .succeeded("")).message(answering: call.id))
            }
        }

        /// Returns a call with the result that the recording, or the agent itself, has for it.
        private mutating func resolve(_ call: ToolCall) async throws -> EvaluationCase.Call {
            func answered(_ result: ToolResult) -> EvaluationCase.Call {
                var answered = EvaluationCase.Call(call)
                answered.toolResult = result
                return answered
            }
            let plan = runner.plan(call, among: tools, context: context)
            if case .fail(let reason) = plan.action { return answered(.failed(reason)) }
            let requested = EvaluationCase.Call(call, effect: plan.effect)
            let matches = (result.original.toolCalls ?? []).filter { $0.matches(requested) && $0.result != nil }
            let outcome = try await runMiddleware(.toolCall, MiddlewareSubject(call: call))
            if case .respond(let text) = outcome.verdict { return answered(.succeeded(MessageContent(text))) }
            if case .reject(let reason) = outcome.verdict { return answered(.rejectedByMiddleware(reason)) }
            if case .handOff(let target) = plan.action {
                result.handoffTarget = result.handoffTarget ?? target
                return answered(.handoff)
            }
            // A repeated call receives the recorded results in order, and then the last one again.
            let repeats = result.calls.count { $0.matches(requested) }
            return matches.dropFirst(repeats).first ?? matches.last ?? requested
        }

        private func runMiddleware(_ stage: Middleware.Stage, _ subject: MiddlewareSubject) async throws
            -> MiddlewareOutcome
        {
            var kernel = context.kernel
            kernel.middleware = runner.middleware
            return try await kernel.review(stage, subject)
        }

        /// Runs the middleware of a stage, and stops the answer if it rejects the subject or needs a person.
        private func review(_ stage: Middleware.Stage, _ subject: MiddlewareSubject) async throws -> MiddlewareOutcome {
            let outcome = try await runMiddleware(stage, subject)
            switch outcome.verdict {
            case .proceed, .respond: return outcome
            case .reject(let reason): throw Stopped(reason: reason)
            case .needsApproval(let approval):
                throw Stopped(reason: "The middleware \(approval.middleware) would ask for an approval.")
            }
        }
    }
}

extension AgentRunner {
    func dryRun(_ task: DryRun, _ context: AgentContext) async throws -> DryRun.Result {
        // Only the caller's choice is limited. The application's middleware can still use any model.
        let own = [settings.model].compactMap(\.self) + fallbacks
        try context.kernel.restrictingModels(adding: own).checkAllowed(task.model)
        var result = try await task.run(by: self, context)
        result.budget = budget ?? result.budget
        return result
    }
}

extension EvaluationCase.Call {
    /// Returns the call with the effect that one of the tools declares for it, or unchanged if none accepts it.
    fileprivate func withEffect(among tools: [AgentTool]) -> EvaluationCase.Call {
        guard let tool = try? tools.named(name), let decoded = try? tool.decodeCall(arguments.jsonText) else {
            return self
        }
        var call = self
        call.effect = decoded.reportedEffect(ofTool: name)
        return call
    }
}
