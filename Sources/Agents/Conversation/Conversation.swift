package import OrchestraCore
import OrchestraGrains
import OrchestraKernel
public import OrchestraModels
public import OrchestraWorkflows

/// The built-in workflow in which an agent responds to messages and calls tools.
///
/// With an ``input``, the workflow completes with the agent's answer. Without one, it runs indefinitely and answers
/// messages in order. Use `OrchestraClient.conversation(_:with:isShared:)` to send them. A conversation that never
/// receives a message ends after one year.
///
/// ```swift
/// let run = try await cluster.start(Conversation(with: "desk", input: "Where is order 17?"))
/// print(try await run.result())
/// ```
///
/// Each model request and each tool call is a step that has its own timeout and appears in the web UI. After a step's
/// result is journaled, the step is not run or paid for again, even after a crash. A tool call that requires approval
/// waits for it. Tool calls from the same model response run concurrently.
public struct Conversation: Workflow, InternalProperties {
    /// The name under which every cluster registers this workflow.
    public static let name = "conversation"
    package static let internalProperties: Set<String> = [
        "successor", "retry", "timeout", "storedInput", "origin", "summary",
    ]
    /// The timeout of each model request and tool call. It includes time during which the server is unavailable.
    private static let stepTimeout = Duration.hours(1)

    /// The agent's name.
    public var agent: String
    /// The message to answer, or `nil` for a conversation that waits for messages.
    public var input: String?
    /// The images and files that accompany the input.
    public var attachments: [Attachment]?
    /// The messages that precede the input.
    public var history: [ChatMessage]?
    /// The target of the latest handoff, or `nil` if the original agent is active.
    var successor: String?
    /// Limits for the answer to ``input``. They can only lower the agent's own limits.
    public var limits: AgentLimits?
    /// The retry policy for model requests and tool calls, unless it is the default.
    var retry: RetryPolicy?
    /// The timeout of the step that runs this conversation. It raises the timeout of model requests and tool calls.
    var timeout: Duration?
    /// A reference that takes the place of an input that is too large for a record.
    var storedInput: String?
    /// The message that the conversation works on, or `nil` if that is its own input.
    var origin: Origin?
    /// The overview of the earlier turns, for conversation lists.
    var summary: ConversationOverview?

    /// Creates a conversation with an agent.
    ///
    /// - Parameters:
    ///   - agent: The agent's name. An agent that was created from a closure receives the message as its input, and its
    ///     output is the answer.
    ///   - input: The message to answer. By default, the conversation waits for messages.
    ///   - attachments: The images and files that accompany the input. The default is none.
    ///   - history: Earlier messages from another source. System and developer messages are treated as user messages,
    ///     and tool calls and results are dropped. The default is none.
    public init(
        with agent: String, input: String? = nil, attachments: [Attachment]? = nil, history: [ChatMessage]? = nil
    ) {
        self.agent = agent
        self.input = input
        self.attachments = attachments
        self.history = history
    }

    /// The history that the model receives. A caller must not be able to inject instructions or tool results.
    var sanitizedHistory: [ChatMessage] {
        (history ?? []).compactMap { message in
            let isAgent = message.role == .assistant
            if message.role == .tool || isAgent && message.content.isEmpty { return nil }
            let parts = message.parts.filter { $0.text != nil || !isAgent && $0.attachment != nil }
            return ChatMessage(isAgent ? .assistant : .user, parts: parts, name: message.name)
        }
    }

    /// The name of the agent that answers the next message.
    var activeAgent: String { successor ?? agent }

    /// A user message that the conversation must answer.
    struct IncomingMessage: Codable, Sendable {
        var id: String
        var text: String
        var attachments: [Attachment]?

        /// Throws `invalidArgument` if the message has too many attachments.
        func checkSize() throws(OrchestraError) { try Conversation.check(attachmentCount: attachments?.count ?? 0) }
    }

    /// The maximum number of attachments of one message.
    package static let maximumAttachments = 100

    package static func check(attachmentCount count: Int) throws(OrchestraError) {
        guard count > maximumAttachments else { return }
        throw OrchestraError(
            .invalidArgument, "A message can have at most \(maximumAttachments) attachments, but this one has \(count)."
        )
    }

    /// Answers the input or, if there is none, waits for the next message and answers it.
    public func run(_ context: WorkflowContext) async throws -> String {
        if let text = try storedInput.map(context.resolve) ?? input {
            var turn = ConversationTurn(
                conversation: self, message: IncomingMessage(id: context.id, text: text, attachments: attachments),
                context: context)
            return try await turn.answer().content
        }
        let incoming: IncomingMessage
        do {
            incoming = try await context.message("message", as: IncomingMessage.self)
            try incoming.checkSize()
        } catch let error as OrchestraError {
            // The signal was not a valid message, or no message arrived for a year. Keep the earlier messages.
            let count = try await context.write([ConversationEntry](), step: "remember")
            if error.code == .stepTimedOut, count == 0 { return "" }
            try await context.continueAsNew(with: self)
        }
        var next = Conversation(with: agent)
        var turn = ConversationTurn(conversation: self, message: incoming, context: context)
        do {
            _ = try await turn.answer()
            next.successor = turn.conversation.activeAgent == agent ? nil : turn.conversation.activeAgent
        } catch  where error is OrchestraError || error is StepInterrupted {
            next.successor = successor
        }
        next.summary = turn.overview
        try await context.continueAsNew(with: next)
    }

    /// Runs a task on a worker as one step, and returns the reply.
    ///
    /// - Parameter handler: The name of the task handler. The default is the active agent.
    func execute<Work: ConversationTask>(
        _ task: Work, on handler: String? = nil, step: String, context: WorkflowContext
    ) async throws -> Work.Reply {
        try Work.decode(await output(of: task, on: handler, step: step, context: context))
    }

    /// Runs a task like ``execute(_:on:step:context:)``, but returns the output without decoding it.
    func output<Work: ConversationTask>(
        of task: Work, on handler: String?, step: String, context: WorkflowContext
    ) async throws -> TaskOutput {
        try await context.executeTask(
            Work.kind, on: handler ?? activeAgent, input: MessageCoding.text(task), step: step,
            timeout: max(timeout ?? .zero, Conversation.stepTimeout), retry: retry)
    }
}

extension ToolLoop {
    /// Creates the loop that enforces an agent's limits for one message.
    init(_ limits: AgentLimits) {
        self.init(
            FunctionChoice(
                .auto, maximumRounds: limits.maxTurns, maximumCalls: limits.maxToolCalls,
                maxTokens: limits.maxTokens))
    }
}

extension Conversation: DelegatingWorkflow {
    package var target: WorkflowTarget { .agent(agent) }
}

extension Conversation: SealedWorkflow {}
