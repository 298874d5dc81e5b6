import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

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
    private(set) var summary: ConversationOverview
    private let messageID: String
    private let context: WorkflowContext
    /// The caller's messages, as the middleware has changed them so far.
    private var inputs: [ChatMessage]
    private var inputReview = InputReview.unknown
    private var transcript: Transcript
    private var loop: ToolLoop?

    init(conversation: Conversation, message incoming: Conversation.IncomingMessage, context: WorkflowContext) {
        self.conversation = conversation
        messageID = incoming.id
        self.context = context
        summary = conversation.summary ?? ConversationOverview()
        if conversation.origin == nil, incoming.id != context.id {
            self.conversation.origin = Origin(messageID: incoming.id)
        }
        inputs = conversation.sanitizedHistory + [.user(incoming.text, attachments: incoming.attachments ?? [])]
        // A long-running conversation does not know its number of earlier entries until it appends to them.
        transcript = Transcript(hasEarlierMessages: conversation.input == nil && conversation.storedInput == nil)
    }

    /// Returns the answer, or records the failure in the transcript and throws it.
    mutating func answer() async throws -> ChatMessage {
        // A caller can send any name, and the first task then reports that the agent does not exist.
        try? context.setSearchAttribute(conversation.agent, for: ConversationOverview.agentAttribute)
        summary.begin(with: inputs.last?.content ?? "")
        try context.setQueryValue(summary, for: ConversationOverview.queryName)
        defer {
            summary.usage = summary.usage + usage
            // If the summary has grown too large, the overview keeps the earlier one. That must not fail the answer.
            try? context.setQueryValue(summary, for: ConversationOverview.queryName)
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
            var failure = ConversationEntry(message: .assistant(""), replyTo: messageID, failure: error.message)
            failure.omitsTurn = mustOmitTurn(after: error) ? true : nil
            if error.causeCode == .interrupted, inputReview == .unknown {
                failure.unreviewedBy = conversation.activeAgent
            }
            failure.decisions = transcript.decisions.isEmpty ? nil : transcript.decisions
            failure.failureCause = error.causeCode?.rawValue
            // After a handoff, the input of an omitted turn would otherwise remain next to the note about its tool
            // calls.
            let withheld = (inputReview == .pending && loop != nil ? Array(inputs.indices) : []).map {
                ConversationEntry(message: .user(ConversationTurn.omittedMessage), isModelOnly: true, replacedInput: $0)
            }
            _ = try await context.write(withheld + [failure], step: "failure")
            throw error
        }
    }

    /// Returns whether later turns must not send this one to a model. Input that the input middleware has not checked
    /// must never be sent.
    private func mustOmitTurn(after error: OrchestraError) -> Bool {
        let cause = ModelError.Code(rawValue: error.causeCode?.rawValue ?? "")
        if error.causeCode == .rejected || ConversationTurn.contentFailures.contains(cause) { return true }
        switch inputReview {
        // After an interruption, the next worker decides, because it knows whether the agent has such middleware.
        case .unknown: return !ConversationTurn.modelFailures.contains(cause) && error.causeCode != .interrupted
        case .pending: return true
        case .done: return false
        }
    }

    private mutating func converse() async throws -> ChatMessage {
        try conversation.origin?.checkDepth()
        var new = inputs.map { ConversationEntry(message: $0, isInput: true) }
        if messageID != context.id { new[new.count - 1].messageID = messageID }
        try await transcript.append(new, step: "said", context)
        // If the first task carries the whole transcript, the worker does not have to query it.
        let isShort =
            inputs.reduce(0) { $0 + $1.promptBytes } <= ConversationTurn.maximumInlineBytes
            && transcript.count == new.count
        var approvals: [MiddlewareApproval] = []
        var round = 0
        // The tool loop, the approvals and the compaction each have a limit, so this loop ends.
        while true {
            round += 1
            let task = ModelTask(
                count: transcript.count, tools: loop?.toolChoice ?? .auto, limits: conversation.limits,
                entries: round == 1 && isShort ? new : nil, digest: transcript.digest,
                isInputReviewed: inputReview == .done ? true : nil, approvals: approvals.isEmpty ? nil : approvals,
                origin: conversation.origin)
            let result = try await conversation.execute(
                .model(task), returning: ModelResult.self, step: "model \(round)", context: context)
            transcript.decisions += result.decisions ?? []
            switch result.outcome {
            case .needsInputReview:
                if let response = try await reviewInput(round) {
                    return try await finish(.init(message: .assistant(response)))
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
            case .workflow(let call):
                inputReview = .done
                return try await run(call)
            case .reply(let reply):
                inputReview = .done
                approvals = []
                if let answer = try await handle(reply, to: result.call, round) { return answer }
            }
        }
    }

    private mutating func finish(_ entry: ConversationEntry) async throws -> ChatMessage {
        var answer = entry
        answer.replyTo = messageID
        try await transcript.append([answer], step: "answer", context)
        return answer.message
    }

    /// Runs the workflow of an agent such as a team, and returns its output as the answer.
    private mutating func run(_ call: WorkflowCall) async throws -> ChatMessage {
        // A handoff can follow responses that have used a part of the limits.
        let state = WorkflowAnswer(
            origin: conversation.origin ?? Origin(), limits: conversation.limits?.remaining(after: usage))
        defer { usage = usage + state.usage }
        let text: String
        do {
            text = try await context.runInline(
                call.name, version: call.version, Payload(text: call.input, isJSON: true), host: state
            ).text
        } catch let error as OrchestraError {
            throw OrchestraError(
                .agentFailed, error.message, nextStep: error.nextStep,
                causeCode: (error.causeCode ?? error.code).rawValue)
        }
        var answer = ConversationEntry(message: .assistant(text), replyTo: messageID)
        answer.message.citations = state.citations.mentioned(in: text)
        let message = answer.message
        _ = try answer.offloadMessage(context)
        // The workflow has written entries of its own, so the transcript's length is not checked.
        _ = try await context.write([answer], step: "(answer)")
        return message
    }

    /// Processes a model's response, and returns the answer if the response is final.
    private mutating func handle(_ reply: ModelReply, to call: ModelCall?, _ round: Int) async throws -> ChatMessage? {
        usage = usage + reply.usage
        var rules = loop ?? ToolLoop(reply.limits)
        let directive: ToolLoop.Directive
        do {
            directive = try rules.next(reply.message, tokens: reply.usage?.totalTokens ?? 0)
        } catch {
            throw OrchestraError(.agentFailed, error.message, nextStep: error.nextStep)
        }
        loop = rules
        var entry = ConversationEntry(
            message: reply.message, usage: reply.usage, hidesReasoning: reply.needsOutputReview)
        entry.call = call
        if let problem = reply.validationError {
            guard round <= reply.limits.maxTurns else {
                throw OrchestraError(.agentFailed, "The response does not match the output schema: \(problem)")
            }
            entry.isModelOnly = true
            let correction = ChatMessage.user("Your response does not match the schema. Try again: \(problem)")
            try await transcript.append(
                [entry, .init(message: correction, isModelOnly: true)], step: "round \(round)", context)
            return nil
        }
        if reply.needsOutputReview == true, !entry.message.content.isEmpty {
            let task = ReviewTask(stage: .output, subject: MiddlewareSubject(MessageContent(entry.message.content)))
            entry.message.content = try await review(task, "output \(round)").subject.content.text
            entry.message.citations = entry.message.citations.mentioned(in: entry.message.content)
        }
        guard case .run(let actions) = directive else { return try await finish(entry) }
        let runs: [ToolOutcome]
        do {
            runs = try await runToolCalls(actions, plans: reply.plans, round: round)
        } catch let interruption as StepInterrupted {
            // The model must know about these calls, because they may have had effects.
            let results = entry.message.toolCalls.map {
                ConversationEntry(message: ChatMessage(.tool, ToolResultText.interrupted, toolCallID: $0.id))
            }
            try await transcript.append([entry] + results, step: "round \(round)", context)
            throw interruption
        }
        usage = runs.reduce(usage) { $0 + $1.entry.usage }
        transcript.decisions += runs.flatMap(\.decisions)
        try await transcript.append([entry] + runs.map(\.entry), step: "round \(round)", context)
        if let successor = runs.lazy.compactMap(\.handoffTarget).first {
            conversation.successor = successor
            inputReview = .unknown
        }
        return nil
    }

    // MARK: Middleware

    /// Runs the middleware of a stage, and fails the turn if the subject is rejected.
    private mutating func review(_ task: ReviewTask, _ name: String) async throws -> MiddlewareReview {
        let review = try await MiddlewareReview(task, name: name, of: conversation, context)
        transcript.decisions += review.decisions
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
        for (position, content) in reviewed.enumerated() where content != contents[position] {
            inputs[position].parts = content.parts
            entries.append(ConversationEntry(message: inputs[position], isModelOnly: true, replacedInput: position))
        }
        if !entries.isEmpty { try await transcript.append(entries, step: "input \(round) changed", context) }
        inputReview = .done
        return response
    }

    /// Waits for the approval of a model request, and fails the turn if it is not given.
    private mutating func requestApproval(_ approval: MiddlewareApproval, after count: Int, _ round: Int) async throws {
        guard count < MiddlewareReview.maximumApprovalRequests else {
            throw OrchestraError.rejection(MiddlewareReview.tooManyApprovalRequests)
        }
        let answer = try await context.requestApproval(
            approval, "Allow \(conversation.activeAgent) to send this to its model?", authorizes: "model \(round + 1)",
            step: "approval of model \(round)")
        guard answer.isApproved, answer.edited == nil else {
            let reason =
                answer.isApproved ? "The approver edited the model request, which is not supported." : answer.rejection
            transcript.decisions.append(
                MiddlewareDecision(
                    middleware: approval.middleware, stage: .modelRequest, decision: .rejected, reason: reason))
            throw OrchestraError.rejection(reason)
        }
    }

    // MARK: Compaction and tools

    /// Summarizes the first entries for the model. The original messages remain in the transcript for people.
    private mutating func compact(before point: Int, _ discarded: TokenUsage?, _ round: Int) async throws {
        usage = usage + discarded
        let task = ConversationTask.summary(
            count: transcript.count, point: point, limits: conversation.limits, digest: transcript.digest,
            origin: conversation.origin)
        let summary = try await conversation.execute(
            task, returning: Summary.self, step: "summary \(round)", context: context)
        usage = usage + summary.usage
        transcript.decisions += summary.decisions
        let entry = ConversationEntry(
            message: .user("Summary of the earlier conversation: \(summary.text)"), usage: summary.usage + discarded,
            summarizedCount: point)
        try await transcript.append([entry], step: "summary \(round) kept", context)
    }

    private typealias ToolOutcome = (entry: ConversationEntry, decisions: [MiddlewareDecision], handoffTarget: String?)

    /// Runs the tool calls concurrently. Every call gets a result, even if it fails.
    private func runToolCalls(
        _ actions: [ToolLoop.Action], plans: [ModelReply.Plan], round: Int
    ) async throws -> [ToolOutcome] {
        try await withThrowingTaskGroup(of: (Int, ToolOutcome).self) { [conversation, context] group in
            for (index, action) in actions.enumerated() {
                group.addTask {
                    switch action {
                    case .reject(let call, let reason):
                        return (
                            index,
                            (.init(message: ChatMessage(.tool, "Error: \(reason)", toolCallID: call.id)), [], nil)
                        )
                    case .call(let call):
                        let tool = ToolCallRun.stepName(of: call.name)
                        let name = actions.count == 1 ? "\(tool) \(round)" : "\(tool) \(round).\(index + 1)"
                        var run = ToolCallRun(
                            conversation: conversation, call: call, plan: plans[index], name: name, context: context)
                        var message = ChatMessage(.tool, parts: try await run.result().parts, toolCallID: call.id)
                        message.citations = run.citations
                        let entry = ConversationEntry(message: message, usage: run.usage, effect: plans[index].effect)
                        return (index, (entry, run.decisions, run.handoffTarget))
                    }
                }
            }
            var results: [(Int, ToolOutcome)] = []
            for try await result in group { results.append(result) }
            return results.sorted { $0.0 < $1.0 }.map(\.1)
        }
    }
}

