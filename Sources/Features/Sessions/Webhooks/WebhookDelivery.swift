import Foundation
import OrchestraCore
package import OrchestraGrains
package import OrchestraWorkflows

/// The workflow that delivers one notification to one webhook. The workflow's id is the delivery's id.
///
/// It continues as new before each attempt and before each delay. Only an attempt holds one of the subscription's
/// permits, so a slow receiver occupies few workers, and a delivery that keeps failing does not block later ones.
package struct WebhookDelivery: DerivedWorkflow {
    package static let name = WorkflowGrain.internalPrefix + "webhook-delivery"
    package static let isPublic = false

    /// The progress of a delivery.
    struct Status: Codable, Sendable {
        enum State: String, Codable, Sendable {
            case pending, delivered, failed
        }

        /// The name of the query value that holds the status.
        static let name = "status"

        var state = State.pending
        var attempts = 0
        var firstAttemptAt: Timestamp?
        var lastAttemptAt: Timestamp?
        var lastError: String?
        /// The end of the current delay, or `nil` if the delivery is ready for an attempt.
        var nextAttemptAt: Timestamp?
    }

    /// The signal that ends the current delay.
    static let replaySignal = "replay"
    private static let concurrencyPerSubscription = 16
    private static let goneReason = "The receiver responded with status 410."
    private static let revokedReason = "The user who made the subscription was revoked."
    private static let retryPeriod = Duration.days(3)
    private static let maximumDelay = Duration.hours(4)

    let session: String
    let subscription: String
    let notification: NotificationEvent
    /// The API key that is checked before each attempt. An attempt replaces it if the subscription has another.
    private(set) var keyID: String?
    private var status = Status()

    init(_ notification: NotificationEvent, to subscription: Subscription, of session: String) {
        self.session = session
        self.subscription = subscription.id
        self.notification = notification
        keyID = subscription.grant.keyID
    }

    /// The value of the `webhook-id` header, which is the same in every attempt and replay.
    var id: String { WebhookDelivery.id(of: notification, session, subscription) }

    static func id(of notification: NotificationEvent, _ session: String, _ subscription: String) -> String {
        "msg_" + shortDigest(of: notification.id, session, subscription)
    }

    package var sources: [String] { [notification.quotedWorkflow].compactMap(\.self) }

    package var scheduling: Scheduling {
        let limit = FlowControl(
            key: "\(session)/\(subscription)", concurrency: WebhookDelivery.concurrencyPerSubscription)
        return Scheduling(fairnessKey: session, flowControl: status.nextAttemptAt == nil ? limit : nil)
    }

    package func run(_ context: WorkflowContext) async throws -> NoReply {
        var next = self
        try context.setQueryValue(status, for: Status.name)
        if let time = status.nextAttemptAt {
            do {
                let delay = max(time.duration(since: context.now), .zero)
                _ = try await context.waitForSignal(WebhookDelivery.replaySignal, timeout: delay)
            } catch let error as OrchestraError where error.code == .stepTimedOut {}
            next.status.nextAttemptAt = nil
        } else {
            next.record(try await attempt(context), context)
        }
        try context.setQueryValue(next.status, for: Status.name)
        if next.status.state == .pending { try await context.continueAsNew(with: next) }
        return NoReply()
    }

    private func attempt(_ context: WorkflowContext) async throws -> WebhookSender.Outcome {
        func disable(_ reason: String, keyID: String? = nil, grant: Grant? = nil) async throws -> WebhookSender.Outcome
        {
            let command = SessionGrain.Disable(id: subscription, reason: reason, keyID: keyID, grant: grant)
            _ = try await context.send(SessionGrain.self, key: session, command, step: "disable")
            return .stopped(reason: reason)
        }
        do {
            if let keyID, try await !context.isKeyActive(keyID, step: "check key") {
                return try await disable("The subscription's API key was revoked or has expired.", keyID: keyID)
            }
            let outcome = try await context.executeActivity(WebhookSender.unconfigured, self, step: "send")
            if case .revoked(let grant) = outcome { _ = try await disable(WebhookDelivery.revokedReason, grant: grant) }
            if outcome == .gone { _ = try await disable(WebhookDelivery.goneReason) }
            return outcome
        } catch is OrchestraError {
            return .failed(reason: "No worker completed the attempt.", retryAfter: nil)
        }
    }

    private mutating func record(_ outcome: WebhookSender.Outcome, _ context: WorkflowContext) {
        let first = status.firstAttemptAt ?? context.now
        switch outcome {
        case .keyChanged(let current):
            // The next execution checks that key, and then makes the attempt.
            keyID = current
            return
        case .delivered: status.state = .delivered
        case .gone:
            status.state = .failed
            status.lastError = WebhookDelivery.goneReason
        case .revoked:
            status.state = .failed
            status.lastError = WebhookDelivery.revokedReason
        case .stopped(let reason):
            status.state = .failed
            status.lastError = reason
        case .failed(let reason, let retryAfter):
            status.lastError = reason.truncated(toBytes: 500)
            guard context.now < first + WebhookDelivery.retryPeriod else {
                status.state = .failed
                break
            }
            // Exponential backoff from one second, with jitter.
            var random = context.random
            let backoff = Duration.seconds(pow(1.5, Double(min(status.attempts, 30))))
            let delay = min(backoff, WebhookDelivery.maximumDelay) * Double.random(in: 0.5...1, using: &random)
            status.nextAttemptAt = context.now + max(delay, min(retryAfter ?? .zero, WebhookDelivery.maximumDelay))
        }
        status.attempts += 1
        status.firstAttemptAt = first
        status.lastAttemptAt = context.now
    }
}
