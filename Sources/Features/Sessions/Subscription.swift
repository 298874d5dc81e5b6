import OrchestraCore
import OrchestraWorkflows

/// A user's or group's interest in some topics. Matching notifications go to the inbox and, if set, to a webhook.
package struct Subscription: Codable, Sendable {
    package static let maximumTopics = 20

    package let id: String
    /// The topics, or patterns such as `approval.*` and `*`.
    let topics: [String]
    package internal(set) var webhook: Webhook?
    var subscriber: Subscriber
    var grant: Grant
    let createdAt: Timestamp
    /// The reason why the subscription receives nothing, or `nil` if it is enabled.
    var disabledReason: String?

    /// Returns the reason why the subscription is inactive, or `nil` if it is active.
    func inactiveReason(at now: Timestamp) -> String? {
        disabledReason ?? (grant.hasExpired(at: now) ? "The subscription has expired." : nil)
    }

    /// Returns the subscription as a caller may see it.
    ///
    /// A webhook's URL often gives access to its deliveries, so the caller needs the subscriber's rights to see it.
    func shown(to caller: Caller) -> Subscription {
        guard caller.authority == .user, !Subscriber(caller).covers(subscriber) else { return self }
        var shown = self
        shown.webhook = webhook?.redacted
        return shown
    }

    /// Checks that a renewal does not lend one user's rights to a URL that another user has chosen.
    ///
    /// - Throws: ``OrchestraError`` with `forbidden` if the subscription is another user's webhook.
    func checkRenewal(with new: Grant) throws(OrchestraError) {
        guard webhook != nil, grant.hasDifferentIssuer(from: new) else { return }
        throw OrchestraError(
            .forbidden, "Only the user who made a webhook can renew it.",
            nextStep: "Delete the subscription, and make a new one with a URL that you trust.")
    }

    /// Checks the topics of a new subscription.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a malformed pattern or a misspelled built-in topic.
    static func check(topics: [String]) throws(OrchestraError) {
        let builtIn = NotificationEvent.BuiltInTopic.allCases.map(\.rawValue)
        let advice =
            "Use 1 to \(maximumTopics) topics of the application, patterns such as approval.* and *, or these topics: "
            + "\(builtIn.joined(separator: ", "))."
        guard (1...maximumTopics).contains(topics.count) else {
            throw OrchestraError(.invalidArgument, "The subscription has \(topics.count) topics.", nextStep: advice)
        }
        for pattern in topics where pattern != "*" {
            guard NotificationEvent.isValid(topic: pattern.hasSuffix(".*") ? String(pattern.dropLast(2)) : pattern),
                !NotificationEvent.BuiltInTopic.reserves(pattern + ".") || builtIn.contains(where: [pattern].match)
            else {
                throw OrchestraError(
                    .invalidArgument, "\"\(pattern.prefix(100))\" in \"topics\" is not a topic.", nextStep: advice)
            }
        }
    }
}

extension Collection<String> {
    /// Returns whether one of these patterns matches a topic.
    func match(_ topic: String) -> Bool {
        contains { $0 == topic || $0.hasSuffix("*") && topic.hasPrefix($0.dropLast()) }
    }
}
