import OrchestraCore
import OrchestraGateway
import OrchestraSessions
import OrchestraWorkflows

/// The bot's slash commands.
enum SlashCommands {
    private static let definitions: JSONValue = [
        command(
            "start", description: "Start a workflow", options: option("workflow", "The workflow's name"),
            option("input", "The input, as JSON or text", isRequired: false)),
        command("status", description: "Show the status of a workflow", options: option("id", "The workflow's id")),
        command("cancel", description: "Cancel a workflow", options: option("id", "The workflow's id")),
        command(
            "link", description: "Link this Discord account to your Orchestra user",
            options: option("code", "Your one-time link code")),
        command(
            "continue", description: "Continue one of your conversations in this direct message",
            options: option("conversation", "The conversation's id. The default is your latest one.", isRequired: false)
        ),
    ]

    /// Replaces the application's global commands.
    static func register(for application: String, _ bot: Bot) async throws {
        try await bot.attempt("register the slash commands") {
            try await bot.api.send("PUT /applications/{}/commands", application, body: definitions)
        }
    }

    /// Runs a command and returns the reply. It is idempotent.
    static func run(_ name: String, options: [String: String], interaction: Interaction, bot: Bot) async throws
        -> String
    {
        if name == "link" {
            let linked = try await bot.gateway.link(
                account: interaction.sender.id, code: options["code"] ?? "", requestID: interaction.id)
            return
                "This account is now linked to \(linked.description.asCode). That user can read your new conversations."
        }
        let user = try await bot.user(for: interaction.sender)
        switch name {
        case "start":
            let text = options["input"] ?? "{}"
            let input = (try? JSONValue(parsing: text)).flatMap { $0.objectValue == nil ? nil : $0 } ?? .string(text)
            let id = try await user.startWorkflow(
                options["workflow"] ?? "", input: input, idempotencyKey: "discord-\(interaction.id)")
            return "Started the workflow \(id.asCode)."
        case "status":
            let status = try await user.status(ofWorkflow: options["id"] ?? "")
            let detail = status.output ?? status.error ?? status.customStatus
            return "The workflow is \(status.status.rawValue)." + (detail.map { " \($0)" } ?? "")
        case "cancel":
            let status = try await user.cancelWorkflow(options["id"] ?? "")
            return [.completed, .failed].contains(status)
                ? "The workflow had already \(status.rawValue)." : "Cancelled the workflow."
        case "continue": return try await resume(options["conversation"], as: user, interaction: interaction, bot: bot)
        default: throw OrchestraError(.notFound, "The command is unknown.")
        }
    }

    private static func resume(_ id: String?, as user: GatewayUser, interaction: Interaction, bot: Bot) async throws
        -> String
    {
        guard interaction.sender.server == nil else {
            throw OrchestraError(
                .forbidden, "Other people could read the conversation here.",
                nextStep: "Use /continue in a direct message.")
        }
        // A listed id has the tenant's prefix, which the user may have left out.
        let prefix = user.caller.tenant.map { "~\($0)~" } ?? ""
        let matches = try await user.session.conversations().filter {
            id == nil || $0.id == id || $0.id == prefix + (id ?? "")
        }
        // The members of a thread could ask the agent for the direct messages.
        let found = matches.first { conversation in
            let origin = ChannelState.channel(ofConversation: String(conversation.id.trimmingPrefix(prefix)))
            return origin == nil || origin == interaction.channel
        }
        guard let found else {
            guard id == nil || matches.isEmpty else {
                throw OrchestraError(
                    .forbidden, "That conversation belongs to another Discord channel, whose members can read it.",
                    nextStep: "Continue it in that channel.")
            }
            throw OrchestraError(
                .notFound, "You have no such conversation.", nextStep: "If you started it elsewhere, use /link first.")
        }
        let binding = ChannelState.Binding(for: user, isDirect: true, conversation: found.id, agent: found.agent)
        try await bot.send(
            ChannelState.Bind(binding: binding, replacesCurrent: true), to: ChannelState.self, interaction.channel)
        return "Your messages here now continue the conversation \(found.id.asCode) with \(found.agent)."
    }

    private static func command(_ name: String, description: String, options: JSONValue...) -> JSONValue {
        ["type": 1, "name": .string(name), "description": .string(description), "options": .array(options)]
    }

    private static func option(_ name: String, _ description: String, isRequired: Bool = true) -> JSONValue {
        ["type": 3, "name": .string(name), "description": .string(description), "required": .bool(isRequired)]
    }
}
