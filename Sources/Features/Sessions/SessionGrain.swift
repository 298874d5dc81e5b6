import OrchestraCore
import OrchestraGrains
import OrchestraRecords
import OrchestraWorkflows

/// The grain that stores the session of one user or group. ``UserSession`` is its client.
struct SessionGrain: ErasableGrain, Codable {
    static let type: GrainType = "user-session"
    static let hasSeveralUsers = true
    static let options = GrainOptions(essentialCommands: [
        Unsubscribe.name, MarkRead.name, EraseData.name,
    ])
    static let groupPrefix = "group/"
    private static let maximumSubscriptions = 20
    private static let maximumConversations = 100
    private static let maximumIdentities = 100

    private(set) var identities: [String] = []
    private(set) var subscriptions: [Subscription] = []
    /// The latest conversations, newest first.
    private(set) var conversations: [UserSession.ConversationSummary] = []
    private(set) var inbox = Inbox()
    /// Whether the subscription index has an entry for this session.
    private var isIndexed = false
    /// The time at which the session first stored a conversation or a notification.
    private var firstUsedAt: Timestamp?

    var listing: GrainListing? { .erasable(at: firstUsedAt ?? Timestamp(millisecondsSinceEpoch: 0)) }

    static func key(of caller: Caller, group: String? = nil) -> String {
        caller.homeTenant.key(
            group.map { groupPrefix + shortDigest(of: $0) } ?? "user/\(shortDigest(of: caller.ownerID ?? ""))")
    }

    struct Subscribe: GrainCommand {
        typealias Reply = Subscription
        var subscription: Subscription
        /// Whether a different subscription with the same id is replaced. Otherwise it is a conflict.
        var replaces: Bool
    }

    struct Unsubscribe: GrainCommand {
        typealias Reply = NoReply
        var id: String
    }

    /// Enables a subscription under a new credential.
    struct Renew: GrainCommand {
        typealias Reply = Subscription
        var id: String
        var subscriber: Subscriber
        var grant: Grant
    }

    struct Disable: GrainCommand {
        typealias Reply = NoReply
        var id: String
        var reason: String
        /// If this is set, the subscription is disabled only if it still depends on this API key.
        var keyID: String?
        /// If this is set, the subscription is disabled only if it was not renewed with another grant.
        var grant: Grant?
    }

    struct RotateSecret: GrainCommand {
        typealias Reply = Subscription
        var id: String
        var secret: String
        var overlap: Duration
    }

    struct Receive: GrainCommand {
        typealias Reply = NoReply
        var notification: NotificationEvent
    }

    struct MarkRead: GrainCommand {
        /// The number of unread notifications.
        typealias Reply = Int
        var through: Int
        var sequences: [Int]
    }

    struct AddConversation: GrainCommand {
        typealias Reply = NoReply
        var conversation: UserSession.ConversationSummary
    }

    struct RemoveConversation: GrainCommand {
        typealias Reply = NoReply
        var id: String
    }

    struct SetIdentity: GrainCommand {
        typealias Reply = NoReply
        var identity: String
        var isLinked: Bool
    }

    struct Read: GrainQuery {
        typealias Reply = SessionGrain
    }

    struct ReadSubscription: GrainQuery {
        typealias Reply = Subscription?
        var id: String
    }

    struct ReadInbox: GrainQuery {
        typealias Reply = Inbox
        /// If this is the inbox's last sequence number, the query waits for the next notification.
        var waitsAfter: Int?
    }

    static let handlers = Handlers<Self> {
        Inbox.lists[0]
        Inbox.lists[1]
        Command(Subscribe.self) { session, subscribe, turn in try session.add(subscribe, &turn) }
        Command(Unsubscribe.self) { session, unsubscribe, turn in
            session.subscriptions.remove(at: try session.index(of: unsubscribe.id))
            try session.updateIndex(&turn)
            return NoReply()
        }
        Command(Renew.self) { session, renew, turn in
            try session.subscriptions[session.index(of: renew.id)].checkRenewal(with: renew.grant)
            return try session.change(renew.id, turn: &turn) {
                $0.subscriber = renew.subscriber
                $0.grant = renew.grant
                $0.disabledReason = nil
            }
        }
        Command(Disable.self) { session, disable, turn in
            let current = session.subscriptions.first { $0.id == disable.id }
            if let current, disable.keyID == nil || disable.keyID == current.grant.keyID,
                disable.grant == nil || disable.grant == current.grant
            {
                _ = try session.change(disable.id, turn: &turn) { $0.disabledReason = disable.reason }
            }
            return NoReply()
        }
        Command(RotateSecret.self) { session, rotate, turn in
            let index = try session.index(of: rotate.id)
            var webhook = try session.subscriptions[index].requiredWebhook()
            webhook.rotate(to: rotate.secret, overlap: rotate.overlap, now: turn.now)
            session.subscriptions[index].webhook = webhook
            return session.subscriptions[index]
        }
        Command(Receive.self) { session, receive, turn in
            try session.receive(receive.notification, &turn)
            return NoReply()
        }
        Command(MarkRead.self) { session, mark, _ in
            session.inbox.markRead(through: mark.through, mark.sequences)
            return session.inbox.unreadCount
        }
        Command(EraseData.self) { session, erasure, turn in
            try session.erase(erasure.source, &turn)
            return NoReply()
        }
        Command(RemoveConversation.self) { session, remove, _ in
            session.conversations.removeAll { $0.id == remove.id }
            return NoReply()
        }
        Command(AddConversation.self) { session, add, turn in
            session.firstUsedAt = session.firstUsedAt ?? turn.now
            let others = session.conversations.filter { $0.id != add.conversation.id }
            session.conversations = [add.conversation] + others.prefix(maximumConversations - 1)
            return NoReply()
        }
        Command(SetIdentity.self) { session, set, _ in
            let others = session.identities.filter { $0 != set.identity }
            guard !set.isLinked || others.count < maximumIdentities else {
                throw OrchestraError(
                    .quotaExceeded, "A user can link at most \(maximumIdentities) accounts.",
                    nextStep: "Unlink an account.")
            }
            session.identities = others + (set.isLinked ? [set.identity] : [])
            return NoReply()
        }
        Query(Read.self) { session, _, context in
            var shown = session
            shown.subscriptions = session.subscriptions.map { $0.shown(to: context.caller) }
            return shown
        }
        Query(ReadSubscription.self) { session, read, context in
            session.subscriptions.first { $0.id == read.id }?.shown(to: context.caller)
        }
        Query(ReadInbox.self) { session, read in
            guard read.waitsAfter != session.inbox.last else { throw QueryNotReady() }
            return session.inbox
        }
    }

