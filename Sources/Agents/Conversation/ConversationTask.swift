import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// A unit of work that a conversation sends to a worker, such as one model request or one tool call.
///
/// Each task is a separate step, so it is not run or paid for again after its result is journaled.
enum ConversationTask: Codable, Sendable {
    /// The names under which tasks are stored in journals.
    private enum CodingKeys: String, CodingKey {
        case model, review, tool, summary, plan
        case dryRun = "rehearse"
    }

    /// Sends one request to the model. The result is a ``ModelResult``.
    case model(ModelTask)
    /// Runs the middleware of one stage. The result is a ``ReviewResult``.
    case review(ReviewTask)
    /// Runs a tool.
    case tool(ToolTask)
    /// Summarizes the earlier messages.
    ///
    /// - Parameters:
    ///   - count: The number of transcript entries.
    ///   - point: The number of entries that the summary replaces.
    ///   - limits: The limits that the calling agent has set, if this agent runs as a tool.
    ///   - digest: Identifies the entries, so that a fork with another input does not reuse the summary.
    ///   - origin: The message that the conversation works on.
    case summary(count: Int, point: Int, limits: AgentLimits? = nil, digest: String? = nil, origin: Origin? = nil)
    /// Answers a recorded message again without running tools. The result is a ``DryRun/Result``.
    case dryRun(DryRun)
    /// Returns the ``ModelReply/Plan`` for a call of a public tool.
    case plan(String, arguments: String)

    var origin: Origin? {
        switch self {
        case .model(let task): task.origin
        case .tool(let task): task.origin
        case .summary(_, _, _, _, let origin): origin
        case .review(let task): task.origin
        case .plan: nil
        case .dryRun(let dryRun): Origin(budgets: dryRun.budget.map { [$0] })
        }
    }
}

/// One request to the model.
struct ModelTask: Codable, Sendable {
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
    var isInputReviewed: Bool?
    /// The approvals that people have given for this request.
    var approvals: [MiddlewareApproval]?
    var origin: Origin?
}

/// The result of a ``ModelTask``.
struct ModelResult: Codable, Sendable {
    /// The API hides the first member of a step's output if it has the name `_private`.
    private enum CodingKeys: String, CodingKey {
        case call = "_private"
        case outcome, decisions
    }

    enum Outcome: Codable, Sendable {
        case reply(ModelReply)
        /// The agent has input middleware, which must run first.
        case needsInputReview
        /// The first entries must be summarized. `usage` belongs to a response that had to be discarded.
        case needsCompaction(point: Int, usage: TokenUsage?)
        case needsApproval(MiddlewareApproval)
        /// A middleware rejected the request.
        case rejected(reason: String)
        /// The response reached its token limit. It is discarded, but its tokens count.
        case cutOff(reason: String, usage: TokenUsage?)
        /// The agent answers by running a workflow.
        case workflow(WorkflowCall)
    }

    /// The request that a reply answers.
    var call: ModelCall?
    var outcome: Outcome
    var decisions: [MiddlewareDecision]?
}

/// One run of the middleware of a stage.
struct ReviewTask: Codable, Sendable {
    var stage: Middleware.Stage
    var subject: MiddlewareSubject
    /// The earlier messages that the caller supplied with the input.
    var history: [MessageContent] = []
    /// The middleware that asked for the latest approval. Earlier middleware has already seen the subject.
    var resumeAt: String?
    var approvals: [MiddlewareApproval] = []
    var origin: Origin?
}

/// The result of a ``ReviewTask``.
struct ReviewResult: Codable, Sendable {
    var outcome: MiddlewareOutcome
    /// The history with all changes. A message that was not allowed is empty.
    var history: [MessageContent]
    /// The id of the task. It identifies the one execution that an approval of a tool call allows.
    var task: String
}

/// One attempt to run a tool call.
struct ToolTask: Codable, Sendable {
    var name: String
    /// The arguments as the model wrote them, or as they were approved.
    var arguments: String
    /// Identifies the call if each call of the tool is a separate effect.
    var id: String?
    var grant: ApprovalGrant?
    /// An operator's verdict on an earlier run whose outcome was unknown, the name of that run, and the operator's
    /// note.
    var verdict: EffectRun.OperatorVerdict?
    var run: String?
    var note: String?
    var origin: Origin?
}

/// A response of the model.
struct ModelReply: Codable, Sendable {
    var message: ChatMessage
    var usage: TokenUsage?
    var limits: AgentLimits
    /// The plan for each tool call in the message, in the same order.
    var plans: [Plan]
    /// The reason why the response does not match the output schema, or `nil` if it matches.
    var validationError: String?
    /// Whether the agent has output middleware, which must see the text before anyone else does.
    var needsOutputReview: Bool?

