import Logging
import OrchestraCore
public import OrchestraGateway
public import OrchestraGrains
import Synchronization

/// The gateway extension that connects an agent, approval requests and slash commands to Discord.
///
/// Every application includes it. It does nothing unless `extension.discord.token` is set.
public struct DiscordGateway: GatewayExtension {
    /// The extension's name, `discord`.
    public static let name = "discord"
    /// The grains that let another gateway continue after a crash.
    public static let grains: [any Grain.Type] = [
        BotState.self, EventRecord.self, ChannelState.self, ApprovalPrompt.self,
    ]

    private struct Status: Codable {
        var gateway: String?
        var pendingEvents: Int
        var error: String?

        func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: CodingKeys.self)
            try container.encode(gateway, forKey: .gateway)
            try container.encode(pendingEvents, forKey: .pendingEvents)
            try container.encode(error, forKey: .error)
        }
    }

    private final class StopReason: Sendable {
        let text = Mutex<String?>(nil)
    }

    private let gateway: GatewayContext
    private let settings: DiscordSettings?
    private let stopReason = StopReason()

    /// Creates the extension.
    ///
    /// - Parameter gateway: The settings and the access to the cluster.
    /// - Throws: `OrchestraError` with `badConfiguration` for a missing, unknown or invalid setting.
    public init(gateway: GatewayContext) throws {
        self.gateway = gateway
        settings = try DiscordSettings(gateway.settings, agents: gateway.agents)
        if settings == nil, !gateway.settings.isEmpty {
            gateway.logger.warning("Discord is disabled, because extension.discord.token is not set")
        }
    }

    /// The route `GET /v1/discord`, which reports the state of the connection.
    public var routes: [GatewayRoute] {
        guard settings != nil else { return [] }
        return [
            .get("/v1/discord", summary: "Returns the state of the Discord service.", scope: .readCluster) { _ in
                let state = try await gateway.cluster.grain(BotState.self, key: BotState.key).query(BotState.Read())
                    .value
                return Status(
                    gateway: try await gateway.leader(), pendingEvents: state.pending.count,
                    error: stopReason.text.withLock { $0 })
            }
        ]
    }

    /// Runs the bot whenever this gateway holds the lease.
    ///
    /// - Throws: `OrchestraError` with `badConfiguration` if Discord rejects the token or the intents.
    public func run() async throws {
        guard let settings else { return }
        do {
            try await gateway.runExclusively { leadership in
                try await EventDispatcher(Bot(gateway: gateway, settings: settings, leadership: leadership)).run()
            }
        } catch let error as OrchestraError where error.code == .badConfiguration {
            stopReason.text.withLock { $0 = error.explanation }
            throw error
        }
    }
}
