import OrchestraCore
import OrchestraGrains
import OrchestraModels

/// The values with which any gateway can resume a session of Discord's Gateway API.
struct DiscordSession: Codable, Sendable {
    var id: String
    var resumeURL: String
    var botID: String
    var applicationID: String
    /// The sequence number of the last event.
    var sequence: Int
}

/// The grain that holds the session and the ids of the events that have not been handled yet.
///
/// The session's sequence number advances in the same command that adds the events, so an event is always either
/// pending here or replayed by Discord.
struct BotState: Grain, Codable {
    static let type: GrainType = "discord-bot"
    static let key = "bot"

    private(set) var session: DiscordSession?
    /// The ids of the pending events, in the order in which they arrived.
    private(set) var pending: [String] = []
    /// The position in the inbox of each server's approval subscription.
    private(set) var cursors: [String: Int] = [:]
    private var term = 0

    /// Fences earlier leaders.
    struct TakeOver: GrainCommand {
        typealias Reply = BotState
        var term: Int
    }

    struct Advance: GrainCommand {
        typealias Reply = NoReply
        var term: Int
        var session: DiscordSession
        var events: [String]
    }

    struct Remove: GrainCommand {
        typealias Reply = NoReply
        var event: String
    }

    struct SetCursor: GrainCommand {
        typealias Reply = NoReply
        var name: String
        var cursor: Int
    }

    struct Read: GrainQuery {
        typealias Reply = BotState
    }

    static let handlers = Handlers<Self> {
        Command(TakeOver.self) { bot, takeOver, _ in
            try bot.fence(takeOver.term)
            return bot
        }
        Command(Advance.self) { bot, advance, _ in
            try bot.fence(advance.term)
            let known = Set(bot.pending)
            bot.pending += advance.events.filter { !known.contains($0) }
            bot.session = advance.session
            return NoReply()
        }
        Command(Remove.self) { bot, remove, _ in
            bot.pending.removeAll { $0 == remove.event }
            return NoReply()
        }
        Command(SetCursor.self) { bot, set, _ in
            bot.cursors[set.name] = set.cursor
            return NoReply()
        }
        Query(Read.self) { bot, _ in bot }
    }

    private mutating func fence(_ sender: Int) throws {
        guard sender >= term else { throw OrchestraError(.conflict, "Another gateway has taken over the Discord bot.") }
        term = sender
    }
}

/// The grain that stores one event until it is handled, and then deduplicates it for a day. Its key is the event's id.
struct EventRecord: Grain, Codable {
    static let type: GrainType = "discord-event"

    private var event: DiscordEvent?
    /// For a message, where it was sent. A link or `/continue` can rebind the channel before the message is answered.
    private var delivery: Delivery?
    private var isHandled = false

    struct Delivery: Codable, Sendable {
        var binding: ChannelState.Binding
        var tenant: String?
        var attachments: [Attachment]
    }

    struct RecordDelivery: GrainCommand {
        typealias Reply = NoReply
        var delivery: Delivery
    }

    struct ReadDelivery: GrainQuery {
        typealias Reply = Delivery?
    }

    struct Store: GrainCommand {
        /// Whether the event still needs to be handled.
        typealias Reply = Bool
        var event: DiscordEvent
    }

    struct Finish: GrainCommand {
        typealias Reply = NoReply
    }

    struct Read: GrainQuery {
        typealias Reply = DiscordEvent?
    }

    static let handlers = Handlers<Self> {
        Command(Store.self) { record, store, turn in
            guard !record.isHandled else { return false }
            record.event = store.event
            // The event never becomes pending if its gateway crashes now and the session cannot be resumed.
            try turn.schedule("expire", at: turn.now + .days(90))
            return true
        }
        Command(Finish.self) { record, _, turn in
            record.event = nil
            record.delivery = nil
            record.isHandled = true
            try turn.schedule("expire", at: turn.now + .days(1))
            return NoReply()
        }
        Command(RecordDelivery.self) { record, command, _ in
            if !record.isHandled { record.delivery = command.delivery }
            return NoReply()
        }
        Query(Read.self) { record, _ in record.event }
        Query(ReadDelivery.self) { record, _ in record.delivery }
        Reminder("expire") { _, turn in turn.deleteState() }
    }
}

/// The grain that connects a thread or a direct message channel to its conversation. Its key is the channel's id.
struct ChannelState: Grain, Codable {
    static let type: GrainType = "discord-channel"
    private static let retention = Duration.days(365)

    struct Binding: Codable, Sendable {
        /// The tenant of a thread, or the user of a direct message channel. If it changes, a new conversation begins.
        var owner: String
        var conversation: String
        var agent: String
        /// The conversation's run, once it has started. Other users can take part only in this run.
        var runID: String?
    }

    private(set) var binding: Binding?
    /// The id of the last user message that was answered.
    private(set) var lastAnswered: String?
    /// The id of the bot's last message in that answer.
    private(set) var lastAnswerPart: String?