    /// The information that the workflow needs before it runs a tool call.
    struct Plan: Codable, Sendable {
        var approval: ToolApproval?
        /// The canonical arguments of a call that needs approval.
        var arguments: String?
        /// The helper agent that runs the tool, if the tool runs in another pool.
        var executor: String?
        /// Whether the call must not be repeated while the outcome of an earlier run is unknown.
        var isOnce: Bool?
        /// The id of the task that produced the reply. After a reset the step has a new task id, so its calls are new
        /// effects.
        var task: String?
        /// The agent to run, if the tool is an agent.
        var calledAgent: String?
        /// The part of the remaining limits that the called agent may use.
        var share: AgentLimits?
        /// The agent that continues the conversation, if the call is a handoff.
        var handoffTarget: String?
        /// The stages for which the agent has middleware.
        var reviews: [Middleware.Stage]?
        /// The call's side effect, which the transcript records for evaluations.
        var effect: Effect?
        /// The reason why the call is invalid.
        var problem: String?
    }
}

/// A summary of the earlier messages of a conversation.
struct Summary: Codable, Sendable {
    var text: String
    var usage: TokenUsage?
    var decisions: [MiddlewareDecision] = []
}

/// The result of a tool task.
enum ToolReply: Codable, Sendable, Hashable {
    /// Journals store the values of `annotated` by position.
    private enum AnnotatedCodingKeys: String, CodingKey {
        case text = "_0"
        case notifications = "_1"
        case citations = "_2"
    }

    /// The call's result, in the form of `MessageContent.toolResult`.
    case text(String)
    /// The result of a call without an effect record, with the notifications that the conversation must publish and
    /// the passages that the model may cite.
    case annotated(text: String, notifications: [NotificationEvent], citations: [Citation])
    /// It is unknown whether the call took effect.
    ///
    /// - Parameter run: The run whose outcome is unknown, or `nil` if the run cannot be identified.
    case unknown(run: String?)
    /// The worker rejected the call, because these canonical arguments need an approval that the task did not have.
    case needsApproval(ToolApproval, arguments: String, isOnce: Bool)
    /// An operator has paused the tool. `task` is the id of the task that found it paused.
    case paused(task: String)
}

extension ConversationTask {
    /// Decodes the task from the context's input, or returns `nil` if the input is plain text.
    ///
    /// Only the built-in workflows are trusted to send tasks, because other workflows may forward text from any user.
    init?(_ context: AgentContext) {
        let isInternal = context.workflow.map { sender in
            sender == DryRun.workflowName || ConversationParts.workflows.contains { $0.name == sender }
        }
        guard isInternal == true,
            let task = try? MessageCoding.decode(ConversationTask.self, from: Bytes(context.input.utf8))
        else { return nil }
        self = task
    }
}

extension Agent {
    /// Runs a task. In a conversation, an agent that was created from a closure receives the latest user message as its
    /// input, and its output is the answer.
    func work(_ context: AgentContext) async throws -> String {
        if runner == nil, case .dryRun? = ConversationTask(context) {
            throw OrchestraError(
                .invalidArgument, "\"\(name)\" is not an agent with instructions, so it cannot be evaluated.",
                nextStep: "For a team, evaluate its members.")
        }
        guard runner == nil, workflow == nil, !isExecutor, let task = ConversationTask(context) else {
            return try await run(context)
        }
        guard !isActivity else {
            throw OrchestraError(
                .invalidArgument, "\"\(name)\" is an activity, so it cannot take part in a conversation.",
                nextStep: "Run it from a workflow with executeActivity.")
        }
        guard case .model(let request) = task else {
            throw OrchestraError(
                .invalidArgument, "The agent \"\(name)\" was created from a closure and has no tools.",
                nextStep: "Create the agent with instructions and tools.")
        }
        var messageContext = context.working(for: request.origin, budget: nil)
        messageContext.input = try await context.modelContext(request.count, request.entries).input
        let reply = ModelReply(message: .assistant(try await run(messageContext)), limits: AgentLimits(), plans: [])
        return try MessageCoding.text(ModelResult(outcome: .reply(reply)))
    }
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
                count, in: workflowID, cache: transcripts.map { ($0, "\(workflowID)@\(runID)") })
            for index in entries.indices {
                // Only the interrupted agent knows whether it has input middleware.
                guard let name = entries[index].unreviewedBy, reviewsInput || name != agentName else { continue }
                entries[index].omitsTurn = true
            }
            let context = ModelContext(entries)
            guard entries.contains(where: { $0.storedMessage != nil }) else { return context }
            return ModelContext(try await cluster.blobs.loadingMessages(of: entries, at: context.usedIndices))
        } catch {
            throw error.retryableIfTimedOut
        }
    }
}
