import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows
import ServiceContextModule

/// The steps with which a conversation answers one message: model requests, middleware, compaction and tool calls.
struct ConversationTurn {
    /// The maximum size of the messages that a task carries inline, in bytes.
    private static let maximumInlineBytes = 4_096
    /// The failures that the content of a turn may cause every time that it is sent.
    private static let contentFailures: [ModelError.Code] = [.contentFiltered, .invalidRequest, .contextLengthExceeded]
    /// The failures of a model that do not depend on the content.
    private static let modelFailures: [ModelError.Code] = [
        .connectionFailed, .rateLimited, .serverError, .timedOut, .quotaExhausted, .unauthorized, .badResponse,
        .limitReached,
    ]

    /// The text that a model receives in place of input that it must not see.
    private static let omittedMessage = "(Message omitted.)"

    /// Whether the active agent's input middleware has seen the caller's messages.
    private enum InputReview {
        /// The worker has not said whether the agent has such middleware.
        case unknown
        case pending
        case done
    }

    private(set) var conversation: Conversation
    /// The tokens that the turn has used, even if it fails.
    private(set) var usage: TokenUsage?
    /// The overview for conversation lists, including this turn.
    private(set) var overview: ConversationOverview
    private let messageID: String
    private let baseContext: WorkflowContext
    /// The step that first tries to send an approved model request, until the model has responded to that request.
    private var modelRequestAction: String?
    /// The caller's messages, as the middleware has changed them so far.
    private var inputs: [ChatMessage]
    private var inputReview = InputReview.unknown
    private var transcript: TranscriptWriter
    /// The decisions of middleware that are written with the next entry.
    private var pendingDecisions: [MiddlewareDecision] = []
    /// The results of tool calls that could not be written, usually because of their size.
    private var unwrittenResults: [ConversationEntry.CallResult] = []
    /// Enforces the agent's limits. It is `nil` until a model has responded.
    private var loop: ToolLoop?

    private var context: WorkflowContext { modelRequestAction.map(baseContext.performing(action:)) ?? baseContext }

    init(conversation: Conversation, message incoming: Conversation.IncomingMessage, context: WorkflowContext) {
        self.conversation = conversation
        messageID = incoming.id
        baseContext = context
        overview = conversation.summary ?? ConversationOverview()
        if conversation.origin == nil, incoming.id != context.id {
            self.conversation.origin = Origin(messageID: incoming.id)
        }
        inputs = conversation.sanitizedHistory + [.user(incoming.text, attachments: incoming.attachments ?? [])]
        // A long-running conversation does not know its number of earlier entries until it appends to them.
        transcript = TranscriptWriter(hasEarlierTurns: conversation.input == nil && conversation.storedInput == nil)
    }

    /// Returns the answer, or records the failure in the transcript and throws it.
    mutating func answer() async throws -> ChatMessage {
        // A caller can send any name, and the first task then reports that the agent does not exist.
        try? context.setSearchAttribute(conversation.agent, for: ConversationOverview.agentAttribute)
        overview.begin(with: inputs.last?.content ?? "")
        try context.setQueryValue(overview, for: ConversationOverview.queryName)
        defer {
            overview.usage = overview.usage + usage
            // If the overview has grown too large, queries keep the earlier one. That must not fail the answer.
            try? context.setQueryValue(overview, for: ConversationOverview.queryName)
        }
        do {
            do {
                return try await converse()
            } catch is StepInterrupted {
                throw OrchestraError(
                    .agentFailed, "A later message interrupted the answer.",
                    causeCode: OrchestraError.Code.interrupted.rawValue)
            }
        } catch let error as OrchestraError {
            try await recordFailure(error)
            throw error
        }
    }

