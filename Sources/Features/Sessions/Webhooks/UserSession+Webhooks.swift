package import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// Rotates secrets, and lists and replays deliveries.
extension UserSession {
    /// Gives a webhook a new secret. Deliveries are also signed with the old one until `overlap` has passed.
    package func rotateSecret(
        of id: String, overlap: Duration, requestID: String?
    ) async throws(OrchestraError) -> Subscription {
        let rotate = SessionGrain.RotateSecret(id: id, secret: WebhookSignature.makeSecret(), overlap: overlap)
        return try await grain.send(rotate, requestID: requestID)
    }

    /// Returns the deliveries of the notifications on one page of the inbox, in their HTTP representation.
    package func deliveries(
        of id: String, after cursor: Int, limit: Int
    ) async throws -> (deliveries: [API.Delivery], page: InboxPage) {
        let subscription = try await subscription(id)
        _ = try subscription.requiredWebhook()
        let page = try await notifications(after: cursor, limit: limit)
        let entries = page.entries.filter { $0.webhooks.contains(id) }
        let deliveries = try await entries.fanOut(for: cluster.caller.homeTenant) { entry in
            try await describeDelivery(of: entry, to: subscription)
        }
        return (deliveries, page)
    }

    /// Sends a notification to a webhook again, under the same id. A pending delivery makes its next attempt now.
    ///
    /// - Returns: The delivery's id.
    package func replay(_ sequence: Int, to id: String) async throws(OrchestraError) -> String {
        let subscription = try await subscription(id)
        _ = try subscription.requiredWebhook()
        if let problem = subscription.inactiveReason(at: .now) {
            throw OrchestraError(.conflict, "The subscription is disabled. \(problem)", nextStep: "Renew it first.")
        }
        let last = try await grain.query(SessionGrain.ReadInbox()).value.last
        let entry =
            sequence >= 1 && sequence <= last
            ? try await notifications(after: sequence - 1, limit: 1).entries.first : nil
        guard let entry, entry.sequence == sequence, subscription.topics.match(entry.notification.topic),
            subscription.subscriber.mayRead(entry.notification)
        else {
            throw OrchestraError(
                .notFound, "The inbox has no notification \(sequence) that matches this subscription.",
                nextStep: "Use the sequence number of a listed delivery or notification.")
        }
        let delivery = WebhookDelivery(entry.notification, to: subscription, of: grain.id.key)
        // The silo has let the user read the subscription and the notification.
        try await cluster.asApplication.signalWithStart(
            delivery, id: key(of: delivery), signal: WebhookDelivery.replaySignal, "")
        return delivery.id
    }

    private func key(of delivery: WebhookDelivery) -> String { Tenant(owning: grain.id.key).key(delivery.id) }

    private func describeDelivery(of entry: InboxEntry, to subscription: Subscription) async throws -> API.Delivery {
        let delivery = WebhookDelivery(entry.notification, to: subscription, of: grain.id.key)
        var status: WebhookDelivery.Status?
        // The silo has let the user read the subscription, whose deliveries are internal workflows.
        do throws(OrchestraError) {
            status =
                try await cluster.asApplication.workflow(WebhookDelivery.self, id: key(of: delivery))
                .query(WebhookDelivery.Status.name, as: WebhookDelivery.Status.self) ?? WebhookDelivery.Status()
        } catch {
            guard error.code == .notFound else { throw error }
            // The workflow is about to start, or it was deleted after its retention period.
            if .now < entry.notification.timestamp + .minutes(1) { status = WebhookDelivery.Status() }
        }
        return API.Delivery(
            id: delivery.id, sequence: entry.sequence, notificationId: entry.notification.id,
            type: entry.notification.topic, status: API.Delivery.Status(status?.state), attempts: status?.attempts ?? 0,
            lastAttemptAt: status?.lastAttemptAt, nextAttemptAt: status?.nextAttemptAt, lastError: status?.lastError)
    }
}
