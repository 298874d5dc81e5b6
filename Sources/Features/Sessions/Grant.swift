package import OrchestraCore
package import OrchestraGrains
import OrchestraWorkflows

/// A user's permission for something that outlives the request, such as a webhook, a link code or a linked account.
///
/// A grant records who has issued it and with which credential. Its holder checks it before each use, so it ends with
/// the key and with a revocation of the user, wherever it is stored.
package struct Grant: Codable, Sendable, Hashable {
    /// The cluster cannot learn that an issuer has revoked a token's subject, so such a grant must be renewed.
    private static let tokenLifetime = Duration.days(30)

    /// The user who has issued a grant.
    private struct Issuer: Codable, Sendable, Hashable {
        var ownerID: String
        /// The key of the user's ``RevocationCounter``, and its value when the grant was issued.
        var counter: String
        var revocations: Int
    }

    /// The API key whose revocation ends the grant.
    package let keyID: String?
    package let expiresAt: Timestamp?
    /// It is `nil` for an anonymous caller.
    private var issuer: Issuer?

    /// Issues a grant for the user as whom a client acts.
    init(issuedBy cluster: OrchestraClient) async throws(OrchestraError) {
        let caller = cluster.caller
        keyID = caller.keyID
        expiresAt = caller.authentication == .token ? .now + Grant.tokenLifetime : nil
        guard let ownerID = caller.ownerID, let user = caller.user else { return }
        let counter = RevocationCounter.key(of: user, in: caller.homeTenant)
        issuer = Issuer(ownerID: ownerID, counter: counter, revocations: try await cluster.revocations(in: counter))
    }

    func hasExpired(at now: Timestamp) -> Bool { expiresAt.map { $0 <= now } ?? false }

    func isIssued(byAnyOf owners: [String]) -> Bool { issuer.map { owners.contains($0.ownerID) } ?? false }

    /// Returns whether the user was revoked or deleted after issuing the grant.
    func isIssuerRevoked(_ cluster: OrchestraClient) async throws(OrchestraError) -> Bool {
        guard let issuer else { return false }
        return try await cluster.revocations(in: issuer.counter) != issuer.revocations
    }

    /// Returns whether the grant may be used now. Workers cannot call this method, because they cannot read API keys.
    package func isActive(_ cluster: OrchestraClient) async throws(OrchestraError) -> Bool {
        guard !hasExpired(at: .now), try await !isIssuerRevoked(cluster) else { return false }
        guard let keyID else { return true }
        let query = IsKeyActive(id: keyID, at: .now)
        let request = GrainCallRequest(
            requestID: "query", grain: try GrainID(type: IsKeyActive.grainType, key: IsKeyActive.grainKey),
            kind: .query, method: IsKeyActive.name, payload: try MessageCoding.encode(query), timeLeft: .seconds(10))
        return try await MessageCoding.decode(Bool.self, from: cluster.handler.handle(request).payload)
    }
}

/// Counts how often one user was revoked. Each revocation ends all earlier ``Grant``s of the user.
struct RevocationCounter: BuiltInGrain, Codable {
    static let type: GrainType = "revocation-counter"
    static let access = AccessPolicy<Self>([
        .command(Revoke.self, requiring: [.manage]), .query(Read.self, requiring: .anyWorkflowAccess),
    ])
    static let options = GrainOptions(essentialCommands: [Revoke.name])

    private var count = 0

    /// Returns the key for an API key, a token's subject and an external account with the same name.
    static func key(of user: String, in tenant: Tenant) -> String { tenant.key(shortDigest(of: user)) }

    struct Revoke: GrainCommand { typealias Reply = NoReply }
    struct Read: GrainQuery { typealias Reply = Int }

    static let handlers = Handlers<Self> {
        Command(Revoke.self) { counter, _, _ in
            counter.count += 1
            return NoReply()
        }
        Query(Read.self) { counter, _ in counter.count }
    }
}

extension OrchestraClient {
    fileprivate func revocations(in counter: String) async throws(OrchestraError) -> Int {
        try await acrossTenants.grain(RevocationCounter.self, key: counter).query(RevocationCounter.Read()).value
    }

    /// Ends all grants that a user of the client's tenant has issued so far.
    package func revokeGrants(of user: String) async throws(OrchestraError) {
        let key = RevocationCounter.key(of: user, in: tenant ?? .none)
        _ = try await grain(RevocationCounter.self, key: key).send(RevocationCounter.Revoke())
    }
}
