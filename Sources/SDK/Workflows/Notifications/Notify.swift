package import OrchestraCore
public import OrchestraGrains
import OrchestraRecords

/// The command that passes a notification to the subscription index of its tenant.
package struct PublishNotification: GrainCommand {
    package typealias Reply = NoReply
    package static let name = "Publish"
    package static let grainType: GrainType = "subscription-index"
    /// The key of the index's first page, without the tenant's prefix.
    package static let grainKey = "subscriptions/0"

    package var notification: NotificationEvent
}

extension Turn {
    /// Publishes a notification in the turn's transaction.
    ///
    /// - Parameters:
    ///   - topic: The topic, with 1 to 100 of the characters `A-Z a-z 0-9 . _ -`, such as `order.shipped`.
    ///   - title: A one-line description for people. It is truncated to 1,000 bytes.
    ///   - data: The details, up to 16 KiB of JSON. The default is an empty object.
    ///   - audience: The users who may receive it. The default is ``NotificationAudience/readers``.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid or reserved topic, or with `tooLarge`.
    public mutating func notify(
        _ topic: String, title: String, data: some Encodable = [String: String](),
        to audience: NotificationAudience = .readers
    ) throws {
        try publish(NotificationEvent(applicationTopic: topic, title: title, data: data, to: audience))
    }

    /// Gives a notification its id and time, and publishes it to the subscribers in this grain's tenant.
    package mutating func publish(_ notification: NotificationEvent) throws {
        var notification = notification
        let position = "\(now.millisecondsSinceEpoch).\(sequence).\(inputIndex).\(outputs.outgoing.count)"
        notification.id = "ntf_" + shortDigest(of: grain.description, position)
        notification.timestamp = now
        if notification.audience.isOwnedByPublisher { notification.audience.owner = identity.ownerID }
        // Deliveries belong to the subscribers, so they must not inherit the publisher's identity.
        let publisher = exchange(&identity, with: .anonymous)
        defer { identity = publisher }
        // A deleted tenant has no subscribers, so that notification goes to those who belong to no tenant.
        try tell(
            PublishNotification(notification: notification), to: PublishNotification.grainType,
            key: PublishNotification.grainKey,
            acrossTenants: notification.topic == NotificationEvent.BuiltInTopic.tenantDeleted.rawValue)
    }
}

extension WorkflowContext {
    /// Publishes a notification in the transaction that journals the step. It is published exactly once.
    ///
    /// ```swift
    /// try await context.notify("order.shipped", title: "Order \(id) has shipped.", data: parcel, step: "notify")
    /// ```
    ///
    /// - Parameters:
    ///   - topic: The topic, with 1 to 100 of the characters `A-Z a-z 0-9 . _ -`.
    ///   - title: A one-line description for people. It is truncated to 1,000 bytes.
    ///   - data: The details, up to 16 KiB of JSON. The default is an empty object.
    ///   - audience: The users who may receive it. The default is ``NotificationAudience/readers``.
    ///   - step: The step's name.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid or reserved topic, or with `tooLarge`.
    public func notify(
        _ topic: String, title: String, data: some Encodable = [String: String](),
        to audience: NotificationAudience = .readers, step: String
    ) async throws {
        try await publish(
            [NotificationEvent(applicationTopic: topic, title: title, data: data, to: audience)], step: step)
    }

    /// Publishes notifications in one step.
    package func publish(_ notifications: [NotificationEvent], step: String) async throws {
        let target = Set(notifications.map(\.topic)).sorted().joined(separator: ", ")
        // The journal has only a digest, because the workflow's readers may not be in the audience.
        let digest = StepRequest.digest(of: try CanonicalJSON.encode(notifications))
        _ = try await perform(
            StepCommand(
                // A deployment may reword a notification, so only forks and resets compare it.
                StepRequest(step, kind: .message, target: target, input: digest), isSame: { _ in true },
                act: { turn, _ in
                    for notification in notifications { try turn.publish(notification) }
                    return ""
                }))
    }
}
