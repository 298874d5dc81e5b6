import Logging
import OrchestraAgents
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows
import Synchronization

/// Sends a Discord message to its conversation, and streams the answer back. Every step is idempotent.
struct MessageHandler: Sendable {
    private static let editInterval = Duration.seconds(1)
    /// The length of one wait for an answer. A wait that times out is repeated, because an approval can take longer.
    private static let answerWaitInterval = Duration.days(60)
    /// The number of files of one tenant that are held in memory at a time.
    private static let concurrentDownloads = 4
    private static let threadExistsCode = 160_004
    private static let wrongChannelTypeCode = 50_024

    let bot: Bot
    private let downloads = KeyedSerialQueue()

    init(bot: Bot) { self.bot = bot }

    /// Answers a message.
    ///
    /// - Parameter isRecovered: Whether an earlier leader may have posted a part of the answer.
    func answer(_ message: IncomingMessage, isRecovered: Bool) async throws {
        let channel = message.answerChannel
        let state = try await bot.query(ChannelState.Read(), of: ChannelState.self, channel)
        guard state.lastAnswered != message.id else { return }
        let user: GatewayUser
        do {
            user = try await bot.user(for: message.sender)
        } catch let error as OrchestraError where error.code == .forbidden {
            _ = try await bot.api.post("Error: \(error.explanation)", to: message.channel, nonce: digest(message.id))
            return
        }
        let binding = try await bind(channel, for: user, isDirect: message.sender.server == nil)
        do {
            if message.opensThread { try await openThread(for: message) }
        } catch let refusal as DiscordAPI.Refusal where refusal.code == MessageHandler.wrongChannelTypeCode {
            // The channel cannot have threads, or it is a thread itself.
            var message = message
            message.opensThread = false
            return try await answer(message, isRecovered: isRecovered)
        }
        var messages = AnswerMessages(to: message, api: bot.api)
        if isRecovered {
            let botID = try await bot.query(BotState.Read(), of: BotState.self, BotState.key).session?.botID ?? ""
            try await messages.recover(after: state.lastAnswerPart, botID: botID)
        }
        let (drafts, continuation) = AsyncStream.makeStream(of: String.self, bufferingPolicy: .bufferingNewest(1))
        let draft = Draft(continuation)
        let initial = messages
        async let streamed = stream(drafts, of: draft, to: initial, in: channel)
        let text = try await text(answering: message, as: user, binding, draft)
        draft.finish()
        // An edit in progress must complete first, or it could overwrite the final text.
        messages = try await streamed
        try await bot.attempt("post an answer") { try await messages.show(text, isFinal: true) }
        try await bot.send(
            ChannelState.RecordAnswer(message: message.id, lastPart: messages.lastID), to: ChannelState.self, channel)
    }

    private func bind(
        _ channel: String, for user: GatewayUser, isDirect: Bool, replacesCurrent: Bool = false
    ) async throws -> ChannelState.Binding {
        let binding = ChannelState.Binding(
            for: user, isDirect: isDirect, conversation: ChannelState.newConversationID(in: channel),
            agent: bot.settings.agent)
        return try await bot.send(
            ChannelState.Bind(binding: binding, replacesCurrent: replacesCurrent), to: ChannelState.self, channel)
    }

    private func openThread(for message: IncomingMessage) async throws {
        let title = String(
            message.text.split(whereSeparator: \.isWhitespace).joined(separator: " ").unicodeScalars.prefix(50))
        do {
            try await bot.api.send(
                "POST /channels/{}/messages/{}/threads", message.channel, message.id,
                body: ["name": .string(title.isEmpty ? "Conversation" : title)])
        } catch let refusal as DiscordAPI.Refusal where refusal.code == MessageHandler.threadExistsCode {}
    }

    /// Shows the latest draft about once a second, until the answer is complete.
    private func stream(
        _ drafts: AsyncStream<String>, of draft: Draft, to messages: AnswerMessages, in channel: String
    ) async throws -> AnswerMessages {
        var messages = messages
        try await bot.attempt("stream an answer") {
            try await bot.api.send("POST /channels/{}/typing", channel, until: .now)
        }
        try await bot.attempt("stream an answer") {
            for await text in drafts where !draft.isFinished {
                try await messages.show(text, isFinal: false)
                await draft.waitForEnd(atMost: MessageHandler.editInterval)
            }
        }
        return messages
    }

    /// Returns the agent's answer, or an explanation if there is none.
    private func text(
        answering message: IncomingMessage, as user: GatewayUser, _ binding: ChannelState.Binding, _ draft: Draft
    ) async throws -> String {
        do {
            do {
                let earlier = try await bot.query(EventRecord.ReadDelivery(), of: EventRecord.self, message.id)
                guard earlier == nil || earlier?.tenant == user.caller.tenant else {
                    throw OrchestraError(
                        .forbidden, "Your account has moved to another tenant, so the answer cannot be shown here.",
                        nextStep: "The agent has received your message. Check its effects before you repeat it.")
                }
                return try await ask(
                    message, as: user, binding: earlier?.binding ?? binding, earlier: earlier, draft: draft)
            } catch let error as OrchestraError where error.code == .conflict {
                // The conversation has ended, for example because it was cancelled or deleted.
                let new = try await bind(
                    message.answerChannel, for: user, isDirect: message.sender.server == nil, replacesCurrent: true)
                return try await ask(message, as: user, binding: new, earlier: nil, draft: draft)
            }
        } catch let error as OrchestraError where error.code != .badConfiguration {
            try Task.checkCancellation()
            bot.logger.warning("Cannot answer a message", metadata: ["message": "\(message.id)", "error": "\(error)"])
            // The reason for an agent's failure can name internal servers.
            return error.code == .agentFailed
                ? "Error: The agent could not answer. Please try again." : "Error: \(error.explanation)"
        }
    }

