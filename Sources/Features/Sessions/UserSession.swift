public import OrchestraCore
package import OrchestraGrains
public import OrchestraWorkflows

/// The subscriptions, notification inbox, conversations and linked identities of one user.
///
/// A gateway extension gets a session from `GatewayUser.session`, and a test from `TestCluster.session(of:)`.
///
/// ```swift
/// try await session.subscribe(to: ["approval.*"], id: "approvals")
/// let page = try await session.notifications(after: cursor, waitingUpTo: .seconds(30))
/// ```
public struct UserSession: Sendable {
    /// A conversation that the user has started.
    public struct ConversationSummary: Codable, Sendable, Hashable {
        /// The conversation's id.
        public let id: String
        /// The name of the agent.
        public let agent: String
        /// The time at which the conversation was started.
        public let startedAt: Timestamp
    }

    /// A notification in the inbox.
    public struct InboxEntry: Sendable, Hashable {
        /// The position in the inbox, from 1.
        public let sequence: Int
        /// The notification.
        public let notification: NotificationEvent
        /// Whether the notification has been marked as read.
        public let isRead: Bool
        let webhooks: [String]
    }

    /// Consecutive notifications of the inbox, without those that the caller may not read.
    public struct InboxPage: Sendable {
        /// The notifications, oldest first.
        public let entries: [InboxEntry]
        /// The value to pass as `after` to get the next page.
        public let cursor: Int
        /// Whether the inbox already has notifications after the cursor.
        public let hasMore: Bool
        /// The number of notifications before this page that were deleted because the inbox was full.
        public let missedCount: Int
    }

    /// A client that acts as the user.
    let cluster: OrchestraClient
    var caller: Caller { cluster.caller }
    let grain: GrainReference<SessionGrain>
    private let group: String?

    /// Creates a reference to the session of a caller, or of one of the caller's groups.
    ///
    /// - Parameter cluster: A client that acts as the user. The silo refuses its calls to another group's session.
    package init(group: String? = nil, cluster: OrchestraClient) throws(OrchestraError) {
        self.cluster = cluster.acrossTenants
        self.group = group
        grain = try self.cluster.grain(SessionGrain.self, key: SessionGrain.key(of: cluster.caller, group: group))
    }

    /// Returns the 100 conversations that the user has started most recently, newest first.
    ///
    /// - Throws: `OrchestraError` if the cluster is unavailable.
    public func conversations() async throws(OrchestraError) -> [ConversationSummary] {
        try await grain.query(SessionGrain.Read()).value.conversations
    }

    /// Returns the session's representation in the HTTP API.
    package func describe() async throws(OrchestraError) -> API.Session {
        let stored = try await grain.query(SessionGrain.Read()).value
        var session = API.Session(
            tenant: caller.tenant, subscriptions: stored.subscriptions.map { API.Subscription($0) },
            inbox: API.Session.Inbox(unread: stored.inbox.unreadCount, lastSequence: stored.inbox.last))
        if let group {
            session.group = group
        } else {
            session.user = caller.user
            session.groups = caller.groups.sorted()
            session.identities = stored.identities
            session.conversations = stored.conversations
        }
        return session
    }

    // MARK: Subscriptions

    /// Adds the notifications of some topics to the inbox from now on, if the user may read them.
    ///
    /// - Parameters:
    ///   - topics: 1 to 20 topics or patterns, such as `approval.requested`, `order.*` and `*`.
    ///   - id: A name for the subscription. It replaces an earlier subscription with the same name.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid topic, or with `quotaExceeded` if the user has
    ///   20 subscriptions.
    public func subscribe(to topics: [String], id: String) async throws(OrchestraError) {
        _ = try await subscribe(to: topics, url: nil, id: id, replaces: true)
    }

    /// Creates a subscription, with a webhook if `url` is set. The caller must have checked the URL.
    package func subscribe(
        to topics: [String], url: String?, id: String, replaces: Bool
    ) async throws(OrchestraError) -> Subscription {
        try Subscription.check(topics: topics)
        let subscription = Subscription(
            id: id, topics: topics, webhook: url.map(Webhook.init), subscriber: subscriber,
            grant: try await Grant(issuedBy: cluster), createdAt: .now)
        return try await waitUntilActive(
            grain.send(SessionGrain.Subscribe(subscription: subscription, replaces: replaces)))
    }

    /// Deletes a subscription, and stops its pending deliveries.
    ///
    /// - Parameter id: The subscription's name.
    /// - Throws: `OrchestraError` with `notFound` if there is no such subscription.
    public func unsubscribe(id: String) async throws(OrchestraError) {
        _ = try await grain.send(SessionGrain.Unsubscribe(id: id))
    }

    /// Enables a subscription, and makes it depend on the caller's current credential.
    package func renew(subscription id: String) async throws(OrchestraError) -> Subscription {
        let renew = SessionGrain.Renew(id: id, subscriber: subscriber, grant: try await Grant(issuedBy: cluster))
        return try await waitUntilActive(grain.send(renew))
    }

