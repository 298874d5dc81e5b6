import OrchestraCore
import OrchestraSessions
import OrchestraWorkflows

extension API {
    /// One page of an inbox.
    struct Inbox: APIValue {
        var notifications: [Notification]
        /// The value of `after` for the next page.
        var cursor: Int
        var hasMore: Bool
        /// The number of notifications before this page that were deleted because the inbox was full.
        var missed: Int
    }

    /// One page of a webhook's deliveries. The other fields are those of ``Inbox``.
    struct DeliveryList: APIValue {
        var deliveries: [Delivery]
        var cursor: Int
        var hasMore: Bool
        var missed: Int
    }

    struct MarkReadRequest: APIRequest {
        private static let sequenceRange = 0...Double(1 << 50)

        /// The sequence numbers of individual notifications.
        var sequences: [Int]?
        /// The sequence number up to which all notifications are marked.
        var through: Int?

        static var constraints: [FieldConstraint] {
            [
                FieldConstraint(CodingKeys.sequences, .maximumCount(1_000), .each(.range(sequenceRange))),
                FieldConstraint(CodingKeys.through, .range(sequenceRange)),
            ]
        }
    }

    struct UnreadCount: APIValue {
        var unread: Int
    }

    struct SubscriptionList: APIValue {
        var subscriptions: [Subscription]
    }

    struct SubscribeRequest: APIRequest {
        /// Topics, or patterns such as `approval.*`.
        var topics: [String]
        /// The URL of a webhook. Without one, notifications go only to the inbox.
        var url: String?

        static var constraints: [FieldConstraint] {
            [
                FieldConstraint(
                    CodingKeys.topics, .notEmpty, .maximumCount(OrchestraSessions.Subscription.maximumTopics),
                    .each(.pattern(#"^(\*|[A-Za-z0-9._-]{1,100}(\.\*)?)$"#)))
            ]
        }
    }

    struct RotateSecretRequest: APIRequest {
        /// The time for which the old secret also signs deliveries. The default is a day.
        var overlapSeconds: Int?

        static var constraints: [FieldConstraint] {
            [FieldConstraint(CodingKeys.overlapSeconds, .range(0...7 * 86_400))]
        }
    }

    struct ReplayedDelivery: APIValue {
        var id: String
    }

    /// A one-time code that links an account to the caller.
    struct LinkCode: APIValue {
        var code: String
        var expiresAt: Timestamp
    }

    /// The numbers of a user's subscriptions and account links that have been deleted.
    struct Revocation: APIValue {
        var subscriptions: Int
        var identities: Int
    }
}
