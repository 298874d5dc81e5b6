import Foundation
import OrchestraCore
import OrchestraGateway

/// The values of the `extension.discord.*` settings.
struct DiscordSettings: Sendable {
    /// The rules for one Discord server, or for direct messages.
    struct Place: Sendable {
        var tenant: String?
        var scopes: Set<AccessScope> = [.runWorkflows]
        /// The groups of each role, keyed by the role's id.
        var roles: [String: Set<String>] = [:]
        var approvalsChannel: String?

        var groups: Set<String> { groups(ofRoles: Array(roles.keys)) }

        func groups(ofRoles ids: [String]) -> Set<String> { Set(ids.flatMap { roles[$0] ?? [] }) }
    }

    /// The users who may send direct messages to the bot.
    enum DirectMessages: String {
        case all, linked, off
    }

    private static let names =
        "token, agent, tenant, scopes, direct.messages, content.intent, api.url, server.ID.tenant, server.ID.scopes, server.ID.roles "
        + "and server.ID.approvals.channel"

    let token: String
    let agent: String
    private(set) var apiURL = "https://discord.com/api/v10"
    /// Whether the bot asks for the privileged intent with which it can read messages that do not mention it.
    private(set) var readsContent = false
    private(set) var directMessages = DirectMessages.all
    private(set) var servers: [String: Place] = [:]
    private var defaults = Place()

    /// Parses the settings. Returns `nil` if there is no token.
    ///
    /// - Throws: `OrchestraError` with `badConfiguration` for a missing, unknown or invalid setting.
    init?(_ values: [String: String], agents: [String]) throws(OrchestraError) {
        guard let token = values["token"]?.trimmingCharacters(in: .whitespacesAndNewlines) else { return nil }
        guard token.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
            throw DiscordSettings.invalid("token", "Use only the token, without the word Bot.")
        }
        guard let agent = values["agent"], agents.contains(agent) else {
            let advice =
                agents.isEmpty
                ? "Add an agent with instructions to the application."
                : "Use one of: \(agents.joined(separator: ", "))."
            throw DiscordSettings.invalid("agent", advice)
        }
        self.token = token
        self.agent = agent
        // Servers inherit the defaults, so their settings come last.
        for (name, value) in values.sorted(by: { !$0.key.hasPrefix("server.") && $1.key.hasPrefix("server.") }) {
            try set(name, to: value)
        }
        for (id, server) in servers where server.approvalsChannel != nil && server.roles.isEmpty {
            throw DiscordSettings.invalid("server.\(id).roles", "An approvals channel needs roles, such as 1234=lead.")
        }
    }

    /// Returns the rules for a server, or for direct messages if `id` is `nil`. Returns `nil` if the bot does not serve
    /// that place.
    func place(ofServer id: String?) -> Place? {
        guard let id else { return directMessages == .off ? nil : defaults }
        return servers.isEmpty ? defaults : servers[id]
    }

    private mutating func set(_ name: String, to value: String) throws(OrchestraError) {
        switch name {
        case "token", "agent": break
        case "tenant", "scopes": try defaults.set(name, to: value, setting: name)
        case "direct.messages":
            guard let choice = DirectMessages(rawValue: value) else {
                throw DiscordSettings.invalid(name, "Use all, linked or off.")
            }
            directMessages = choice
        case "content.intent":
            guard let isOn = Bool(value) else { throw DiscordSettings.invalid(name, "Use true or false.") }
            readsContent = isOn
        case "api.url":
            guard value.wholeMatch(of: /https?:\/\/\S*[^\s\/]/) != nil else {
                throw DiscordSettings.invalid(name, "Use a URL such as \(apiURL).")
            }
            apiURL = value
        default:
            guard let parts = name.wholeMatch(of: /server\.([0-9]+)\.(.+)/) else { throw DiscordSettings.unknown(name) }
            var server = servers[String(parts.1)] ?? defaults
            try server.set(String(parts.2), to: value, setting: name)
            servers[String(parts.1)] = server
        }
    }

    fileprivate static func invalid(_ name: String, _ advice: String) -> OrchestraError {
        OrchestraError(.badConfiguration, "extension.discord.\(name) is missing or invalid.", nextStep: advice)
    }

    fileprivate static func unknown(_ name: String) -> OrchestraError {
        OrchestraError(
            .badConfiguration, "extension.discord.\(name) is unknown.",
            nextStep: "The settings are \(names), where ID is a number.")
    }
}

extension DiscordSettings.Place {
    fileprivate mutating func set(_ field: String, to value: String, setting: String) throws(OrchestraError) {
        let items = value.split(separator: ",").map { $0.trimmingCharacters(in: .whitespaces) }
        switch field {
        case "tenant":
            guard value.wholeMatch(of: /[a-z0-9-]{1,40}/) != nil else {
                throw DiscordSettings.invalid(setting, "Use 1 to 40 lowercase letters, digits or hyphens.")
            }
            tenant = value
        case "scopes":
            let allowed: Set<AccessScope> = [.runWorkflows, .readWorkflows, .manageWorkflows]
            let named = items.compactMap(AccessScope.init)
            guard value == "none" || named.count == items.count && allowed.isSuperset(of: named) else {
                throw DiscordSettings.invalid(
                    setting,
                    "Use none, or a list of workflows:run, workflows:read and workflows:manage. Roles grant the right to decide."
                )
            }
            scopes = Set(named)
        case "roles":
            for item in items {
                guard let pair = item.wholeMatch(of: /([0-9]+)=(.+)/) else {
                    throw DiscordSettings.invalid(setting, "Use ROLE_ID=GROUP, or several separated by commas.")
                }
                roles[String(pair.1), default: []].insert(String(pair.2))
            }
        case "approvals.channel":
            guard UInt64(value) != nil else { throw DiscordSettings.invalid(setting, "Use the channel's numeric id.") }
            approvalsChannel = value
        default: throw DiscordSettings.unknown(setting)
        }
    }
}