    private mutating func receive(_ notification: NotificationEvent, _ turn: inout Turn) throws {
        let matching = subscriptions.filter {
            $0.inactiveReason(at: turn.now) == nil && $0.topics.match(notification.topic)
                && $0.subscriber.mayRead(notification)
        }
        guard !matching.isEmpty else { return }
        let webhooks = matching.filter { $0.webhook != nil }
        try inbox.append(notification, webhooks: webhooks.map(\.id), &turn)
        firstUsedAt = firstUsedAt ?? turn.now
        if let workflow = notification.quotedWorkflow { try turn.register(asDependentOf: workflow) }
        for subscription in webhooks {
            let delivery = WebhookDelivery(notification, to: subscription, of: turn.key)
            try turn.start(delivery, id: delivery.id)
        }
    }

    /// Removes notifications and their webhook deliveries, or the whole session.
    private mutating func erase(_ source: EraseData.Source, _ turn: inout Turn) throws {
        let erased = try inbox.redact(&turn) { notification in
            switch source {
            case .workflow(let id): notification.quotedWorkflow == id
            case .user(let owners):
                owners.contains { $0 == notification.audience.owner } && !notification.announcesDeletion
            case .everything: true
            }
        }
        // A replay can deliver a notification to a webhook that its entry does not list.
        let webhooks = subscriptions.filter { $0.webhook != nil }.map(\.id)
        for entry in erased {
            for subscription in Set(entry.webhooks).union(webhooks).sorted() {
                try turn.delete(internalWorkflow: WebhookDelivery.id(of: entry.notification, turn.key, subscription))
            }
        }
        if case .user(let owners) = source, subscriptions.contains(where: { $0.grant.isIssued(byAnyOf: owners) }) {
            subscriptions.removeAll { $0.grant.isIssued(byAnyOf: owners) }
            try updateIndex(&turn)
        }
        guard case .everything = source else { return }
        for identity in identities {
            try turn.tell(
                LinkedIdentity.Detach(session: turn.key), to: LinkedIdentity.type, key: shortDigest(of: identity),
                acrossTenants: true)
        }
        subscriptions = []
        if isIndexed { try updateIndex(&turn) }
        turn.deleteState()
    }

    private mutating func add(_ subscribe: Subscribe, _ turn: inout Turn) throws -> Subscription {
        let new = subscribe.subscription
        if !subscribe.replaces, let known = subscriptions.first(where: { $0.id == new.id }) {
            guard known.topics == new.topics, known.webhook?.url == new.webhook?.url else {
                throw OrchestraError(
                    .conflict, "The idempotency key was used for a different subscription.",
                    nextStep: "Use a new key.")
            }
            return known
        }
        subscriptions.removeAll { $0.id == new.id }
        guard subscriptions.count < SessionGrain.maximumSubscriptions else {
            throw OrchestraError(
                .quotaExceeded, "A user or group can have at most \(SessionGrain.maximumSubscriptions) subscriptions.",
                nextStep: "Delete a subscription, or use a pattern such as approval.*.")
        }
        subscriptions.append(new)
        try updateIndex(&turn)
        return new
    }

    private mutating func change(_ id: String, turn: inout Turn, body: (inout Subscription) -> Void) throws
        -> Subscription
    {
        let index = try index(of: id)
        body(&subscriptions[index])
        try updateIndex(&turn)
        return subscriptions[index]
    }

    private func index(of id: String) throws(OrchestraError) -> Int {
        guard let index = subscriptions.firstIndex(where: { $0.id == id }) else { throw Subscription.notFound(id) }
        return index
    }

    private mutating func updateIndex(_ turn: inout Turn) throws {
        let active = subscriptions.filter { $0.inactiveReason(at: turn.now) == nil }
        let entry = active.first.map { first in
            SubscriptionIndex.Entry(
                topics: Set(active.flatMap(\.topics)),
                subscriber: active.reduce(first.subscriber) { $0.union($1.subscriber) })
        }
        try turn.tell(
            SubscriptionIndex.Update(session: turn.key, entry: entry, isStored: isIndexed), to: SubscriptionIndex.type,
            key: PublishNotification.grainKey)
        isIndexed = entry != nil
    }
}

extension Subscription {
    static func notFound(_ id: String) -> OrchestraError {
        OrchestraError(
            .notFound, "There is no subscription \"\(id.prefix(100))\".",
            nextStep: "List the subscriptions to see their ids.")
    }

    func requiredWebhook() throws(OrchestraError) -> Webhook {
        guard let webhook else {
            throw OrchestraError(
                .conflict, "The subscription has no webhook.", nextStep: "Create a subscription with a URL.")
        }
        return webhook
    }
}
