import Foundation
public import OrchestraCore
public import OrchestraGrains
package import OrchestraKernel
public import OrchestraModels
public import OrchestraWorkflows

extension OrchestraClient {
    /// Returns a reference to a conversation with an agent, and starts the conversation if it does not exist.
    ///
    /// ```swift
    /// let chat = try await cluster.conversation("chat-7", with: "desk")
    /// print(try await chat.send("Where is my order 17?"))
    /// ```
    ///
    /// - Parameters:
    ///   - id: The conversation's id, with 1 to 512 bytes.
    ///   - agent: The agent's name. An agent that was created from a closure receives each message without the history.
    ///   - isShared: Pass `true` to join a conversation that another user has started, whichever agent it has. That
    ///     user can read your messages. The default is `false`.
    /// - Returns: A reference that sends messages to the conversation.
    /// - Throws: `OrchestraError` with `conflict` if the id belongs to a conversation with another agent or of another
    ///   user, and `isShared` is `false`.
    public func conversation(
        _ id: String, with agent: String, isShared: Bool = false
    ) async throws(OrchestraError) -> ConversationReference {
        do {
            _ = try await start(Conversation(with: agent), id: id)
        } catch {
            guard isShared, error.code == .conflict else { throw error }
        }
        // The run is read before its owner is checked, so that the reference cannot be bound to an unchecked run.
        let workflow = try grain(WorkflowGrain.self, key: id)
        let runID = try await workflow.query(GetRunID()).value
        let status = try await workflow.query(GetStatus(requiring: .change)).value
        guard status.workflow == Conversation.name, isShared || status.acceptsRepeatedStart(from: caller) else {
            throw OrchestraError(
                .conflict, "The id \"\(id)\" belongs to another workflow or user.", nextStep: "Choose another id.")
        }
        return ConversationReference(id: workflow.id.key, runID: runID, cluster: self)
    }
}

/// An event that occurs while an agent answers a message.
public enum ConversationEvent: Sendable, Hashable {
    /// The next chunk of the response's text.
    case text(String)
    /// The next chunk of the model's reasoning. Only a listener that asks for reasoning receives it.
    case reasoning(String)
    /// The response is starting again, for example because a worker crashed or a connection failed. Discard the text
    /// that was streamed for it.
    case restarted
    /// The agent is calling these tools. Some calls may wait for approval.
    case calling([ToolCall])
    /// A complete message was added to the transcript. It comes from the user, the agent or a tool. The message of a
    /// tool has its `toolOutcome`.
    case message(ChatMessage)
    /// The agent is delayed for the given reason, such as an unavailable model. The step is being retried.
    case delayed(String)
    /// The agent, or an agent or team that works for it, is waiting for an approval. Respond with
    /// `OrchestraClient.submitApproval(_:_:timeout:)`. The request also appears among the pending approvals.
    case approvalRequested(ApprovalRequest)
    /// An event of the team member with the given name: its text, reasoning, restarts, tool calls or messages.
    ///
    /// Members can work at the same time, so group the events by `workflowID`, which identifies one answer. An
    /// assistant message without tool calls completes that answer. The approval requests and delays of members arrive
    /// as ordinary events.
    indirect case member(String, workflowID: String, ConversationEvent)
}

/// A reference to a long-running conversation with an agent.
///
/// It sends only to the conversation for which it was made. If that conversation is deleted or expires, a later one
/// with the same id does not receive its messages. The methods then throw `OrchestraError` with `notFound`, or with
/// `conflict` if the caller can see the later one.
///
/// ```swift
/// let chat = try await cluster.conversation("chat-7", with: "desk")
/// let answer = try await chat.send("Where is order 17?") { event in
///     if case .text(let chunk) = event { print(chunk, terminator: "") }
/// }
/// ```
public struct ConversationReference: Sendable {
    /// The conversation's id, which is also the id of its workflow.
    public let id: String
    /// An opaque value that distinguishes the conversation from earlier and later ones with the same id.
    public let runID: String
    let cluster: OrchestraClient

    package init(id: String, runID: String, cluster: OrchestraClient) {
        self.id = id
        self.runID = runID
        self.cluster = cluster
    }