    private mutating func recordFailure(_ error: OrchestraError) async throws {
        // Without their outcomes, a later turn could repeat calls that have taken effect.
        var entries = unwrittenResults.map { ConversationEntry.toolResult($0.withoutContent) }
        // After a handoff, the input of an omitted turn would otherwise remain next to the note about its tool calls.
        if inputReview == .pending, loop != nil {
            let omitted = StoredMessage(.user(ConversationTurn.omittedMessage))
            entries += inputs.indices.map { .inputReplacement(.init(body: omitted, position: $0)) }
        }
        let failure = ConversationEntry.Failure(
            replyTo: messageID, reason: error.message, cause: error.causeCode, disclosure: disclosure(after: error),
            decisions: takeDecisions())
        _ = try await context.write(entries + [.failure(failure)], step: "failure")
    }

    /// Returns whether later turns may send this one to a model. Input that the input middleware has not checked must
    /// never be sent.
    private func disclosure(after error: OrchestraError) -> ConversationEntry.Failure.Disclosure {
        let cause = ModelError.Code(rawValue: error.causeCode?.rawValue ?? "")
        if error.causeCode == .rejected || ConversationTurn.contentFailures.contains(cause) { return .forbidden }
        switch inputReview {
        // The next worker decides, because it knows whether the agent has such middleware.
        // An overloaded worker can also have failed before it ran that middleware.
        case .unknown where error.causeCode == .interrupted || error.causeCode == .overloaded:
            return .dependsOnMiddleware(agent: conversation.activeAgent)
        case .unknown: return ConversationTurn.modelFailures.contains(cause) ? .allowed : .forbidden
        case .pending: return .forbidden
        case .done: return .allowed
        }
    }

    private mutating func takeDecisions() -> [MiddlewareDecision] { exchange(&pendingDecisions, with: []) }

    private mutating func converse() async throws -> ChatMessage {
        try conversation.origin?.checkDepth()
        var given = inputs.map { ConversationEntry.Input(body: StoredMessage($0)) }
        if messageID != context.id { given[given.count - 1].messageID = messageID }
        let entries = given.map(ConversationEntry.input)
        try await transcript.append(entries, step: "said", context: context)
        // If the first task carries the whole transcript, the worker does not have to query it.
        let isShort =
            inputs.reduce(0) { $0 + $1.promptBytes } <= ConversationTurn.maximumInlineBytes
            && transcript.count == entries.count
        var approvals: [MiddlewareApproval] = []
        var round = 0
        // The tool loop, the approvals and the compaction each have a limit, so this loop ends.
        while true {
            round += 1
            let task = ModelTask(
                count: transcript.count, tools: loop?.toolChoice ?? .auto, limits: conversation.limits,
                entries: round == 1 && isShort ? entries : nil, digest: transcript.digest,
                isInputReviewed: inputReview == .done, approvals: approvals, origin: conversation.origin)
            let reply = try await conversation.execute(task, step: "model \(round)", context: context)
            pendingDecisions += reply.decisions
            switch reply.outcome {
            case .needsInputReview:
                if let text = try await reviewInput(round) {
                    return try await finish(with: ConversationEntry.Response(body: StoredMessage(.assistant(text))))
                }
            case .needsCompaction(let point, let discarded):
                inputReview = .done
                try await compact(before: point, discarded, round)
            case .needsApproval(let approval):
                try await requestApproval(approval, after: approvals.count, round)
                approvals.append(approval)
            case .rejected(let reason): throw OrchestraError.rejection(reason)
            case .cutOff(let reason, let discarded):
                usage = usage + discarded
                throw OrchestraError(.agentFailed, reason, causeCode: ModelError.Code.limitReached.rawValue)
            case .runWorkflow(let call):
                inputReview = .done
                modelRequestAction = nil
                return try await run(call)
            case .responded(let response):
                inputReview = .done
                approvals = []
                modelRequestAction = nil
                if let answer = try await handle(response, to: reply.call, round: round) { return answer }
            }
        }
    }

    private mutating func finish(with response: ConversationEntry.Response) async throws -> ChatMessage {
        var answer = ConversationEntry.Answer(replyTo: messageID, response: response)
        answer.response.decisions = takeDecisions()
        try await transcript.append([.answer(answer)], step: "answer", context: context)
        return response.body.message
    }