    /// Returns an id for a channel's next conversation. It is random, so that no other user can take it first.
    static func newConversationID(in channel: String) -> String {
        "discord-\(channel)-\(digest("\(UInt64.random(in: 0 ... .max))"))"
    }

    /// Returns the channel for which ``newConversationID(in:)`` has made an id, or `nil` for any other id.
    static func channel(ofConversation id: String) -> String? {
        let parts = id.split(separator: "-")
        guard parts.count == 3, parts[0] == "discord", UInt64(parts[1]) != nil else { return nil }
        return String(parts[1])
    }

    /// Sets the conversation, unless the channel already has one for the same owner.
    struct Bind: GrainCommand {
        typealias Reply = Binding
        var binding: Binding
        var replacesCurrent = false
    }

    /// Records the run of a thread's conversation, unless the thread has another conversation by now.
    struct RecordRun: GrainCommand {
        typealias Reply = NoReply
        var conversation: String
        var runID: String
    }

    struct RecordAnswer: GrainCommand {
        typealias Reply = NoReply
        var message: String
        var lastPart: String?
    }

    struct Read: GrainQuery {
        typealias Reply = ChannelState
    }

    static let handlers = Handlers<Self> {
        Command(Bind.self) { channel, bind, turn in
            if let current = channel.binding, current.owner == bind.binding.owner, !bind.replacesCurrent {
                return current
            }
            channel.binding = bind.binding
            try turn.schedule("expire", at: turn.now + retention)
            return bind.binding
        }
        Command(RecordRun.self) { channel, run, _ in
            if channel.binding?.conversation == run.conversation { channel.binding?.runID = run.runID }
            return NoReply()
        }
        Command(RecordAnswer.self) { channel, answer, turn in
            channel.lastAnswered = answer.message
            channel.lastAnswerPart = answer.lastPart ?? channel.lastAnswerPart
            try turn.schedule("expire", at: turn.now + retention)
            return NoReply()
        }
        Query(Read.self) { channel, _ in channel }
        Reminder("expire") { _, turn in turn.deleteState() }
    }
}

/// The grain behind the buttons of one approval request on one server. Its key is in their `custom_id`.
struct ApprovalPrompt: Grain, Codable {
    static let type: GrainType = "discord-approval"

    struct Request: Codable, Sendable {
        var id: String
        var workflow: String
        var server: String?
        var title: String
        var details: String
        var isTruncated: Bool
        var approvers: String
        /// The time at which the request was made or escalated.
        var since: Timestamp
        var deadline: Timestamp
        /// For a request about an unknown outcome, the error that has left it unknown.
        var error: String?
        /// Whether a similar request was decided before a reset or a fork. Earlier builds did not store it.
        var hasPastDecisions: Bool?
    }

    struct Post: Codable, Sendable, Hashable {
        var channel: String
        var message: String
        var approvers: String
    }

    private(set) var request: Request?
    private(set) var posts: [Post] = []
    /// A channel in which a message may have been posted without being recorded, because its gateway crashed.
    private(set) var unconfirmedChannel: String?
    /// The line that replaces the buttons, once the request is decided.
    private(set) var outcome: String?

    struct Prepare: GrainCommand {
        /// The state before the command.
        typealias Reply = ApprovalPrompt
        var request: Request
        /// The channel in which the request is about to be posted.
        var channel: String
    }

    /// Records a posted message, a decision, or both.
    struct Record: GrainCommand {
        typealias Reply = ApprovalPrompt
        var post: Post?
        var outcome: String?
    }

    struct Read: GrainQuery {
        typealias Reply = ApprovalPrompt
    }

    static let handlers = Handlers<Self> {
        Command(Prepare.self) { prompt, prepare, turn in
            // A later workflow can reuse the id of a request.
            if let known = prompt.request, known.approvers == prepare.request.approvers,
                known.since != prepare.request.since
            {
                prompt = ApprovalPrompt()
            }
            if !prompt.posts.contains(where: { $0.approvers == prepare.request.approvers }) {
                prompt.unconfirmedChannel = prepare.channel
            }
            defer { prompt.request = prepare.request }
            try turn.schedule("expire", at: max(prepare.request.deadline, turn.now) + .days(30))
            return prompt
        }
        Command(Record.self) { prompt, record, turn in
            if let post = record.post, !prompt.posts.contains(post) { prompt.posts.append(post) }
            if record.post?.channel == prompt.unconfirmedChannel { prompt.unconfirmedChannel = nil }
            if prompt.outcome == nil, let outcome = record.outcome {
                prompt.outcome = outcome
                try turn.schedule("expire", at: turn.now + .hours(1))
            }
            return prompt
        }
        Query(Read.self) { prompt, _ in prompt }
        Reminder("expire") { _, turn in turn.deleteState() }
    }
}