    /// Sends a message and waits for the answer. The agent answers messages one at a time.
    ///
    /// - Parameters:
    ///   - text: The message's text.
    ///   - attachments: The images and files that accompany the text, up to 100 MiB each. The default is none.
    ///   - messageID: An id of 1 to 128 characters that makes the call idempotent. If you send the same id again, for
    ///     example after a timeout or from another process, the call waits for the same answer and adds no message. The
    ///     default is a new id.
    ///   - ifBusy: What happens if the agent is still answering an earlier message. By default, this message waits.
    ///   - timeout: The maximum time to wait. The agent continues to work after a timeout. The default is 5 minutes.
    ///   - includesReasoning: Whether events include the model's reasoning. The default is `false`.
    ///   - onEvent: A closure that receives events in order until the answer is complete. If it throws an error, the
    ///     call stops waiting. The default is none.
    /// - Returns: The agent's answer.
    /// - Throws: `OrchestraError` with `agentFailed` if the agent cannot answer, `deadlineExceeded` after the timeout,
    ///   or `conflict` if the id was used for another message, `ifBusy` rejects the message, or the conversation has
    ///   ended. If a later message interrupts the answer, the code is `agentFailed` and the cause is `interrupted`.
    ///   Storing an attachment can fail with `tooLarge`, `quotaExceeded`, `notFound` or `unavailable`. Errors from
    ///   `onEvent` are rethrown.
    public func send(
        _ text: String, attachments: [Attachment] = [], messageID: String? = nil, ifBusy: BusyPolicy = .queue,
        timeout: Duration = .seconds(300),
        includesReasoning: Bool = false,
        onEvent: (@Sendable (ConversationEvent) async throws -> Void)? = nil
    ) async throws -> String {
        var stored: [Attachment] = []
        for attachment in attachments { stored.append(try await cluster.blobs(of: id).store(attachment)) }
        return try await answer(
            to: text, stored, as: messageID, ifBusy: ifBusy, timeout: timeout, includesReasoning: includesReasoning,
            onEvent: onEvent
        ).text
    }

    /// Sends a message whose attachments are already stored, and returns the answer and the token usage.
    package func answer(
        to text: String, _ attachments: [Attachment], as message: String?, ifBusy: BusyPolicy, timeout time: Duration,
        includesReasoning: Bool,
        onEvent: (@Sendable (ConversationEvent) async throws -> Void)?
    ) async throws -> (text: String, usage: TokenUsage) {
        let end = ContinuousClock.now + time
        let chosen = try message.map(MessageID.init)
        let name = chosen?.text ?? UUID().uuidString.lowercased()
        let listener = try ConversationListener(
            cluster, id, until: end, includesReasoning: includesReasoning, onEvent: onEvent)
        try await listener.subscribe()
        let count = try await listener.entryCount()
        let progress = message == nil ? .new : try await progress(of: text, attachments, as: name, amongFirst: count)
        switch progress {
        case .new:
            let incoming = Conversation.IncomingMessage(
                id: name, text: text, attachments: attachments.isEmpty ? nil : attachments)
            try await deliver(incoming, deduplicatedBy: chosen, ifBusy: ifBusy)
        case .received: break
        case .answered(let known):
            return (try known.answer(), known.usage ?? TokenUsage(inputTokens: 0, outputTokens: 0))
        }
        let (entry, usage) = try await cluster.whileRunning(id, listener: listener) {
            try await listener.answer(to: name, from: count)
        }
        return (try entry.answer(), usage)
    }

