public import OrchestraCore

/// An event that is delivered to the users and groups who have subscribed to its topic.
///
/// Workflows, grains and tools publish notifications with `notify(_:title:data:to:)`. Orchestra publishes the topics
/// that start with `approval.`, `workflow.`, `budget.` and `deletion.`.
public struct NotificationEvent: Codable, Sendable, Hashable {
    /// The topics that Orchestra publishes.
    package enum BuiltInTopic: String, CaseIterable {
        case approvalRequested = "approval.requested"
        case approvalEscalated = "approval.escalated"
        case approvalDecided = "approval.decided"
        case approvalWithdrawn = "approval.withdrawn"
        case workflowCompleted = "workflow.completed"
        case workflowFailed = "workflow.failed"
        case workflowCancelled = "workflow.cancelled"
        case workflowSuspended = "workflow.suspended"
        case budgetNearlySpent = "budget.nearly_spent"
        case workflowDeleted = "deletion.workflow"
        case userDeleted = "deletion.user"
        case tenantDeleted = "deletion.tenant"

        /// Returns whether a topic or pattern has the same first component as a built-in topic.
        package static func reserves(_ topic: String) -> Bool {
            ["approval.", "workflow.", "budget.", "deletion."].contains(where: topic.hasPrefix)
        }
    }

    static let maximumTitleSize = 1_000
    private static let maximumDataSize = 16 << 10

    /// The notification's id. It is the same for all subscribers.
    public internal(set) var id = ""
    /// The topic, such as `approval.requested`.
    public let topic: String
    /// A one-line description for people.
    public private(set) var title: String
    /// The time at which the notification was published.
    public internal(set) var timestamp = Timestamp(millisecondsSinceEpoch: 0)
    package var audience: NotificationAudience
    /// The data as JSON text. Grains pass it on without parsing it.
    private var encodedData: String

    /// The details of the event.
    public var data: JSONValue { (try? JSONValue(parsing: encodedData)) ?? .null }

    package init(_ topic: BuiltInTopic, title: String, data: some APIValue, to audience: NotificationAudience) {
        assert(type(of: data) == topic.dataType, "The OpenAPI document states another type for \(topic).")
        self.topic = topic.rawValue
        self.title = title.truncated(toBytes: NotificationEvent.maximumTitleSize)
        encodedData = data.json.jsonText
        self.audience = audience
    }

    /// Creates a notification with a topic of the application.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for an invalid or reserved topic, or with `tooLarge`.
    package init(
        applicationTopic topic: String, title: String, data: some Encodable, to audience: NotificationAudience
    ) throws(OrchestraError) {
        guard NotificationEvent.isValid(topic: topic), !BuiltInTopic.reserves(topic) else {
            throw OrchestraError(
                .invalidArgument, "\"\(topic.prefix(100))\" is not a valid notification topic.",
                nextStep: "Use 1 to 100 of the characters A-Z a-z 0-9 . _ -. "
                    + "The prefixes approval., workflow., budget. and deletion. are reserved.")
        }
        self.topic = topic
        self.title = title.truncated(toBytes: NotificationEvent.maximumTitleSize)
        self.audience = audience
        encodedData = try Payload.json(data).text
        let size = (audience.users + audience.groups).reduce(encodedData.utf8.count) { $0 + $1.utf8.count + 3 }
        guard size <= NotificationEvent.maximumDataSize else {
            throw OrchestraError(
                .tooLarge,
                "The notification's data and audience have \(size) bytes, "
                    + "and the limit is \(NotificationEvent.maximumDataSize).",
                nextStep: "Send an id with which the subscriber can fetch the data.")
        }
    }

    /// The workflow from which a built-in notification may quote user data, such as the details of an approval request.
    package var quotedWorkflow: String? {
        let quotes = (topic.hasPrefix("approval.") || topic.hasPrefix("workflow.")) && !announcesDeletion
        return quotes && topic != BuiltInTopic.workflowCompleted.rawValue ? data["workflowId"]?.stringValue : nil
    }

    /// Whether the notification tells subscribers about a deletion. It quotes no user data, and is not erased.
    package var announcesDeletion: Bool {
        topic == BuiltInTopic.workflowDeleted.rawValue
            || (topic == BuiltInTopic.approvalWithdrawn.rawValue && data["isDeleted"] == true)
    }

    static let deletedTitle = "(Deleted.)"

    /// Removes the title and the data.
    package mutating func redact() {
        title = NotificationEvent.deletedTitle
        encodedData = "{}"
        audience.owner = nil
    }

    package static func isValid(topic: String) -> Bool {
        (1...100).contains(topic.utf8.count)
            && topic.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-".contains($0)) }
    }
}

/// The users who may receive a notification. The audience is always limited to the publisher's tenant.
///
/// A user in the audience receives the notification only after subscribing to its topic.
public struct NotificationAudience: Codable, Sendable, Hashable {
    /// The owner id of the user on whose behalf the work runs.
    package var owner: String?
    /// Whether ``owner`` is set to the identity of the publishing turn.
    var isOwnedByPublisher = false
    /// Whether the audience includes the owner and the users who can read all workflows.
    package var includesReaders = false
    /// For an approval request, the groups to which the readers are limited.
    package var approvers: [String]?
    package var users: [String] = []
    package var groups: [String] = []
    package var includesEveryone = false

    /// The user on whose behalf the work runs, and the users who can read all workflows of the tenant.
    public static let readers = NotificationAudience(isOwnedByPublisher: true, includesReaders: true)
    /// All users of the tenant.
    public static let everyone = NotificationAudience(includesEveryone: true)

    /// Returns the readers of a built-in notification. Its turn may run as another user, such as an approver.
    package static func readers(owner: String?, approvers: [String]? = nil) -> NotificationAudience {
        NotificationAudience(owner: owner, includesReaders: true, approvers: approvers)
    }

    /// Returns this audience with another owner in the place of the publisher, if it includes the publisher.
    package func replacingPublisher(with owner: String?) -> NotificationAudience {
        guard isOwnedByPublisher else { return self }
        var audience = self
        audience.isOwnedByPublisher = false
        audience.owner = owner
        return audience
    }

    /// Returns an audience of individual users.
    ///
    /// - Parameter names: The names of the users, as in `Caller.user`.
    public static func users(_ names: [String]) -> NotificationAudience { NotificationAudience(users: names) }

    /// Returns an audience of groups and their members.
    ///
    /// - Parameter names: The names of the groups, as in `Caller.groups`.
    public static func groups(_ names: [String]) -> NotificationAudience { NotificationAudience(groups: names) }
}
