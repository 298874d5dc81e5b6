package import OrchestraCore

/// The credential on which a subscription or a linked identity depends.
package struct Grant: Codable, Sendable, Hashable {
    /// The cluster cannot learn that an issuer has revoked a token's subject, so such a grant must be renewed.
    private static let tokenLifetime = Duration.days(30)

    /// The API key whose revocation ends the grant.
    package let keyID: String?
    package let expiresAt: Timestamp?

    init(_ caller: Caller, now: Timestamp) {
        keyID = caller.keyID
        expiresAt = caller.authentication == .token ? now + Grant.tokenLifetime : nil
    }

    func hasExpired(at now: Timestamp) -> Bool { expiresAt.map { $0 <= now } ?? false }
}
