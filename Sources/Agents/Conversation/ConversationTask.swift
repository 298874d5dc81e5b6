import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// A unit of work that a conversation sends to a worker, such as one model request or one tool call.
///
/// Each task is a separate step, so it is not run or paid for again after its result is journaled.
protocol ConversationTask: Codable, Sendable {
    associatedtype Reply: Codable & Sendable

    /// The kind that the task's record names, by which a worker selects the type to decode.
    static var kind: TaskKind { get }
    /// The message that the conversation works on.
    var origin: Origin? { get }

    /// Converts a reply to the output of a task. The default encodes it as JSON.
    static func encode(_ reply: Reply) throws -> TaskOutput
    /// Reverses ``encode(_:)``.
    static func decode(_ output: TaskOutput) throws -> Reply
}

extension ConversationTask {
    static func encode(_ reply: Reply) throws -> TaskOutput { TaskOutput(try MessageCoding.text(reply)) }

    static func decode(_ output: TaskOutput) throws -> Reply {
        try MessageCoding.decode(Reply.self, from: Bytes(output.text.utf8))
    }
}

/// One request to the model.
struct ModelTask: ConversationTask {
    struct Reply: Codable, Sendable {
        var outcome: Outcome
        var decisions: [MiddlewareDecision] = []
        /// The request that a response answers.
        var call: ModelCall?
    }

    enum Outcome: Codable, Sendable {
        case responded(response: ModelResponse)
        /// The agent has input middleware, which must run first.
        case needsInputReview
        /// The first entries must be summarized. `usage` belongs to a response that had to be discarded.
        case needsCompaction(point: Int, usage: TokenUsage?)
        case needsApproval(approval: MiddlewareApproval)
        /// A middleware rejected the request.
        case rejected(reason: String)
        /// The response reached its token limit. It is discarded, but its tokens count.
        case cutOff(reason: String, usage: TokenUsage?)
        /// The agent answers by running a workflow.
        case runWorkflow(call: WorkflowCall)
    }

    static let kind = TaskKind("modelRequest")

    /// The number of transcript entries that the request is based on.
    var count: Int
    /// Whether the model may call tools.
    var tools: ToolChoice
    /// The limits that the calling agent has set, if this agent runs as a tool.
    var limits: AgentLimits?
    /// The transcript entries, if they are small. Otherwise the worker queries them.
    var entries: [ConversationEntry]?
    /// Identifies the entries, so that a fork with another input does not reuse the reply.
    var digest: String?
    /// Whether this agent's input middleware has already seen the caller's messages.
    var isInputReviewed = false
    /// The approvals that people have given for this request.
    var approvals: [MiddlewareApproval] = []
    var origin: Origin?

    /// Moves the agent's instructions to the private output, because the user who talks to the agent must not see them.
    static func encode(_ original: Reply) throws -> TaskOutput {
        var reply = original
        reply.call?.setup = nil
        return TaskOutput(
            try MessageCoding.text(reply), privateText: try original.call?.setup.map { try MessageCoding.text($0) })
    }

    static func decode(_ output: TaskOutput) throws -> Reply {
        var reply = try MessageCoding.decode(Reply.self, from: Bytes(output.text.utf8))
        if let setup = output.privateText {
            reply.call?.setup = try MessageCoding.decode(ModelCall.Setup.self, from: Bytes(setup.utf8))
        }
        return reply
    }
}

/// A response of the model, with what the conversation must know to continue.
struct ModelResponse: Codable, Sendable {
    var message: ChatMessage
    var usage: TokenUsage?
    var limits: AgentLimits
    /// The plan for each tool call in the message, in the same order.
    var plans: [ToolPlan] = []
    /// The reason why the response does not match the output schema, or `nil` if it matches.
    var validationError: String?
    /// Whether the agent has output middleware, which must see the text before anyone else does.
    var needsOutputReview = false
}

/// One run of the middleware of a stage.
struct ReviewTask: ConversationTask {
    struct Reply: Codable, Sendable {
        var outcome: MiddlewareOutcome
        /// The history with all changes. A message that was not allowed is empty.
        var history: [MessageContent]
    }

    static let kind = TaskKind("middleware")

    var stage: Middleware.Stage
    var subject: MiddlewareSubject
    /// The earlier messages that the caller supplied with the input.
    var history: [MessageContent] = []
    /// The middleware that asked for the latest approval. Earlier middleware has already seen the subject.
    var resumeAt: String?
    var approvals: [MiddlewareApproval] = []
    var origin: Origin?
}

/// Summarizes the earlier messages of a conversation.
struct SummaryTask: ConversationTask {
    struct Reply: Codable, Sendable {
        var text: String
        var usage: TokenUsage?
        var decisions: [MiddlewareDecision] = []
    }

    static let kind = TaskKind("summary")

    /// The number of transcript entries.
    var count: Int
    /// The number of entries that the summary replaces.
    var point: Int
    /// The limits that the calling agent has set, if this agent runs as a tool.
    var limits: AgentLimits?
    /// Identifies the entries, so that a fork with another input does not reuse the summary.
    var digest: String?
    var origin: Origin?
}

/// Plans a call of a public tool, which a client has requested without the model.
struct PlanTask: ConversationTask {
    typealias Reply = ToolPlan

    static let kind = TaskKind("toolPlan")

    var call: ToolCall
    var origin: Origin? { nil }
}

extension AgentContext {
    /// Returns what the model receives of the conversation that the task belongs to.
    ///
    /// - Parameters:
    ///   - count: The number of entries to read.
    ///   - known: The entries, if the task carries them inline.
    ///   - reviewsInput: Whether the agent has input middleware.
    func modelContext(_ count: Int, _ known: [ConversationEntry]? = nil, reviewsInput: Bool = false)
        async throws(OrchestraError) -> ModelContext
    {
        if let known { return ModelContext(known) }
        do throws(OrchestraError) {
            var entries = try await cluster.acrossTenants.conversationEntries(
                count, in: workflowID, cache: transcripts.map { ($0, runID) })
            // Only the interrupted agent knows whether it has input middleware.
            entries.withholdUncheckedTurns(exceptThoseOf: reviewsInput ? nil : agentName)
            let context = ModelContext(entries)
            guard entries.contains(where: { $0.body?.blob != nil }) else { return context }
            return ModelContext(try await cluster.blobs.loadingMessages(of: entries, at: context.usedIndices))
        } catch {
            throw error.retryableIfTimedOut
        }
    }
}
