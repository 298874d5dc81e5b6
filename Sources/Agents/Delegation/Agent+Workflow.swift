import OrchestraCore
import OrchestraModels
public import OrchestraWorkflows
import Synchronization

extension Agent {
    /// Creates an agent that answers each message by running a workflow. Teams are agents of this kind.
    ///
    /// ```swift
    /// let debate = Agent("debate", workflow: Debate.self, helpers: [optimist, skeptic]) { Debate(request: $0) }
    /// ```
    ///
    /// The workflow's steps become steps of the conversation, so the workflow receives the conversation's signals. It
    /// must not continue as new, its flow control is ignored, and it must not use the step names `message`, `said`,
    /// `failure`, `(answer)` and `model N`.
    ///
    /// - Parameters:
    ///   - name: The agent's name, with 1 to 100 characters from `A-Z a-z 0-9 . _ -`.
    ///   - description: A description for people and models. The default is empty.
    ///   - type: The workflow's type, which is registered with this agent.
    ///   - helpers: The agents that the workflow uses. They are registered with this agent, but callers of a gateway
    ///     can reach only those that the application also lists. The default is none.
    ///   - workflow: A closure that returns the workflow for a message. It runs on a worker, and its result is
    ///     journaled.
    public init<W: Workflow>(
        _ name: String, description: String = "", workflow type: W.Type, helpers: [Agent] = [],
        make workflow: @escaping @Sendable (AgentRequest) async throws -> W
    ) where W.Output == String {
        let definition = WorkflowAgent(type: type, helpers: helpers) { request in
            WorkflowCall(name: W.name, version: W.version, input: try MessageCoding.text(await workflow(request)))
        }
        self.init(name, description: description, pool: .default, concurrency: nil, behavior: .workflow(definition))
    }

    /// The type of the workflow with which the agent answers, if it has one.
    package var workflow: (any Workflow.Type)? {
        guard case .workflow(let definition) = behavior else { return nil }
        return definition.type
    }

    /// The agents that are registered with this one, such as the members of a team.
    package var helpers: [Agent] {
        guard case .workflow(let definition) = behavior else { return [] }
        return definition.helpers
    }
}

/// The definition of an agent that answers by running a workflow.
struct WorkflowAgent: Sendable {
    let type: any Workflow.Type
    let helpers: [Agent]
    let makeCall: @Sendable (AgentRequest) async throws -> WorkflowCall
}

/// The workflow with which an agent answers one message.
struct WorkflowCall: Codable, Sendable {
    var name: String
    var version: Int
    /// The workflow's properties as JSON.
    var input: String
}

/// The state that the steps of a ``WorkflowCall`` share with their conversation.
final class WorkflowAnswer: Sendable {
    let origin: Origin
    private let callerLimits: AgentLimits?
    private let results = Mutex<(usage: TokenUsage?, citations: [Citation])>((nil, []))

    init(origin: Origin, limits: AgentLimits?) {
        self.origin = origin
        callerLimits = limits
    }

    /// The tokens that the subagents have used.
    var usage: TokenUsage? { results.withLock { $0.usage } }
    /// The passages that the subagents have cited.
    var citations: [Citation] { results.withLock { $0.citations } }
    /// The unused part of the limits that the conversation's caller has set.
    var limits: AgentLimits? { callerLimits?.remaining(after: usage) }

    func record(_ answer: AgentAnswer) {
        results.withLock { $0 = ($0.usage + answer.usage, $0.citations + answer.citations) }
    }
}

extension WorkflowContext {
    /// The answer that this workflow produces, or `nil` if it does not run as an agent.
    var answering: WorkflowAnswer? { hostServices?.answer }
}

extension ModelContext {
    /// The total size of the earlier messages that a workflow receives, in bytes. The latest take precedence.
    private static let maximumHistoryBytes = 200_000

    /// The current user message and the text messages before it.
    var agentRequest: AgentRequest {
        var spoken = messages.filter { $0.role == .user || $0.role == .assistant && !$0.content.isEmpty }
        // After a handoff, the previous agent's messages follow the user's message.
        let position = spoken.lastIndex { $0.role == .user } ?? spoken.endIndex
        let attachments = spoken.dropFirst(position).first?.attachments ?? []
        spoken.removeSubrange(position...)
        var history: [ChatMessage] = []
        var size: Int = 0
        for (message, previous) in zip(spoken, [nil] + spoken).reversed() {
            // A team's answer often repeats the message of its last member.
            if message.role == .assistant, message.name == nil, previous?.name != nil,
                previous?.content == message.content
            {
                continue
            }
            size += message.promptBytes
            guard size <= ModelContext.maximumHistoryBytes else { break }
            history.append(ChatMessage(message.role, message.content, name: message.name))
        }
        return AgentRequest(input, attachments: attachments, history: history.reversed())
    }
}