/// The entries that a conversation has written while it answers one message.
private struct Transcript {
    /// Whether the conversation has earlier messages.
    let hasEarlierMessages: Bool
    /// The number of entries in the conversation.
    private(set) var count = 0
    /// Identifies the entries that were written for this message. It is `nil` before the first.
    private(set) var digest: String?
    /// The decisions of middleware that are written with the next entry.
    var decisions: [MiddlewareDecision] = []

    init(hasEarlierMessages: Bool) { self.hasEarlierMessages = hasEarlierMessages }

    /// Appends entries. After a reset, it also marks the entries of the abandoned attempt as discarded.
    mutating func append(_ new: [ConversationEntry], step: String, _ context: WorkflowContext) async throws {
        var entries = new
        var hashed = Array((digest ?? "").utf8)
        if !decisions.isEmpty { entries[0].decisions = exchange(&decisions, with: []) }
        for index in entries.indices { hashed += try entries[index].offloadMessage(context).utf8 }
        count = try await context.write(
            entries, after: digest == nil ? nil : count,
            behind: { [hasEarlierMessages] in hasEarlierMessages && $0.replyTo != nil },
            void: { ConversationEntry(message: .assistant(""), failure: "", discardedRange: $0) }, step: step)
        digest = StepRequest.digest(of: hashed)
    }
}

extension OrchestraError {
    /// Returns the failure of a message that a middleware or its approver has rejected.
    fileprivate static func rejection(_ reason: String) -> OrchestraError {
        OrchestraError(.agentFailed, reason, causeCode: Code.rejected.rawValue)
    }
}
