package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords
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
        /// The key of the user's ``GrantIssuer``, and its epoch when the grant was issued.
        var key: String
        var epoch: String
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
        guard let ownerID = caller.ownerID, let grain = try cluster.ownGrantIssuer() else { return }
        let epoch = try await grain.send(GrantIssuer.Issue(proposedEpoch: Hexadecimal.random(byteCount: 8)))
        issuer = Issuer(ownerID: ownerID, key: grain.id.key, epoch: epoch)
    }

    func hasExpired(at now: Timestamp) -> Bool { expiresAt.map { $0 <= now } ?? false }

    func isIssued(byAnyOf owners: [String]) -> Bool { issuer.map { owners.contains($0.ownerID) } ?? false }

    /// Returns whether another user has issued the other grant. It is `false` if this grant has no issuer.
    func hasDifferentIssuer(from other: Grant) -> Bool { issuer != nil && issuer?.ownerID != other.issuer?.ownerID }

    /// Returns whether the user was revoked or deleted after issuing the grant.
    func isIssuerRevoked(_ cluster: OrchestraClient) async throws(OrchestraError) -> Bool {
        guard let issuer else { return false }
        let grain = try cluster.acrossTenants.grain(GrantIssuer.self, key: issuer.key)
        return try await grain.query(GrantIssuer.GetEpoch()).value != issuer.epoch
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

/// The grain on which all ``Grant``s of one user depend. A revocation ends its epoch, and so ends them.
struct GrantIssuer: ErasableGrain, Codable {
    static let type: GrainType = "grant-issuer"
    static let hasSeveralUsers = false
    static let access = AccessPolicy<Self>([
        .command(Issue.self, if: { try authorizeUser($1) }),
        .command(CountLinkCode.self, if: { try authorizeUser($1) }),
        .command(Revoke.self, requiring: [.manage]),
    ])
    static let options = GrainOptions(essentialCommands: [Issue.name, Revoke.name, EraseData.name])
    private static let maximumLinkCodes = 20

    /// A random text that all grants since the last revocation have.
    private var epoch: String?
    /// The times at which the user's link codes expire.
    private var linkCodes: [Timestamp] = []

    var listing: GrainListing? { .erasable(at: Timestamp(millisecondsSinceEpoch: 0)) }

    /// Returns the key for an API key, a token's subject and an external account with the same name.
    static func key(of user: String, in tenant: Tenant) -> String { tenant.key(shortDigest(of: user)) }

    /// Replies with the epoch of a new grant.
    struct Issue: GrainCommand {
        typealias Reply = String
        /// The epoch that begins if there is none.
        var proposedEpoch: String
    }

    /// Limits the number of link codes. They belong to no tenant, so no quota covers them.
    struct CountLinkCode: GrainCommand { typealias Reply = NoReply }
    struct Revoke: GrainCommand { typealias Reply = NoReply }
    struct GetEpoch: GrainQuery { typealias Reply = String? }

    static let handlers = Handlers<Self> {
        Command(Issue.self) { issuer, issue, _ in
            let epoch = issuer.epoch ?? issue.proposedEpoch
            issuer.epoch = epoch
            return epoch
        }
        Command(CountLinkCode.self) { issuer, _, turn in
            issuer.linkCodes.removeAll { [now = turn.now] in $0 <= now }
            guard issuer.linkCodes.count < maximumLinkCodes else {
                throw OrchestraError(
                    .quotaExceeded, "You have created \(maximumLinkCodes) link codes in the last \(LinkCode.lifetime).",
                    nextStep: "Use one of them, or wait until they have expired.")
            }
            issuer.linkCodes.append(turn.now + LinkCode.lifetime)
            return NoReply()
        }
        Command(Revoke.self) { issuer, _, turn in
            try issuer.revoke(&turn)
            return NoReply()
        }
        // The deletion of a user sends `Revoke` instead.
        Command(EraseData.self) { issuer, erasure, turn in
            if case .everything = erasure.source { try issuer.revoke(&turn) }
            return NoReply()
        }
        Reminder("forget") { issuer, turn in
            if issuer.epoch == nil { turn.deleteState() }
        }
        Query(GetEpoch.self) { issuer, _ in issuer.epoch }
    }

    /// Ends the epoch. The link codes count until they expire, so that a revocation does not reset their limit.
    private mutating func revoke(_ turn: inout Turn) throws {
        guard let end = linkCodes.max(), end > turn.now else { return turn.deleteState() }
        epoch = nil
        try turn.schedule("forget", at: end)
    }

    private static func authorizeUser(_ request: AccessRequest) throws(OrchestraError) {
        try request.require(anyOf: .anyWorkflowAccess)
        guard request.key == key(of: request.caller.user ?? "", in: request.caller.homeTenant) else {
            throw OrchestraError(.forbidden, "These grants belong to another user.")
        }
    }
}

extension OrchestraClient {
    /// Returns the issuer of the grants of the user as whom the client acts, or `nil` for an anonymous caller.
    func ownGrantIssuer() throws(OrchestraError) -> GrainReference<GrantIssuer>? {
        guard let user = caller.user else { return nil }
        return try acrossTenants.grain(GrantIssuer.self, key: GrantIssuer.key(of: user, in: caller.homeTenant))
    }

    /// Ends all grants that a user of the client's tenant has issued so far.
    package func revokeGrants(of user: String) async throws(OrchestraError) {
        let key = GrantIssuer.key(of: user, in: tenant ?? .none)
        _ = try await grain(GrantIssuer.self, key: key).send(GrantIssuer.Revoke())
    }
}