    /// Runs the workflow of an agent such as a team, and returns its output as the answer.
    private mutating func run(_ call: WorkflowCall) async throws -> ChatMessage {
        // A handoff can follow responses that have used a part of the limits.
        let state = WorkflowAnswer(
            origin: conversation.origin ?? Origin(), limits: conversation.limits?.remaining(after: usage))
        defer { usage = usage + state.usage }
        var services = ServiceContext.topLevel
        services.answer = state
        let text: String
        do {
            text = try await context.runInline(
                call.name, version: call.version, Payload(text: call.input, isJSON: true), services: services
            ).text
        } catch let error as OrchestraError {
            throw OrchestraError(
                .agentFailed, error.message, nextStep: error.nextStep,
                causeCode: (error.causeCode ?? error.code).rawValue)
        }
        var message = ChatMessage.assistant(text)
        message.citations = state.citations.mentioned(in: text)
        let response = ConversationEntry.Response(body: StoredMessage(message))
        let answer = ConversationEntry.answer(.init(replyTo: messageID, response: response))
        // The workflow has written entries of its own, so the transcript's length is not checked.
        _ = try await context.write([answer.offloaded(context)], step: "(answer)")
        return message
    }

    /// Processes a model's response, and returns the answer if the response is final.
    private mutating func handle(
        _ response: ModelResponse, to call: ModelCall?, round: Int
    ) async throws -> ChatMessage? {
        usage = usage + response.usage
        var rules = loop ?? ToolLoop(response.limits)
        let directive: ToolLoop.Directive
        do {
            directive = try rules.next(response.message, tokens: response.usage?.totalTokens ?? 0)
        } catch {
            throw OrchestraError(.agentFailed, error.message, nextStep: error.nextStep)
        }
        loop = rules
        var entry = ConversationEntry.Response(
            body: StoredMessage(response.message), usage: response.usage, call: call,
            hidesReasoning: response.needsOutputReview)
        if let problem = response.validationError {
            guard round <= response.limits.maxTurns else {
                throw OrchestraError(.agentFailed, "The response does not match the output schema: \(problem)")
            }
            entry.decisions = takeDecisions()
            let correction = StoredMessage(.user("Your response does not match the schema. Try again: \(problem)"))
            try await transcript.append(
                [.invalidResponse(entry), .correction(correction)], step: "round \(round)", context: context)
            return nil
        }
        if response.needsOutputReview { entry.body.message = try await reviewOutput(response.message, round: round) }
        guard case .run(let actions) = directive else { return try await finish(with: entry) }
        // The response is written before its calls run, so that it can be inspected while they wait for approval.
        entry.decisions = takeDecisions()
        try await transcript.append([.toolRequest(entry)], step: "response \(round)", context: context)
        try await runTools(actions, plans: response.plans, round: round)
        return nil
    }

    private mutating func runTools(_ actions: [ToolLoop.Action], plans: [ToolPlan], round: Int) async throws {
        let calls = try await ToolRound(
            actions, plans: plans, number: round, conversation: conversation, context: context)
        usage = calls.results.reduce(usage) { $0 + $1.usage }
        // The model must also learn about interrupted calls, because they may have had effects.
        do {
            try await transcript.append(
                calls.results.map(ConversationEntry.toolResult), step: "round \(round)", context: context)
        } catch let error as OrchestraError {
            unwrittenResults = calls.results
            throw error
        }
        if let interruption = calls.interruption { throw interruption }
        if let successor = calls.results.lazy.compactMap(\.handoffTarget).first {
            conversation.successor = successor
            inputReview = .unknown
        }
    }

    // MARK: Middleware

    /// Runs the middleware of a stage, and fails the turn if the subject is rejected.
    private mutating func review(_ task: ReviewTask, _ name: String) async throws -> MiddlewareReview {
        let review = try await MiddlewareReview(task, name: name, of: conversation, context)
        pendingDecisions += review.decisions
        if case .reject(let reason) = review.verdict { throw OrchestraError.rejection(reason) }
        return review
    }

