import OrchestraCore
public import OrchestraModels
public import OrchestraWorkflows

/// The child workflow in which an agent answers another agent or a team. It returns its token usage even if it fails.
struct SubagentCall: SealedWorkflow {
    /// The name that journals and the HTTP API use for this workflow.
    static let name = "consultation"
    static let isPublic = false

    var agent: String
    var request: AgentRequest
    var origin: Origin

    /// The conversation that answers the request.
    var conversation: Conversation {
        var conversation = Conversation(
            with: agent, input: request.input, attachments: request.attachments, history: request.history)
        conversation.limits = request.limits
        conversation.origin = origin
        return conversation
    }

    func run(_ context: WorkflowContext) async throws -> AgentAnswer {
        var turn = ConversationTurn(
            conversation: conversation,
            message: .init(id: context.id, text: request.input, attachments: request.attachments), context: context)
        var answer = AgentAnswer(agent: agent, text: "", citations: [], isFailure: false, workflowID: context.id)
        do {
            let message = try await turn.answer()
            answer.text = message.content
            answer.citations = message.citations
        } catch let error as OrchestraError {
            answer.text = error.message
            answer.isFailure = true
            answer.failureCause = error.causeCode
        }
        answer.usage = turn.usage
        return answer
    }
}

extension WorkflowContext {
    /// Asks an agent in a child workflow, and returns its answer or its failure together with the token usage.
    ///
    /// Use this method instead of `runAgent` to build a team of your own. The agent can receive a history, and
    /// listeners of this workflow's conversation receive its tokens and tool calls. To keep the answer in the
    /// transcript, pass it to ``addMessage(_:step:)``.
    ///
    /// - Parameters:
    ///   - agent: The agent's name.
    ///   - request: The message, its history and the limits for the answer.
    ///   - budget: A budget that is charged in addition to the agent's own. The default is none.
    ///   - isStreamed: Whether listeners receive the agent's events. The default is `true`.
    ///   - step: The step's name. The method also records a step named `STEP (ended)`.
    /// - Returns: The answer. Check ``AgentAnswer/isFailure``.
    /// - Throws: `CancellationError` if the workflow is cancelled, or `OrchestraError` with `childWorkflowFailed` if
    ///   the child workflow is cancelled on its own.
    public func callSubagent(
        _ agent: String, _ request: AgentRequest, budget: Budget? = nil, isStreamed: Bool = true, step: String
    ) async throws -> AgentAnswer {
        var request = request
        request.limits = request.limits?.within(answering?.limits) ?? answering?.limits
        let origin = (answering?.origin ?? Origin()).child(budget: budget, isFollowed: isStreamed)
        let child = SubagentCall(agent: agent, request: request, origin: origin)
        let firstEntry = child.conversation.sanitizedHistory.count + 1
        let answer = try await executeChildWorkflow(child, step: step) { id in
            let member = ConversationEntry.Member(
                name: agent, workflowID: id, stage: .started(firstEntry: firstEntry))
            return isStreamed ? ConversationEntry.member(member) : nil
        }
        answering?.record(answer)
        let member = ConversationEntry.Member(
            name: agent, workflowID: answer.workflowID, stage: .ended(usage: answer.usage))
        _ = try await write([ConversationEntry.member(member)], step: "\(step) (ended)")
        return answer
    }

    /// Adds an agent's answer to this workflow's transcript, under the agent's name.
    ///
    /// - Parameters:
    ///   - answer: The result of ``callSubagent(_:_:budget:isStreamed:step:)``. A failure is added as its reason.
    ///   - step: The step's name.
    public func addMessage(_ answer: AgentAnswer, step: String) async throws {
        var message = ChatMessage(.assistant, answer.isFailure ? "Error: \(answer.text)" : answer.text)
        message.citations = answer.citations
        try await add(message, from: answer.agent, workflowID: answer.workflowID, step: step)
    }

    /// Adds a message to this workflow's transcript. Listeners receive it as a `member` event.
    ///
    /// - Parameters:
    ///   - text: The message's text.
    ///   - speaker: The name of the agent or the person who wrote it.
    ///   - step: The step's name.
    public func addMessage(_ text: String, from speaker: String, step: String) async throws {
        try await add(.assistant(text), from: speaker, workflowID: id, step: step)
    }

    private func add(_ original: ChatMessage, from speaker: String, workflowID: String, step: String) async throws {
        var message = original
        message.name = speaker
        let member = ConversationEntry.Member(
            name: speaker, workflowID: workflowID, stage: .spoke(body: StoredMessage(message)))
        _ = try await write([ConversationEntry.member(member).offloaded(self)], step: step)
    }
}