    /// Sends a message, and returns when it is stored. The agent answers it in the background.
    ///
    /// To get the answer later, pass the same message and id to
    /// ``send(_:attachments:messageID:ifBusy:timeout:includesReasoning:onEvent:)``.
    ///
    /// - Parameters:
    ///   - text: The message's text.
    ///   - attachments: The images and files that accompany the text, up to 100 MiB each. The default is none.
    ///   - name: An id of 1 to 128 characters that makes the call idempotent.
    ///   - ifBusy: What happens if the agent is still answering an earlier message. By default, this message waits.
    /// - Throws: `OrchestraError` with `conflict` if the id was used for another message, `ifBusy` rejects the message,
    ///   or the conversation has ended.
    public func post(
        _ text: String, attachments: [Attachment] = [], messageID name: String, ifBusy: BusyPolicy = .queue
    ) async throws(OrchestraError) {
        let chosen = try MessageID(name)
        var stored: [Attachment] = []
        for attachment in attachments { stored.append(try await cluster.blobs(of: id).store(attachment)) }
        let workflow = try cluster.grain(WorkflowGrain.self, key: id)
        let count = try await workflow.elements(of: ConversationEntry.list, limit: 1).page.count
        guard case .new = try await progress(of: text, stored, as: name, amongFirst: count) else { return }
        let incoming = Conversation.IncomingMessage(id: name, text: text, attachments: stored.isEmpty ? nil : stored)
        try await deliver(incoming, deduplicatedBy: chosen, ifBusy: ifBusy)
    }

    private enum MessageProgress {
        case new
        case received
        case answered(ConversationEntry)
    }

    /// Looks for a message in the transcript. The request id alone cannot detect a duplicate, because it expires after
    /// a day.
    private func progress(
        of text: String, _ attachments: [Attachment], as name: String, amongFirst count: Int
    ) async throws(OrchestraError) -> MessageProgress {
        let entries = try await cluster.conversationEntries(count, in: id)
        try await checkRun()
        guard
            let index = entries.firstIndex(where: { $0.replyTo == name })
                ?? entries.firstIndex(where: { $0.asInput?.messageID == name })
        else { return .new }
        let pair = [entries[...index].last { $0.asInput != nil }, entries[index]].compactMap(\.self)
        let loaded = try await cluster.blobs(of: id).loadingMessages(of: pair, limit: .max)
        guard loaded[0].message == .user(text, attachments: attachments) else {
            throw OrchestraError(
                .conflict, "The message id \"\(name)\" was already used for another message.",
                nextStep: "Use a unique id for each message.")
        }
        return entries[index].replyTo == name ? .answered(loaded[loaded.count - 1]) : .received
    }

    /// Checks that the earlier reads came from this conversation, and not from a later one with its id.
    private func checkRun() async throws(OrchestraError) {
        try await cluster.grain(WorkflowGrain.self, key: id).checkRun(is: runID)
    }

    private func deliver(
        _ incoming: Conversation.IncomingMessage, deduplicatedBy chosen: MessageID?, ifBusy: BusyPolicy
    ) async throws(OrchestraError) {
        try incoming.checkSize()
        let workflow = try cluster.grain(WorkflowGrain.self, key: id)
        var signal = DeliverSignal("message", text: try await cluster.blobs(of: id).offload(Payload(incoming)))
        signal.ifBusy = ifBusy == .queue ? nil : ifBusy
        signal.runID = runID
        _ = try await workflow.send(signal, requestID: chosen?.requestID(inRun: runID))
    }

    /// Returns the conversation's messages so far, without the agent's instructions.
    ///
    /// - Parameter includesReasoning: Whether the messages include the model's reasoning. The default is `false`.
    /// - Throws: `OrchestraError` if the conversation has been removed, or if its transcript cannot be read.
    public func messages(includesReasoning: Bool = false) async throws(OrchestraError) -> [ChatMessage] {
        let messages = try await cluster.transcript(in: id, includesReasoning: includesReasoning).messages
        try await checkRun()
        return messages
    }
}

extension OrchestraClient {
    /// Returns the messages of a conversation, or of a workflow that runs a team. A team member's message has its name.
    ///
    /// - Parameter id: The id of the conversation or the workflow.
    /// - Throws: `OrchestraError` with `notFound` if it does not exist or the caller may not read it.
    public func transcript(of id: String) async throws(OrchestraError) -> [ChatMessage] {
        // The transcript of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await grain(WorkflowGrain.self, key: id).query(GetStatus())
        return try await transcript(in: id).messages
    }