    /// Runs the input middleware, and returns its response if it answers in place of the model.
    private mutating func reviewInput(_ round: Int) async throws -> String? {
        inputReview = .pending
        let contents = inputs.map { MessageContent($0.parts) }
        let task = ReviewTask(
            stage: .input, subject: MiddlewareSubject(contents[contents.count - 1]), history: contents.dropLast())
        let review = try await review(task, "input \(round)")
        var reviewed: [MessageContent] = review.history + [review.subject.content]
        var response: String? = nil
        // Later middleware has not seen a message that an earlier one answered, so no model may see it either.
        if case .respond(let text) = review.verdict {
            reviewed[reviewed.count - 1] = MessageContent(ConversationTurn.omittedMessage)
            response = text
        }
        var entries: [ConversationEntry] = []
        for (position, content) in reviewed.enumerated()
        where content != contents[position] || inputs[position].name != nil {
            inputs[position].parts = content.parts
            // The middleware has not seen the sender's name, which would also become part of the prompt.
            inputs[position].name = nil
            let replacement = ConversationEntry.InputReplacement(
                body: StoredMessage(inputs[position]), position: position, decisions: takeDecisions())
            entries.append(.inputReplacement(replacement))
        }
        if !entries.isEmpty { try await transcript.append(entries, step: "input \(round) changed", context: context) }
        inputReview = .done
        return response
    }

    /// Runs the output middleware, and returns the message as callers may see it.
    private mutating func reviewOutput(_ original: ChatMessage, round: Int) async throws -> ChatMessage {
        guard !original.content.isEmpty else { return original }
        var message = original
        let task = ReviewTask(stage: .output, subject: MiddlewareSubject(MessageContent(message.content)))
        message.content = try await review(task, "output \(round)").subject.content.text
        message.citations = message.citations.mentioned(in: message.content)
        return message
    }

    /// Waits for the approval of a model request, and fails the turn if it is not given.
    private mutating func requestApproval(_ approval: MiddlewareApproval, after count: Int, _ round: Int) async throws {
        guard count < MiddlewareReview.maximumApprovalRequests else {
            throw OrchestraError.rejection(MiddlewareReview.tooManyApprovalRequests)
        }
        let action = modelRequestAction ?? "model \(round + 1)"
        modelRequestAction = action
        let answer = try await context.requestApproval(
            approval, "Allow \(conversation.activeAgent) to send this to its model?", authorizes: action,
            step: "approval of model \(round)")
        guard answer.isApproved, answer.edited == nil else {
            let reason =
                answer.isApproved ? "The approver edited the model request, which is not supported." : answer.rejection
            pendingDecisions.append(
                MiddlewareDecision(
                    middleware: approval.middleware, stage: .modelRequest, decision: .rejected, reason: reason))
            throw OrchestraError.rejection(reason)
        }
    }

    // MARK: Compaction

    /// Summarizes the first entries for the model. The original messages remain in the transcript for people.
    private mutating func compact(before point: Int, _ discarded: TokenUsage?, _ round: Int) async throws {
        usage = usage + discarded
        let task = SummaryTask(
            count: transcript.count, point: point, limits: conversation.limits, digest: transcript.digest,
            origin: conversation.origin)
        let reply = try await conversation.execute(task, step: "summary \(round)", context: context)
        usage = usage + reply.usage
        let summary = ConversationEntry.Summary(
            body: StoredMessage(.user("Summary of the earlier conversation: \(reply.text)")), coveredCount: point,
            usage: reply.usage + discarded, decisions: takeDecisions() + reply.decisions)
        try await transcript.append([.summary(summary)], step: "summary \(round) kept", context: context)
    }
}

extension OrchestraError {
    /// Returns the failure of a message that a middleware or its approver has rejected.
    fileprivate static func rejection(_ reason: String) -> OrchestraError {
        OrchestraError(.agentFailed, reason, causeCode: Code.rejected.rawValue)
    }
}
