public import Logging
import OrchestraAgents
public import OrchestraCore
public import OrchestraGrains
import OrchestraSessions
import OrchestraWorkflows

/// The settings and services that a gateway provides to one ``GatewayExtension``.
public struct GatewayContext: Sendable {
    /// The name of this gateway, which is unique in the cluster.
    public let nodeID: String
    /// The extension's settings. The value of `extension.NAME.api.url` has the key `api.url`.
    public let settings: [String: String]
    /// A logger whose messages name the extension.
    public let logger: Logger
    let name: String
    let services: UserServices

    init(name: String, nodeID: String, settings: [String: String], services: UserServices) {
        self.name = name
        self.nodeID = nodeID
        self.settings = settings
        self.services = services
        var logger = services.logger
        logger[metadataKey: "extension"] = "\(name)"
        self.logger = logger
    }

    /// A client for the extension's own grains. It has no identity and reaches every tenant, so never pass it a key
    /// that a user has chosen. To act for a user, use a ``GatewayUser``.
    public var cluster: OrchestraClient { services.system }

    /// The names of the agents that hold conversations.
    public var agents: [String] { services.admission.agents.map(\.name) }

    /// Returns the user for an account of an external system, which the extension has authenticated.
    ///
    /// The user's name is the extension's name, a colon and the account's id, such as `discord:42`. If the account is
    /// linked to a user of the same tenant, the result is that user. A linked user keeps only those of the given scopes
    /// that the credential of the link has. `workflows:decide` and the groups always come from this call. If the link
    /// leads to another tenant, the user has no groups.
    ///
    /// - Parameters:
    ///   - account: The account's id in the external system, with 1 to 150 bytes.
    ///   - tenant: The tenant in which the user acts. The default is no tenant.
    ///   - scopes: The user's permissions. The default is `workflows:run`.
    ///   - groups: The user's groups. The default is none.
    ///   - followsLinkAcrossTenants: Pass `true` to act in the tenant of the linked user, whichever that is. It suits
    ///     private channels such as direct messages. The default is `false`.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid account or tenant, or with `unavailable`.
    public func user(
        account: String, tenant: String? = nil, scopes: Set<AccessScope> = [.runWorkflows], groups: Set<String> = [],
        followsLinkAcrossTenants: Bool = false
    ) async throws(OrchestraError) -> GatewayUser {
        let identity = try identity(of: account)
        let named: Tenant? = if let tenant { Tenant(tenant) } else { Tenant.none }
        guard let home = named else {
            throw OrchestraError(
                .invalidArgument, "\"\(tenant ?? "")\" is not a valid tenant.",
                nextStep: "Use 1 to 40 lowercase letters, digits or hyphens.")
        }
        let record = try await cluster.linkedIdentity(identity)
        let unlinked = Principal(
            .channel, user: identity, tenant: home, groups: groups, scopes: scopes,
            otherRequesters: Set(record.requesters), expiresAt: nil)
        guard let link = record.link, case let linked = try Caller(encoded: link.caller),
            let authentication = linked.authentication, let user = linked.user,
            linked.tenant == tenant || followsLinkAcrossTenants, try await link.grant.isActive(cluster)
        else { return GatewayUser(unlinked, services) }
        let principal = Principal(
            authentication, user: user, tenant: linked.tenant.flatMap(Tenant.init) ?? .none,
            groups: linked.tenant == tenant ? groups : [],
            scopes: scopes.intersection(link.scopes.compactMap(AccessScope.init) + [.decide]), keyID: linked.keyID,
            claims: linked.claims, otherRequesters: unlinked.caller.requesters, expiresAt: link.grant.expiresAt)
        return GatewayUser(principal, services)
    }

    /// Links an account of an external system to the user who created a code with `POST /v1/me/link-codes`.
    ///
    /// - Parameters:
    ///   - account: The account's id in the external system.
    ///   - code: The one-time code that the account's owner has entered.
    ///   - requestID: An id of the external request. A retry with the same id succeeds although the code is used.
    /// - Returns: The identity of the linked user.
    /// - Throws: `OrchestraError` with `notFound` if the code is unknown, has expired or was already used.
    @discardableResult
    public func link(account: String, code: String, requestID: String) async throws(OrchestraError) -> Caller {
        let identity = try identity(of: account)
        let caller = try await cluster.link(identity, code: code, requestID: requestID)
        logger.audit("link", by: caller, workflow: nil, ["identity": "\(identity)"])
        return caller
    }

    private func identity(of account: String) throws(OrchestraError) -> String {
        guard (1...150).contains(account.utf8.count) else {
            throw OrchestraError(.invalidArgument, "The id of an account must have 1 to 150 bytes.")
        }
        return "\(name):\(account)"
    }
}
