import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// One page of the index that finds the sessions of a tenant that have subscribed to a notification.
///
/// The pages form a chain. Notifications and changes both enter at the first page and pass through all pages in the
/// same order. A notification therefore finds each session exactly once. An entry never moves to an earlier page,
/// because its notifications would then overtake those that are still passing through the chain.
struct SubscriptionIndex: BuiltInGrain, Codable {
    static let type = PublishNotification.grainType
    static let access = AccessPolicy<Self>.closed
    /// The encoded size of the entries at which a page is full, in bytes. It bounds the work of one turn.
    private static let pageSize = 96 << 10
    /// The size up to which the entries of a full page may grow. Beyond it, a changed entry moves to a later page.
    private static let maximumPageSize = 512 << 10
    /// The number of entries at which a page is full. One turn must be able to send the largest notification to all of
    /// them, and escaping can make a notification several times larger than its limits.
    private static let maximumEntries = 128

    /// The union of a session's subscriptions. The session makes the exact check.
    struct Entry: Codable, Sendable {
        var topics: Set<String>
        var subscriber: Subscriber
    }

    private struct StoredEntry: Codable, Sendable {
        var entry: Entry
        var size: Int
    }

    private var entries: [String: StoredEntry] = [:]
    private var hasNextPage = false

    /// Replaces or removes the entry of a session.
    struct Update: GrainCommand {
        typealias Reply = NoReply
        var session: String
        var entry: Entry?
        /// Whether this page or a later one has an entry for the session.
        var isStored: Bool
    }

    /// Asks whether the tenant may have a subscription to a topic.
    struct HasSubscribers: GrainQuery {
        typealias Reply = Bool
        var topic: String
    }

    static let handlers = Handlers<Self> {
        Command(PublishNotification.self) { page, publish, turn in
            let notification = publish.notification
            for (session, stored) in page.entries
            where stored.entry.topics.match(notification.topic) && stored.entry.subscriber.mayRead(notification) {
                try turn.tell(SessionGrain.Receive(notification: notification), to: SessionGrain.type, key: session)
            }
            if page.hasNextPage { try turn.tell(publish, to: type, key: keyOfPage(after: turn.key)) }
            return NoReply()
        }
        Command(Update.self) { page, update, turn in
            var update = update
            let wasHere = page.entries.removeValue(forKey: update.session) != nil
            update.isStored = update.isStored && !wasHere
            let size = page.entries.values.reduce(0) { $0 + $1.size }
            let hasRoom = wasHere ? size < maximumPageSize : size < pageSize && page.entries.count < maximumEntries
            if let entry = update.entry, !update.isStored, hasRoom {
                page.entries[update.session] = StoredEntry(entry: entry, size: try MessageCoding.encode(update).count)
            } else if update.isStored && page.hasNextPage || !update.isStored && update.entry != nil {
                // A later page has the old entry, or this page has no room for the new one.
                page.hasNextPage = true
                try turn.tell(update, to: type, key: keyOfPage(after: turn.key))
            }
            return NoReply()
        }
        Query(HasSubscribers.self) { page, query in
            page.hasNextPage || page.entries.values.contains { $0.entry.topics.match(query.topic) }
        }
    }

    private static func keyOfPage(after key: String) -> String {
        "subscriptions/\((key.split(separator: "/").last.flatMap { Int($0) } ?? 0) + 1)"
    }
}

extension OrchestraClient {
    /// Returns whether a tenant may have a subscription to `workflow.completed`.
    func hasCompletionSubscribers(in tenant: Tenant) async throws(OrchestraError) -> Bool {
        try await grain(SubscriptionIndex.self, key: tenant.key(PublishNotification.grainKey))
            .query(SubscriptionIndex.HasSubscribers(topic: NotificationEvent.BuiltInTopic.workflowCompleted.rawValue))
            .value
    }
}
