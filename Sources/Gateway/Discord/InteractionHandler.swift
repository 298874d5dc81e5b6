import OrchestraCore
import OrchestraGrains

/// Responds to one slash command or button press. Only its sender sees the response.
struct InteractionHandler: Sendable {
    private static let deferredResponse: JSONValue = ["type": 5, "data": ["flags": 64]]
    private static let alreadyAcknowledgedCode = 40_060

    private let interaction: Interaction
    private let bot: Bot

    init(_ interaction: Interaction, _ bot: Bot) {
        self.interaction = interaction
        self.bot = bot
    }

    /// Sends a deferred response, which Discord requires within three seconds. Returns `false` if it is too late.
    func acknowledge() async throws -> Bool {
        do {
            try await bot.api.send(
                "POST /interactions/{}/{}/callback", interaction.id, interaction.token,
                body: InteractionHandler.deferredResponse, until: .now + .seconds(2))
            return true
        } catch let refusal as DiscordAPI.Refusal {
            return refusal.code == InteractionHandler.alreadyAcknowledgedCode
        }
    }

    /// Performs the interaction, and replies.
    func respond(isAcknowledged: Bool) async throws {
        var reply = ""
        var isRefused = false
        do {
            switch interaction.kind {
            case .button(let id): reply = try await ApprovalButtons(bot).press(id, interaction)
            case .command(let name, let options):
                reply = try await retryingOutages {
                    try await SlashCommands.run(name, options: options, interaction: interaction, bot: bot)
                }
            }
        } catch let error as OrchestraError where error.code != .badConfiguration {
            try Task.checkCancellation()
            reply = "Error: \(error.explanation)"
            isRefused = true
        }
        if isAcknowledged {
            do {
                try await bot.api.send(
                    "PATCH /webhooks/{}/{}/messages/@original", interaction.application, interaction.token,
                    body: .message(reply.firstMessagePart))
                return
            } catch is DiscordAPI.Refusal {}
        }
        // The interaction has expired during a failover, and Discord has told the user that it failed. Everyone can
        // read a message in the channel, so it leaves out the reply to a command.
        guard bot.settings.place(ofServer: interaction.sender.server) != nil else { return }
        if case .command(let name, _) = interaction.kind, interaction.sender.server != nil {
            reply = isRefused ? "Error: Your command /\(name) has failed." : "Your command /\(name) has succeeded."
        }
        _ = try await bot.api.post(
            "\(reply) (<@\(interaction.sender.id)>)".firstMessagePart, to: interaction.channel,
            nonce: digest(interaction.id))
    }
}
