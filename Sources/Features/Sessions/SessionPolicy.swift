import OrchestraCore
import OrchestraGrains
import OrchestraWorkflows

/// The rules for what users may do with a session.
extension SessionGrain {
    static let access = AccessPolicy<SessionGrain>([
        .command(
            Subscribe.self,
            inspecting: { session, command, request in try session.authorizeSubscription(command, request) }),
        .command(
            Unsubscribe.self,
            inspecting: { session, command, request in try session.authorizeRemoval(of: command.id, request) }),
        .command(
            Renew.self,
            inspecting: { session, command, request in try session.authorizeControl(of: command.id, request) }),
        .command(
            RotateSecret.self,
            inspecting: { session, command, request in try session.authorizeControl(of: command.id, request) }),
        .command(MarkRead.self, if: { try authorizeMember($1) }),
        .query(Read.self, if: { try authorizeMember($1) }),
        .query(ReadSubscription.self, if: { try authorizeMember($1) }),
        .query(ReadInbox.self, if: { try authorizeMember($1) }),
        .list(Inbox.lists[0], if: { try authorizeMember($1) }),
        .list(Inbox.lists[1], if: { try authorizeMember($1) }),
    ])

    private static func isOwnSession(_ request: AccessRequest) -> Bool { request.key == key(of: request.caller) }

    /// Checks that the session is the user's own, or that of one of the user's groups.
    private static func authorizeMember(_ request: AccessRequest) throws(OrchestraError) {
        try request.require(anyOf: .anyWorkflowAccess)
        let caller = request.caller
        if isOwnSession(request) || caller.groups.contains(where: { key(of: caller, group: $0) == request.key }) {
            return
        }
        guard Subscriber(caller).isInEveryGroup, request.key.hasPrefix(caller.homeTenant.key(groupPrefix)) else {
            throw OrchestraError(
                .forbidden, "You are not a member of this group.", nextStep: "Use a key or token that names the group.")
        }
    }

    private func authorizeSubscription(_ subscribe: Subscribe, _ request: AccessRequest) throws(OrchestraError) {
        let new = subscribe.subscription
        if subscribe.replaces {
            try authorizeRemoval(of: new.id, request)
        } else {
            // A repeated request returns the secret of the existing subscription.
            try authorizeControl(of: new.id, request)
        }
        guard SessionGrain.isOwnSession(request) || !new.topics.contains(where: NotificationEvent.BuiltInTopic.reserves)
        else { return try request.require(anyOf: .tenantReaders) }
    }

    /// Users may always delete their own subscriptions, even after they have lost a permission.
    private func authorizeRemoval(of id: String, _ request: AccessRequest) throws(OrchestraError) {
        guard SessionGrain.isOwnSession(request) else { return try authorizeControl(of: id, request) }
        try SessionGrain.authorizeMember(request)
    }

    /// Keeps a credential from controlling a subscription that was made with more rights, by the same user or by
    /// another member of the group.
    private func authorizeControl(of id: String, _ request: AccessRequest) throws(OrchestraError) {
        try SessionGrain.authorizeMember(request)
        guard let subscription = subscriptions.first(where: { $0.id == id }) else { return }
        guard Subscriber(request.caller).covers(subscription.subscriber) else {
            throw OrchestraError(
                .forbidden, "The subscription was made with more permissions than you have.",
                nextStep: "Use a key or token with the same scopes and groups.")
        }
    }
}
