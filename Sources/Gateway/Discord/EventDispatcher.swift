import Logging
import OrchestraCore
import OrchestraGateway
import Synchronization

/// Runs the bot for one term of leadership: it stores Discord's events and handles each of them in its own task.
///
/// An event is stored before the session's sequence number advances, and removed only after it was handled. Handling
/// is idempotent, so the next leader simply handles the pending events again.
final class EventDispatcher: Sendable {
    /// The number of one user's messages that can wait for an answer. It keeps that user from using up the total.
    private static let maximumMessagesPerUser = 100
    /// The number of pending events above which messages are ignored. Button presses are always accepted, because they
    /// let waiting messages finish.
    private static let maximumPendingEvents = 20_000
    /// The number of a sender's unfinished events from which the dispatcher no longer looks up their channels.
    private static let maximumLookupsPerUser = 3
    private static let threadTypes: [JSONValue?] = [10, 11, 12]

    /// An event that is ready to be handled.
    private struct Work: Sendable {
        var event: DiscordEvent
        /// Whether an earlier leader may have handled a part of it.
        var isRecovered = false
        /// For an interaction, whether Discord has accepted the deferred response.
        var isAcknowledged = false
    }

    private let bot: Bot
    private let answers: MessageHandler
    private let channels = KeyedSerialQueue()
    /// The sender of each event that this leader is handling, keyed by the event's id.
    private let active = Mutex<[String: String]>([:])
    /// Whether each recently seen channel is a thread.
    private let isThread = Mutex<[String: Bool]>([:])

    init(_ bot: Bot) {
        self.bot = bot
        answers = MessageHandler(bot: bot)
    }

    func run() async throws {
        let state = try await bot.send(BotState.TakeOver(term: bot.leadership.term), to: BotState.self, BotState.key)
        let dispatches = DispatchBuffer()
        try await withThrowingDiscardingTaskGroup { group in
            // Subscribe first, so that the requests of the first messages are not missed.
            for feed in try await ApprovalFeed.all(bot, cursors: state.cursors) {
                group.addTask { try await feed.run() }
            }
            group.addTask {
                // A failure in the group cancels this task but not the loop below, so this task ends the loop.
                defer { dispatches.finish() }
                try await DiscordConnection(self.bot, resuming: state.session, into: dispatches).run()
            }
            for id in state.pending {
                guard let event = try await bot.query(EventRecord.Read(), of: EventRecord.self, id) else {
                    try await bot.send(BotState.Remove(event: id), to: BotState.self, BotState.key)
                    continue
                }
                group.addTask(operation: enqueue(Work(event: event, isRecovered: true, isAcknowledged: true)))
            }
            var application: String?
            for await _ in dispatches.arrivals {
                let batch = dispatches.takeBatch()
                for work in try await store(batch) { group.addTask(operation: enqueue(work)) }
                if let id = batch.last?.session.applicationID, id != application {
                    application = id
                    group.addTask { try await SlashCommands.register(for: id, self.bot) }
                }
            }
        }
        try Task.checkCancellation()
    }

    /// Makes the relevant events of a batch durable, and returns those that are new.
    private func store(_ batch: [DiscordConnection.Dispatch]) async throws -> [Work] {
        guard let session = batch.last?.session else { return [] }
        var events: [DiscordEvent] = []
        for dispatch in batch {
            guard let event = try await event(for: dispatch, after: events),
                active.withLock({ $0[event.id] == nil }), !events.contains(where: { $0.id == event.id })
            else { continue }
            events.append(event)
        }
        let new = try await withThrowingTaskGroup(of: (Int, Work?).self) { group in
            for (index, event) in events.enumerated() { group.addTask { (index, try await self.store(event)) } }
            return try await group.reduce(into: []) { $0.append($1) }.sorted { $0.0 < $1.0 }.compactMap(\.1)
        }
        let advance = BotState.Advance(term: bot.leadership.term, session: session, events: new.map(\.event.id))
        try await bot.send(advance, to: BotState.self, BotState.key)
        return new
    }

    private func store(_ event: DiscordEvent) async throws -> Work? {
        guard try await bot.send(EventRecord.Store(event: event), to: EventRecord.self, event.id) else { return nil }
        guard case .interaction(let interaction) = event else { return Work(event: event) }
        return Work(event: event, isAcknowledged: try await InteractionHandler(interaction, bot).acknowledge())
    }