    /// Returns the messages, the total token usage and the middleware decisions of a conversation. All are empty if the
    /// conversation does not exist.
    ///
    /// - Parameter largeMessageBytes: The maximum total size of the messages that are loaded from the blob store.
    package func transcript(
        in id: String, includesReasoning: Bool = false, largeMessageBytes: Int = TenantBlobs.maximumSize
    ) async throws(OrchestraError) -> (messages: [ChatMessage], usage: TokenUsage, decisions: [MiddlewareDecision]) {
        let count = try await grain(WorkflowGrain.self, key: id).elements(of: ConversationEntry.list, limit: 1).page
            .count
        let entries = try await blobs(of: grain(WorkflowGrain.self, key: id).id.key).loadingMessages(
            of: conversationEntries(count, in: id), limit: largeMessageBytes)
        let usage = entries.reduce(nil as TokenUsage?) { $0 + $1.usage }
        return (
            entries.compactMap { $0.visibleMessage(includesReasoning: includesReasoning) },
            usage ?? TokenUsage(inputTokens: 0, outputTokens: 0), entries.flatMap(\.decisions)
        )
    }

    /// Starts a conversation that answers one message, and reports its events until the answer is complete.
    ///
    /// - Parameters:
    ///   - conversation: A conversation that has an input.
    ///   - id: The workflow's id. A second call with the same id and input receives the same answer.
    ///   - time: The maximum time to wait.
    ///   - lifetime: The time after which the conversation is discarded, or `nil` to keep it.
    ///   - requesters: The users who have contributed to the history, if it was copied from another conversation.
    ///   - includesReasoning: Whether events include the model's reasoning.
    ///   - isLive: Whether events are reported as they happen. Otherwise they are reported after the answer.
    ///   - onEvent: A closure that receives the events in order.
    /// - Returns: The token usage of the answer.
    /// - Throws: ``OrchestraError``, or any error from `onEvent`.
    package func answer(
        _ conversation: Conversation, id: String, timeout time: Duration, lifetime: Duration? = nil,
        requesters: Set<String>? = nil, includesReasoning: Bool = false, isLive: Bool = true,
        onEvent: @escaping @Sendable (ConversationEvent) async throws -> Void
    ) async throws -> TokenUsage {
        let listener = try ConversationListener(
            self, id, until: .now + time, includesReasoning: includesReasoning, onEvent: onEvent)
        if isLive { try await listener.subscribe() }
        let workflow = try await start(
            conversation, id: id, at: nil, lifetime: lifetime, requesters: requesters, timeout: .seconds(10))
        // Skip the history and the input, because the caller already has them.
        let first = conversation.sanitizedHistory.count + 1
        let answer =
            if isLive {
                try await whileRunning(id, listener: listener) {
                    Optional(try await listener.answer(to: id, from: first))
                }
            } else {
                try await listener.answerAfterEnd(to: id, from: first)
            }
        guard let (entry, usage) = answer else {
            _ = try await workflow.result()
            throw OrchestraError(.internalError, "The conversation \"\(id)\" has completed without an answer.")
        }
        _ = try entry.answer()
        return usage
    }

    /// Runs an operation that waits for a listener's answer, for as long as the conversation is running.
    ///
    /// - Throws: ``OrchestraError`` if the operation fails, or if the conversation fails or is cancelled first.
    fileprivate func whileRunning<Value: Sendable>(
        _ id: String, listener: ConversationListener, _ wait: @escaping @Sendable () async throws -> Value
    ) async throws -> Value {
        let workflow = try workflow(Conversation.self, id: id)
        let readers = listener.readers.union([.workflowEnd])
        return try await ListenerScope.run(readers: readers, reportsEvents: listener.reportsEvents) {
            try await withThrowingTaskGroup(of: Value?.self, returning: Value.self) { group in
                defer { group.cancelAll() }
                group.addTask { try await wait() }
                group.addTask {
                    try await ListenerScope.read(as: .workflowEnd) {
                        // Keep waiting while the conversation is suspended, because it answers after it is resumed.
                        for try await _ in workflow.changes {}
                        _ = try await workflow.result()
                    }
                    return nil
                }
                for try await value in group { if let value { return value } }
                throw CancellationError()
            }
        }
    }
}

extension ConversationEntry {
    fileprivate func answer() throws(OrchestraError) -> String {
        if let failure = asFailure { throw failure.error }
        return message?.content ?? ""
    }
}
