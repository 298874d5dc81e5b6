package import OrchestraCore
package import OrchestraGrains
import OrchestraWorkflows

/// The grain that records which user an account of an external system, such as `discord:42`, is linked to.
package struct LinkedIdentity: BuiltInGrain, Codable {
    package static let type: GrainType = "linked-identity"
    package static let access = AccessPolicy<Self>.closed
    private static let maximumRequesters = 1_000

    /// A user's permission for an external account to act as that user.
    package struct Link: Codable, Sendable {
        /// The user's encoded identity.
        package let caller: String?
        package let scopes: [String]
        package let grant: Grant
        let session: String
    }

    /// The link. The reader must check its grant.
    package private(set) var link: Link?
    /// The requester ids of all users that the account has been linked to. Unlinking must not let a person approve
    /// their own request.
    package private(set) var requesters: [String] = []

    package init() {}

    struct Attach: GrainCommand {
        typealias Reply = NoReply
        var identity: String
        var link: Link
    }

    struct Detach: GrainCommand {
        typealias Reply = NoReply
        var session: String
    }

    struct Read: GrainQuery {
        typealias Reply = LinkedIdentity
    }

    package static let handlers = Handlers<Self> {
        Command(Attach.self) { account, attach, turn in
            if let id = try Caller(encoded: attach.link.caller).requesterID, !account.requesters.contains(id) {
                guard account.requesters.count < maximumRequesters else {
                    throw OrchestraError(.quotaExceeded, "This account has been linked to too many users.")
                }
                account.requesters.append(id)
            }
            if let earlier = account.link?.session, earlier != attach.link.session {
                try turn.tell(
                    SessionGrain.SetIdentity(identity: attach.identity, isLinked: false), to: SessionGrain.type,
                    key: earlier, acrossTenants: true)
            }
            account.link = attach.link
            return NoReply()
        }
        Command(Detach.self) { account, detach, _ in
            if account.link?.session == detach.session { account.link = nil }
            return NoReply()
        }
        Query(Read.self) { account, _ in account }
    }
}

/// The grain of one link code. Its key is a digest of the code.
struct LinkCode: BuiltInGrain, Codable {
    static let type: GrainType = "link-code"
    static let access = AccessPolicy<Self>.closed
    static let lifetime = Duration.minutes(10)

    private var link: LinkedIdentity.Link?
    private var expiresAt: Timestamp?
    /// The id of the attempt that has used the code. Only that attempt may repeat the redemption.
    private var redeemedBy: String?

    struct Issue: GrainCommand {
        /// The time at which the code expires.
        typealias Reply = Timestamp
        var link: LinkedIdentity.Link
    }

    struct Redeem: GrainCommand {
        typealias Reply = LinkedIdentity.Link
        var attempt: String
    }

    static let handlers = Handlers<Self> {
        Command(Issue.self) { code, issue, turn in
            code.link = issue.link
            code.expiresAt = turn.now + lifetime
            try turn.schedule("expire", at: turn.now + lifetime)
            return turn.now + lifetime
        }
        Command(Redeem.self) { code, redeem, turn in
            guard let link = code.link, turn.now < code.expiresAt ?? turn.now,
                code.redeemedBy == nil || code.redeemedBy == redeem.attempt
            else {
                throw OrchestraError(
                    .notFound, "The link code is unknown, has expired or was already used.",
                    nextStep: "Create a new code with POST /v1/me/link-codes.")
            }
            code.redeemedBy = redeem.attempt
            return link
        }
        Reminder("expire") { _, turn in turn.deleteState() }
    }
}

extension UserSession {
    /// Creates a one-time code with which an external account can be linked to this user.
    ///
    /// - Parameter scopes: The scopes of the user's credential, which limit those of the linked account.
    package func makeLinkCode(scopes: [String]) async throws(OrchestraError) -> (code: String, expiresAt: Timestamp) {
        guard caller.isRestricted else {
            throw OrchestraError(
                .forbidden, "An anonymous caller cannot link an account.", nextStep: "Send an API key or a token.")
        }
        _ = try await cluster.ownGrantIssuer()?.send(GrantIssuer.CountLinkCode())
        let code = Hexadecimal.random(byteCount: 12)
        let link = LinkedIdentity.Link(
            caller: caller.encoded, scopes: scopes, grant: try await Grant(issuedBy: cluster), session: grain.id.key)
        // The key is a digest of a new random code.
        let record = try cluster.asApplication.grain(LinkCode.self, key: shortDigest(of: code))
        return (code, try await record.send(LinkCode.Issue(link: link)))
    }

    /// Removes the link of an external account. It does nothing if the account is linked to another user.
    package func unlink(_ identity: String) async throws(OrchestraError) {
        // Accounts belong to no tenant. Both commands name only the user's own session.
        let application = cluster.asApplication
        _ = try await application.grain(LinkedIdentity.self, key: shortDigest(of: identity)).send(
            LinkedIdentity.Detach(session: grain.id.key))
        _ = try await application.grain(SessionGrain.self, key: grain.id.key).send(
            SessionGrain.SetIdentity(identity: identity, isLinked: false))
    }
}

extension OrchestraClient {
    /// Ends the grants of a user of the client's tenant, deletes the user's own subscriptions and links, and counts
    /// them.
    package func revokeUser(_ user: String) async throws(OrchestraError) -> (
        subscriptions: Int, identities: Int
    ) {
        // The silo authorizes this call. The later ones run with the authority of the application.
        try await revokeGrants(of: user)
        let tenant = tenant ?? .none
        var counts = (subscriptions: 0, identities: 0)
        for authentication in [Caller.Authentication.key, .token] {
            let caller = Caller(tenant: tenant == .none ? nil : tenant.name, user: user).changing {
                $0.authentication = authentication
            }
            let session = try UserSession(cluster: acting(as: caller, in: nil))
            let state = try await session.grain.query(SessionGrain.Read()).value
            for subscription in state.subscriptions { try await session.unsubscribe(id: subscription.id) }
            for identity in state.identities { try await session.unlink(identity) }
            counts = (counts.subscriptions + state.subscriptions.count, counts.identities + state.identities.count)
        }
        return counts
    }

    package func linkedIdentity(_ identity: String) async throws(OrchestraError) -> LinkedIdentity {
        try await grain(LinkedIdentity.self, key: shortDigest(of: identity)).query(LinkedIdentity.Read()).value
    }

    /// Links an external account to the user who created a code, and returns that user.
    ///
    /// - Parameter requestID: An id that lets the same request be repeated after a failure.
    package func link(_ identity: String, code: String, requestID: String) async throws(OrchestraError) -> Caller {
        let link = try await grain(LinkCode.self, key: shortDigest(of: code.trimmingWhiteSpace().lowercased()))
            .send(LinkCode.Redeem(attempt: shortDigest(of: identity, requestID)))
        guard try await link.grant.isActive(self) else {
            throw OrchestraError(
                .notFound, "The link code is no longer valid, because its user or key was revoked.",
                nextStep: "Create a new code with POST /v1/me/link-codes.")
        }
        // The session lists the account first, so that a link can never be active without being visible.
        _ = try await grain(SessionGrain.self, key: link.session)
            .send(SessionGrain.SetIdentity(identity: identity, isLinked: true))
        _ = try await grain(LinkedIdentity.self, key: shortDigest(of: identity))
            .send(LinkedIdentity.Attach(identity: identity, link: link))
        return try Caller(encoded: link.caller)
    }
}