    /// Returns the event for a dispatch, or `nil` if the bot ignores it.
    ///
    /// - Parameter earlier: The preceding events of the same batch.
    private func event(for dispatch: DiscordConnection.Dispatch, after earlier: [DiscordEvent]) async throws
        -> DiscordEvent?
    {
        if dispatch.name == "INTERACTION_CREATE" { return Interaction(dispatch.data).map(DiscordEvent.interaction) }
        guard dispatch.name == "MESSAGE_CREATE",
            var message = IncomingMessage(dispatch.data, botID: dispatch.session.botID),
            bot.settings.place(ofServer: message.sender.server) != nil
        else { return nil }
        let senders = active.withLock { Array($0.values) } + earlier.map(\.sender.id)
        let unfinishedCount = senders.count { $0 == message.sender.id }
        if message.sender.server != nil {
            // The bot joins a thread only if it is mentioned there, or if it has opened the thread.
            let isJoined = channels.length(of: message.channel) > 0 || earlier.contains { $0.id == message.channel }
            if !isJoined,
                try await bot.query(ChannelState.Read(), of: ChannelState.self, message.channel).binding == nil
            {
                guard message.mentionsBot else { return nil }
                message.opensThread = try await !isThread(message.channel, sendersUnfinishedCount: unfinishedCount)
            }
        }
        guard senders.count < EventDispatcher.maximumPendingEvents,
            unfinishedCount < EventDispatcher.maximumMessagesPerUser
        else {
            bot.logger.warning(
                "Ignoring a message, because too many wait for an answer", metadata: ["channel": "\(message.channel)"])
            return nil
        }
        return .message(message)
    }

    private func isThread(_ channel: String, sendersUnfinishedCount: Int) async throws -> Bool {
        if let known = isThread.withLock({ $0[channel] }) { return known }
        // All events wait for the lookup, so a flood gets none, and it is not retried. The handler corrects a wrong guess.
        guard sendersUnfinishedCount < EventDispatcher.maximumLookupsPerUser else { return false }
        var answer = false
        try await bot.attempt("read a channel") {
            let json = try await bot.api.send("GET /channels/{}", channel, until: .now)
            answer = EventDispatcher.threadTypes.contains(json["type"])
            isThread.withLock { cache in
                if cache.count >= 10_000 { cache = [:] }
                cache[channel] = answer
            }
        }
        return answer
    }

    /// Queues an event behind the earlier messages of its channel, and returns the operation that handles it.
    private func enqueue(_ work: Work) -> @Sendable @concurrent () async throws -> Void {
        let id = work.event.id
        active.withLock { $0[id] = work.event.sender.id }
        let queue = if case .message(let message) = work.event { message.answerChannel } else { "interaction \(id)" }
        let ticket = channels.ticket(for: queue)
        return { [self] in
            try await ticket.run {
                try await bot.attempt("handle an event") {
                    switch work.event {
                    case .message(let message): try await answers.answer(message, isRecovered: work.isRecovered)
                    case .interaction(let interaction):
                        try await InteractionHandler(interaction, bot).respond(isAcknowledged: work.isAcknowledged)
                    }
                }
                // An operation that was cancelled can fail with any error, and must be left to the next leader.
                try Task.checkCancellation()
                try await bot.send(EventRecord.Finish(), to: EventRecord.self, id)
            }
            try await bot.send(BotState.Remove(event: id), to: BotState.self, BotState.key)
            active.withLock { $0[id] = nil }
        }
    }
}

/// The events that have arrived and are not stored yet. Storing them in batches keeps up with a busy bot.
final class DispatchBuffer: Sendable {
    private static let capacity = 10_000
    private static let batchSize = 100

    /// Yields whenever there may be events to take.
    let arrivals: AsyncStream<Void>
    private let signal: AsyncStream<Void>.Continuation
    private let dispatches = Mutex<[DiscordConnection.Dispatch]>([])

    init() {
        let channel = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
        arrivals = channel.stream
        signal = channel.continuation
    }

    /// Adds an event, or returns `false` if the buffer is full.
    func append(_ dispatch: DiscordConnection.Dispatch) -> Bool {
        defer { signal.yield() }
        return dispatches.withLock { dispatches in
            guard dispatches.count < DispatchBuffer.capacity else { return false }
            dispatches.append(dispatch)
            return true
        }
    }

    func finish() { signal.finish() }

    func takeBatch() -> [DiscordConnection.Dispatch] {
        dispatches.withLock { dispatches in
            let batch = Array(dispatches.prefix(DispatchBuffer.batchSize))
            dispatches.removeFirst(batch.count)
            if !dispatches.isEmpty { signal.yield() }
            return batch
        }
    }
}
