public import OrchestraCore
public import OrchestraWorkflows
import Synchronization

extension ToolContext {
    /// Publishes a notification in the transaction that records the tool's result.
    ///
    /// If the tool throws an error or its worker crashes, the notification is discarded. A tool with a side effect
    /// publishes it once for each effect. Call this method in `reconcile` too, if a recovered effect needs the
    /// notification.
    ///
    /// - Parameters:
    ///   - topic: The topic, with 1 to 100 of the characters `A-Z a-z 0-9 . _ -`, such as `refund.paid`.
    ///   - title: A one-line description for people. It is truncated to 1,000 bytes.
    ///   - data: The details, up to 16 KiB of JSON. The default is an empty object.
    ///   - audience: The users who may receive it. The default is `NotificationAudience.readers`.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid or reserved topic, or with `tooLarge` for too
    ///   much data or more than 16 notifications in one call.
    public func notify(
        _ topic: String, title: String, data: some Encodable = [String: String](),
        to audience: NotificationAudience = .readers
    ) throws(OrchestraError) {
        try notifications.append(NotificationEvent(applicationTopic: topic, title: title, data: data, to: audience))
    }
}

/// The notifications that a tool has requested and that have not been committed yet.
final class PendingNotifications: Sendable {
    private static let maximumCount = 16

    private let notifications = Mutex<[NotificationEvent]>([])

    func append(_ notification: NotificationEvent) throws(OrchestraError) {
        try notifications.withLock { notifications throws(OrchestraError) in
            guard notifications.count < PendingNotifications.maximumCount else {
                throw OrchestraError(
                    .tooLarge, "A tool call can publish at most \(PendingNotifications.maximumCount) notifications.",
                    nextStep: "Give one notification a larger audience.")
            }
            notifications.append(notification)
        }
    }

    /// Removes and returns the notifications.
    func take() -> [NotificationEvent] { notifications.withLock { exchange(&$0, with: []) } }
}
