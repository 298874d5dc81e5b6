import OrchestraCore
import OrchestraGrains
import OrchestraHTTPClient
package import OrchestraWorkflows

/// The activity that makes one attempt to deliver a notification to a webhook.
///
/// It reads the URL and the secrets from the session, so that they are always current and appear in no journal.
package struct WebhookSender: Sendable {
    package enum Outcome: Codable, Sendable, Hashable {
        case delivered
        case failed(reason: String, retryAfter: Duration?)
        /// The receiver has responded with 410, which asks the sender to disable the webhook.
        case gone
        /// The user who made the subscription was revoked.
        case revoked(grant: Grant)
        /// Nothing was sent, because the subscription has another API key than the delivery has checked.
        case keyChanged(keyID: String?)
        /// The subscription was deleted or is inactive.
        case stopped(reason: String)
    }

    /// The number of attempts that a worker makes at a time. An attempt mostly waits, but each one polls its silo, and
    /// one notification can cause thousands of them.
    static let concurrency = 512
    private static let requestTimeout = Duration.seconds(15)

    /// The activity as workflows refer to it. It sends nothing. Workers replace it with the ``activity`` of a sender
    /// that has the operator's policy.
    static let unconfigured = makeActivity { _, _ in
        throw OrchestraError(.badConfiguration, "Only the workers of a running cluster send webhooks.")
    }

    private let policy: WebhookPolicy
    private let clients = WebhookClients()

    package init(policy: WebhookPolicy) {
        self.policy = policy
    }

    package var activity: Activity<WebhookDelivery, Outcome> { WebhookSender.makeActivity(attempt) }

    private static func makeActivity(
        _ run: @escaping @Sendable (WebhookDelivery, ActivityContext) async throws -> Outcome
    ) -> Activity<WebhookDelivery, Outcome> {
        Activity("orchestra.webhook", concurrency: concurrency, run: run)
    }

    @Sendable private func attempt(_ delivery: WebhookDelivery, _ context: ActivityContext) async throws -> Outcome {
        let subscription = try await context.cluster.grain(SessionGrain.self, key: delivery.session)
            .query(SessionGrain.ReadSubscription(id: delivery.subscription)).value
        guard let subscription, let webhook = subscription.webhook else {
            return .stopped(reason: "The subscription was deleted.")
        }
        if let problem = subscription.inactiveReason(at: .now) { return .stopped(reason: problem) }
        guard subscription.grant.keyID == delivery.keyID else { return .keyChanged(keyID: subscription.grant.keyID) }
        if try await subscription.grant.isIssuerRevoked(context.cluster) { return .revoked(grant: subscription.grant) }
        guard subscription.subscriber.mayRead(delivery.notification) else {
            return .stopped(reason: "The subscriber may no longer read the notification.")
        }
        var request = WebhookSender.request(for: delivery, to: webhook, now: .now)
        do throws(OrchestraError) {
            request.allowsInternalAddresses = try policy.allowsInternalAddresses(for: webhook.url)
        } catch {
            return .failed(reason: error.wholeMessage, retryAfter: nil)
        }
        do throws(HTTPError) {
            return WebhookSender.outcome(of: try await clients.send(request, for: Tenant(owning: delivery.session)))
        } catch {
            if error.kind == .cancelled { throw CancellationError() }
            // The message of the client would reveal the internal address.
            let refusal = "The host resolves to an internal address, and it is not in webhooks.internal.hosts."
            // Members of a group who may not see the URL can still read the reason.
            let reason = error.message.replacing(/https?:\/\/\S*[^\s:]/, with: webhook.redacted.url)
            return .failed(reason: error.kind == .forbidden ? refusal : reason, retryAfter: nil)
        }
    }

    private static func request(for delivery: WebhookDelivery, to webhook: Webhook, now: Timestamp) -> HTTPRequest {
        let body = API.Notification(delivery.notification).json.jsonBytes
        let timestamp = "\(now.millisecondsSinceEpoch / 1_000)"
        let signatures = webhook.secrets(at: now).compactMap {
            WebhookSignature.sign(body, id: delivery.id, timestamp: timestamp, secret: $0)
        }
        let headers = [
            ("Content-Type", "application/json"), ("webhook-id", delivery.id), ("webhook-timestamp", timestamp),
            ("webhook-signature", signatures.joined(separator: " ")),
        ]
        var request = HTTPRequest(
            method: "POST", url: webhook.url, headers: headers, body: body, timeout: requestTimeout)
        // The receiver is not trusted, so it must not keep a connection after its attempt.
        request.needsNewConnection = true
        return request
    }

    private static func outcome(of response: HTTPResponseHead) -> Outcome {
        switch response.status {
        case 200..<300: .delivered
        case 410: .gone
        default:
            .failed(
                reason: "The receiver responded with status \(response.status).",
                retryAfter: response.header("Retry-After").flatMap { UInt32($0) }.map { .seconds($0) })
        }
    }
}
