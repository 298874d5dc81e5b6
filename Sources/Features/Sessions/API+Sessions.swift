package import OrchestraCore
package import OrchestraWorkflows

extension API {
    /// The session of a user or of a group. Only a user's session has the fields from `user` to `conversations`.
    package struct Session: APIValue {
        struct Inbox: APIValue {
            var unread: Int
            var lastSequence: Int
        }

        @Nullable var user: String?
        var groups: [String]?
        /// The linked accounts, such as those on Discord.
        var identities: [String]?
        var conversations: [UserSession.ConversationSummary]?
        var group: String?
        @Nullable var tenant: String?
        package var subscriptions: [Subscription]
        var inbox: Inbox

        init(tenant: String?, subscriptions: [Subscription], inbox: Inbox) {
            self.subscriptions = subscriptions
            self.inbox = inbox
            _user = .omitted
            self.tenant = tenant
        }
    }

    /// A subscription to notifications.
    package struct Subscription: APIValue {
        var id: String
        var topics: [String]
        /// The URL of the webhook.
        @Nullable var url: String?
        var createdAt: Timestamp
        @Nullable var expiresAt: Timestamp?
        var readsAllWorkflows: Bool
        @Nullable var disabledReason: String?
        /// The webhook's signing secret. Only the response that creates a secret has it.
        var secret: String?

        /// Describes a subscription without its secret.
        package init(_ subscription: OrchestraSessions.Subscription) {
            id = subscription.id
            topics = subscription.topics
            createdAt = subscription.createdAt
            readsAllWorkflows = subscription.subscriber.readsAllWorkflows
            url = subscription.webhook?.url
            expiresAt = subscription.grant.expiresAt
            disabledReason = subscription.inactiveReason(at: .now)
        }

        package init(revealingSecretOf subscription: OrchestraSessions.Subscription) {
            self.init(subscription)
            secret = subscription.webhook?.secret
        }
    }

    /// The delivery of one notification to a webhook.
    package struct Delivery: APIValue {
        enum Status: String, APIValue, CaseIterable {
            case pending, delivered, failed
            /// The record of the delivery has been deleted after its retention period.
            case unknown

            init(_ state: WebhookDelivery.Status.State?) {
                self =
                    switch state {
                    case .pending: .pending
                    case .delivered: .delivered
                    case .failed: .failed
                    case nil: .unknown
                    }
            }
        }

        var id: String
        var sequence: Int
        var notificationId: String
        /// The notification's topic.
        var type: String
        var status: Status
        var attempts: Int
        @Nullable var lastAttemptAt: Timestamp?
        @Nullable var nextAttemptAt: Timestamp?
        @Nullable var lastError: String?
    }
}

extension API.Notification {
    package init(_ entry: UserSession.InboxEntry) {
        self.init(entry.notification)
        sequence = entry.sequence
        isRead = entry.isRead
    }
}