    func subscription(_ id: String) async throws(OrchestraError) -> Subscription {
        guard let found = try await grain.query(SessionGrain.ReadSubscription(id: id)).value else {
            throw Subscription.notFound(id)
        }
        return found
    }

    var subscriber: Subscriber {
        group.map { Subscriber(group: $0, createdBy: Subscriber(caller)) } ?? Subscriber(caller)
    }

    /// Waits until no silo can still assume that completions have no subscriber. See ``SessionObserver``.
    private func waitUntilActive(_ subscription: Subscription) async throws(OrchestraError) -> Subscription {
        guard subscription.topics.match(NotificationEvent.BuiltInTopic.workflowCompleted.rawValue) else {
            return subscription
        }
        // The index receives the subscription a few milliseconds after the session. This is not a long poll, because
        // that would not end if the subscription is deleted in between.
        let deadline = cluster.clock.now + .seconds(10)
        // The query reveals only whether the user's own tenant has such a subscription.
        while try await !cluster.asApplication.hasCompletionSubscribers(in: Tenant(owning: grain.id.key)) {
            guard cluster.clock.now < deadline, !Task.isCancelled else {
                throw OrchestraError(
                    .deadlineExceeded, "The subscription is stored, but it has not taken effect yet.",
                    nextStep: "Repeat the request with the same idempotency key, or list the subscriptions.")
            }
            try? await Task.sleep(for: .milliseconds(25))
        }
        // Wait until every silo's cache entry has expired. Cancellation ends the wait, but the subscription is stored.
        try? await Task.sleep(for: SessionObserver.cacheLifetime)
        return subscription
    }

    // MARK: Inbox

    /// Returns notifications from the inbox, which keeps at least the latest 2,000.
    ///
    /// - Parameters:
    ///   - cursor: The sequence number after which the page starts. The default is 0, the start of the inbox.
    ///   - limit: The maximum number of notifications. The default is 100.
    ///   - timeout: The time to wait if there is no notification after the cursor. The default is zero.
    /// - Returns: The page. It is empty if the timeout has passed.
    /// - Throws: `OrchestraError` with `invalidArgument` if the cursor is negative or beyond the end of the inbox.
    public func notifications(
        after cursor: Int = 0, limit: Int = 100, waitingUpTo timeout: Duration = .zero
    ) async throws(OrchestraError) -> InboxPage {
        let inbox = try await inbox(after: cursor, waitingUpTo: timeout)
        guard (0...inbox.last).contains(cursor) else {
            throw OrchestraError(
                .invalidArgument, "\(cursor) is not a cursor of this inbox.",
                nextStep: "Use a sequence number from 0 to \(inbox.last).")
        }
        let start = max(cursor + 1, inbox.first)
        var stored: [Inbox.Entry] = []
        if start <= inbox.last {
            let (list, index) = Inbox.place(of: start)
            stored = try await grain.elements(of: list, from: index, limit: max(limit, 1)).page.elements
            // The list was reused between the two queries, so the start of the inbox has moved.
            if stored.first?.sequence != start {
                return InboxPage(entries: [], cursor: cursor, hasMore: true, missedCount: 0)
            }
        }
        let reader = Subscriber(caller)
        let end = stored.last?.sequence ?? cursor
        // Several credentials share a session, so the one that reads can have fewer rights than the one that
        // subscribed.
        let entries = stored.filter { reader.mayRead($0.notification) }.map {
            InboxEntry(
                sequence: $0.sequence, notification: $0.notification, isRead: inbox.isRead($0.sequence),
                webhooks: $0.webhooks)
        }
        return InboxPage(entries: entries, cursor: end, hasMore: end < inbox.last, missedCount: start - cursor - 1)
    }

    private func inbox(after cursor: Int, waitingUpTo timeout: Duration) async throws(OrchestraError) -> Inbox {
        if timeout > .zero {
            do throws(OrchestraError) {
                return try await grain.query(SessionGrain.ReadInbox(waitsAfter: cursor), timeout: timeout).value
            } catch {
                guard error.code == .deadlineExceeded else { throw error }
            }
        }
        return try await grain.query(SessionGrain.ReadInbox()).value
    }

    /// Marks notifications as read.
    ///
    /// - Parameters:
    ///   - sequences: The sequence numbers of individual notifications. The default is none.
    ///   - last: The sequence number up to which all notifications are marked. The default is 0.
    /// - Returns: The number of unread notifications.
    /// - Throws: `OrchestraError` if the cluster is unavailable.
    @discardableResult
    public func markRead(_ sequences: [Int] = [], through last: Int = 0) async throws(OrchestraError) -> Int {
        try await grain.send(SessionGrain.MarkRead(through: last, sequences: sequences))
    }
}
