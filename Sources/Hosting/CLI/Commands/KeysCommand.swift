import ArgumentParser
import Foundation
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraNode
import OrchestraSilo

/// `orchestra keys`: manages the gateways' API keys.
struct KeysCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "keys",
        abstract: "Create, list and revoke API keys.",
        discussion: """
            The cluster stores the keys, and changes apply to all gateways immediately. These commands connect directly
            to a silo, so you need only the cluster secret to create the first key.

              \(commandName) keys create ada --scopes workflows:run
              \(commandName) keys create desk --scopes workflows:read,workflows:decide --groups editors --expires 90d
              \(commandName) keys create shop --tenant acme --scopes workflows:run
              \(commandName) keys revoke ada
            """, subcommands: [CreateKey.self, ListKeys.self, RevokeKey.self])

    static func connect(_ cluster: SiloOptions) async throws -> GrainReference<AccessKeys> {
        try await cluster.client().grain(AccessKeys.self, key: AccessKeys.key)
    }
}

struct CreateKey: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Create an API key and print it. It is shown only once.",
        discussion: """
              \(commandName) keys create ada --scopes workflows:run
            """)

    @Argument(help: ArgumentHelp("The key's owner, as shown in the audit log and in approvals.", valueName: "name"))
    var name: String

    @Option(
        help: ArgumentHelp(
            "The key's scopes: all, or some of \(AccessScope.allCases.map(\.rawValue).joined(separator: ", ")).",
            valueName: "scopes"),
        transform: { text in
            if text == "all" { return AccessScope.allCases }
            return try text.split(separator: ",").map { name in
                guard let scope = AccessScope(rawValue: String(name)) else {
                    throw ValidationError("\"\(name)\" is not a valid scope.")
                }
                return scope
            }
        })
    var scopes: [AccessScope]

    @Option(help: ArgumentHelp("The approver groups that the key may act for. Default: all.", valueName: "groups"))
    var groups: String?

    @Option(
        help: ArgumentHelp(
            "The tenant whose workflows and grains the key can access (1 to 40 of the characters a-z 0-9 -). By "
                + "default, the key can access only data that has no tenant. With cluster:read it can also read all "
                + "tenants' data, and with cluster:operate it can also change it.",
            valueName: "tenant"),
        transform: { text in
            guard let tenant = Tenant(text) else {
                throw ValidationError("A tenant name must have 1 to 40 of the characters a-z 0-9 -.")
            }
            return tenant
        })
    var tenant: Tenant?

    @Option(help: ArgumentHelp("The key's lifetime, such as 12h or 90d. Default: unlimited.", valueName: "duration"))
    var expires: String?

    @Flag(help: "Print the key and its attributes as JSON.")
    var json = false

    @OptionGroup var cluster: SiloOptions

    mutating func validate() throws {
        guard (1...100).contains(name.utf8.count), !name.contains(where: \.isNewline) else {
            throw ValidationError("A key's name must be a single line of 1 to 100 bytes.")
        }
        if tenant != nil {
            guard scopes.count == AccessScope.allCases.count || AccessScope.ofCluster.isDisjoint(with: scopes) else {
                throw ValidationError("A tenant's key cannot have the scopes cluster:read or cluster:operate.")
            }
            scopes.removeAll(where: AccessScope.ofCluster.contains)
        }
        guard !scopes.isEmpty else { throw ValidationError("--scopes is empty. Specify at least one scope.") }
        // A key without groups could not decide any approval request, and the cause would be hard to find.
        if let groups, groups.allSatisfy({ $0 == "," || $0.isWhitespace }) {
            throw ValidationError("--groups is empty. Specify at least one group, or omit it to allow all groups.")
        }
        if let expires, (Duration(configurationText: expires) ?? .zero) <= .zero {
            throw ValidationError("--expires \(expires) is invalid. Use a duration such as 12h or 90d.")
        }
    }

    func run() async throws {
        let now = Timestamp.now
        let (key, text) = AccessKey.make(
            name: name, scopes: scopes,
            groups: groups?.split(separator: ",").map { $0.trimmingCharacters(in: .whitespaces) },
            tenant: tenant ?? .none, now: now,
            expiresAt: expires.flatMap { Duration(configurationText: $0) }.map { now.advanced(by: $0) })
        _ = try await KeysCommand.connect(cluster).send(AccessKeys.Add(key), timeout: cluster.timeLeft)
        guard json else { return Console.print(text) }
        let members: [JSONValue.Member] = [
            ("key", .string(text)), ("id", .string(key.id)), ("name", .string(key.name)),
        ]
        Console.print(JSONValue.object(members + key.permissions).jsonText)
    }
}

struct ListKeys: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the keys, without their secrets.",
        discussion: """
              \(commandName) keys list
            """)

    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        let keys = try await KeysCommand.connect(cluster).query(AccessKeys.List(), timeout: cluster.timeLeft).value
        let rows = keys.map { key in
            [
                key.id, key.name, key.scopes.map(\.rawValue).joined(separator: ","),
                key.groups?.joined(separator: ",") ?? "all", key.tenant == .none ? "-" : key.tenant.name,
                Date(key.createdAt).formatted(.iso8601),
                key.expiresAt.map { Date($0).formatted(.iso8601) } ?? "never",
            ]
        }
        let header = ["ID", "NAME", "SCOPES", "GROUPS", "TENANT", "CREATED", "EXPIRES"]
        Console.print(rows.isEmpty ? "No keys." : TextTable(header: header, rows: rows).lines.joined(separator: "\n"))
    }
}

struct RevokeKey: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "revoke", abstract: "Revoke an API key on all gateways immediately.",
        discussion: """
              \(commandName) keys revoke ada
            """)

    @Argument(help: ArgumentHelp("The key's ID, or its name if the name is unique.", valueName: "key"))
    var key: String

    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        let revoked = try await KeysCommand.connect(cluster).send(AccessKeys.Revoke(key), timeout: cluster.timeLeft)
        Console.print("The key \(revoked.name) (\(revoked.id)) was revoked.")
    }
}

extension AccessKey {
    fileprivate var permissions: [JSONValue.Member] {
        [
            ("scopes", .array(scopes.map { .string($0.rawValue) })),
            ("groups", groups.map { .array($0.map(JSONValue.string)) } ?? .null),
            ("tenant", tenant == .none ? .null : .string(tenant.name)), ("expiresAt", .time(expiresAt)),
        ]
    }
}