    /// Sends a message to a conversation and waits for the answer.
    ///
    /// - Parameter earlier: The record of an earlier attempt. The message's id deduplicates only in that conversation.
    private func ask(
        _ message: IncomingMessage, as user: GatewayUser, binding: ChannelState.Binding,
        earlier: EventRecord.Delivery?, draft: Draft
    ) async throws -> String {
        let conversation = try await openConversation(of: binding, for: message, as: user)
        var attachments = earlier?.attachments ?? []
        if earlier == nil {
            for file in message.files { attachments.append(try await upload(file, as: user)) }
            var delivery = EventRecord.Delivery(binding: binding, tenant: user.caller.tenant, attachments: attachments)
            // Before a later attempt, the sender may link or unlink an account and then no longer be the owner.
            delivery.binding.runID = conversation.runID
            try await bot.send(EventRecord.RecordDelivery(delivery: delivery), to: EventRecord.self, message.id)
        }
        let answer = try await retryingOutages {
            draft.apply(.restarted)
            return try await conversation.send(
                message.text, attachments: attachments, messageID: "discord-\(message.id)",
                timeout: MessageHandler.answerWaitInterval
            ) { event in
                draft.apply(event)
                guard case .approvalRequested(let request) = event else { return }
                try await bot.attempt("post an approval request") {
                    try await ApprovalButtons(bot).offer(request, in: message)
                }
            }
        }
        return answer.trimmed.isEmpty ? "The agent's answer was empty." : answer
    }

    /// Joins the run that a binding names, or else opens a conversation that the user owns.
    private func openConversation(
        of binding: ChannelState.Binding, for message: IncomingMessage, as user: GatewayUser
    ) async throws -> ConversationReference {
        if let runID = binding.runID {
            return try await retryingOutages { try await user.joinConversation(binding.conversation, runID: runID) }
        }
        let conversation = try await retryingOutages {
            try await user.conversation(binding.conversation, with: binding.agent)
        }
        if message.sender.server != nil {
            let run = ChannelState.RecordRun(conversation: binding.conversation, runID: conversation.runID)
            try await bot.send(run, to: ChannelState.self, message.answerChannel)
        }
        return conversation
    }

    private func upload(_ file: IncomingMessage.File, as user: GatewayUser) async throws -> Attachment {
        let queues = (0..<MessageHandler.concurrentDownloads).map { "\(user.caller.tenant ?? "") \($0)" }
        let shortest = queues.min { downloads.length(of: $0) < downloads.length(of: $1) } ?? ""
        return try await downloads.ticket(for: shortest).run {
            let attachment = Attachment(
                data: try await bot.api.download(file), mediaType: file.mediaType, name: file.name)
            return try await retryingOutages { try await user.cluster.upload(attachment) }
        }
    }
}

extension ChannelState.Binding {
    init(for user: GatewayUser, isDirect: Bool, conversation: String, agent: String) {
        let caller = user.caller
        let owner = isDirect ? "\(caller.authentication?.rawValue ?? "") \(caller)" : caller.tenant ?? ""
        self.init(owner: owner, conversation: conversation, agent: agent)
    }
}

/// The text to show while an agent is answering.
private final class Draft: Sendable {
    private struct State {
        var text = ""
        var isFinished = false
        /// Ends the current call of `waitForEnd`.
        var wake: AsyncStream<Never>.Continuation?
    }

    private let updates: AsyncStream<String>.Continuation
    private let state = Mutex(State())

    init(_ updates: AsyncStream<String>.Continuation) { self.updates = updates }

    var isFinished: Bool { state.withLock { $0.isFinished } }

    func apply(_ event: ConversationEvent) {
        switch event {
        case .text(let chunk):
            updates.yield(
                state.withLock { state in
                    state.text += chunk
                    return state.text
                })
        // The messages keep their text until the next response replaces it.
        case .restarted, .message: state.withLock { $0.text = "" }
        case .approvalRequested: updates.yield("*Waiting for an approval…*")
        case .delayed: updates.yield("*The answer is delayed…*")
        // A thread shows which member of a team is working, and then the team's answer.
        case .member(let name, _, _): updates.yield("*\(name) is working…*")
        case .reasoning, .calling: break
        }
    }

    func finish() {
        state.withLock { state in
            state.isFinished = true
            state.wake?.finish()
        }
        updates.finish()
    }

    /// Waits until the answer is complete, or for the given time.
    func waitForEnd(atMost time: Duration) async {
        let (end, wake) = AsyncStream.makeStream(of: Never.self)
        state.withLock { if $0.isFinished { wake.finish() } else { $0.wake = wake } }
        await withTaskGroup(of: Void.self) { group in
            group.addTask { for await _ in end {} }
            group.addTask { try? await Task.sleep(for: time) }
            await group.next()
            group.cancelAll()
        }
    }
}
