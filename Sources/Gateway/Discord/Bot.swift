import Logging
import OrchestraCore
import OrchestraGateway
import OrchestraGrains

/// The services that the parts of the bot share while this gateway is the leader.
struct Bot: Sendable {
    let gateway: GatewayContext
    let settings: DiscordSettings
    let leadership: Leadership
    let api: DiscordAPI

    init(gateway: GatewayContext, settings: DiscordSettings, leadership: Leadership) {
        self.gateway = gateway
        self.settings = settings
        self.leadership = leadership
        api = DiscordAPI(settings, logger: gateway.logger) { leadership.isCurrent }
    }

    var logger: Logger { gateway.logger }

    /// Sends an idempotent command to one of the extension's grains, and retries through outages.
    @discardableResult
    func send<G: Grain, C: GrainCommand>(_ command: C, to _: G.Type, _ key: String) async throws -> C.Reply {
        try await retryingOutages { try await gateway.cluster.grain(G.self, key: key).send(command) }
    }

    /// Queries a grain without an identity, and retries through outages.
    func query<G: Grain, Q: GrainQuery>(_ query: Q, of _: G.Type, _ key: String) async throws -> Q.Reply {
        try await retryingOutages { try await gateway.cluster.grain(G.self, key: key).query(query).value }
    }

    /// Returns the user as whom an event runs. A mapped role gives its group and the right to decide for that group.
    func user(for sender: Sender) async throws -> GatewayUser {
        guard let place = settings.place(ofServer: sender.server) else {
            throw OrchestraError(.forbidden, "The bot is not enabled here.")
        }
        let groups = place.groups(ofRoles: sender.roles)
        return try await retryingOutages {
            let isRestricted = sender.server == nil && settings.directMessages == .linked
            let user = try await gateway.user(
                account: sender.id, tenant: place.tenant, scopes: place.scopes.union(groups.isEmpty ? [] : [.decide]),
                groups: groups, followsLinkAcrossTenants: sender.server == nil)
            guard !isRestricted || user.caller.authentication != .channel else {
                throw OrchestraError(.forbidden, "Direct messages need a linked account.", nextStep: "Use /link first.")
            }
            return user
        }
    }

    /// Runs an operation. If Discord or the cluster refuses it, the error is logged and the bot continues.
    func attempt(_ action: String, _ operation: () async throws -> Void) async throws {
        do {
            try await operation()
        } catch let refusal as DiscordAPI.Refusal {
            logger.warning("Cannot \(action)", metadata: ["error": "\(refusal)"])
        } catch let error as OrchestraError where error.code != .badConfiguration {
            logger.warning("Cannot \(action)", metadata: ["error": "\(error)"])
        }
    }
}

extension OrchestraError {
    /// The message, followed by the advice.
    var explanation: String { [message, nextStep].compactMap(\.self).joined(separator: " ") }
}
