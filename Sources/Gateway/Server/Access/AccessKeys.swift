import Crypto
import Logging
package import OrchestraCore
package import OrchestraGrains
import OrchestraWorkflows

/// An API key as the cluster stores it, without its secret.
package struct AccessKey: Codable, Sendable, Hashable {
    /// The key's identifier. It is part of the key's text and is not secret.
    package var id: String
    /// The name of the key's holder. It appears in the audit log and in `decidedBy`.
    package var name: String
    package var scopes: [AccessScope]
    /// The groups whose approval requests the key can decide, or `nil` for all groups.
    package var groups: [String]?
    /// The tenant whose workflows and grains the key can access.
    package var tenant = Tenant.none
    /// The SHA-256 digest of the key's text, in lowercase hexadecimal. The text has 256 random bits, so a slow password
    /// hash is not needed.
    package var digest: String
    package var createdAt: Timestamp
    package var expiresAt: Timestamp?

    /// Generates a key. The returned text is shown to the user once and is never stored.
    package static func make(
        name: String, scopes: [AccessScope], groups: [String]? = nil, tenant: Tenant = .none, now: Timestamp,
        expiresAt: Timestamp? = nil
    ) -> (key: AccessKey, text: String) {
        var random = SystemRandomNumberGenerator()
        func digits(_ count: Int) -> String {
            (0..<count).map { _ in Hexadecimal.text(of: UInt64.random(in: .min ... .max, using: &random)) }.joined()
        }
        let id = digits(1)
        let text = "\(prefix)\(id)_\(digits(4))"
        let key = AccessKey(
            id: id, name: name, scopes: scopes, groups: groups, tenant: tenant, digest: digest(of: text),
            createdAt: now, expiresAt: expiresAt)
        return (key, text)
    }

    static let prefix = "orc_"

    static func digest(of text: String) -> String { Hexadecimal.text(of: SHA256.hash(data: Array(text.utf8))) }

    /// Returns the identifier in a key's text, or `nil` if the text is not an API key.
    static func id(in text: String) -> String? {
        guard text.hasPrefix(prefix) else { return nil }
        let parts = text.dropFirst(prefix.count).split(separator: "_", omittingEmptySubsequences: false)
        return parts.count == 2 ? String(parts[0]) : nil
    }
}

/// The grain that stores a cluster's API keys. Gateways watch it for changes.
package struct AccessKeys: BuiltInGrain, Codable {
    package static let type = IsKeyActive.grainType
    package static let access = AccessPolicy<Self>.closed
    package static let options = GrainOptions(essentialCommands: [Revoke.name])
    /// The grain key of the only instance.
    package static let key = IsKeyActive.grainKey
    private static let maximumCount = 10_000
    /// The minimum time for which an expired key is kept. A response can continue for an hour after its key has
    /// expired, and a gateway treats a missing key as revoked.
    private static let expiredKeyRetention = Duration.seconds(2 * 3_600)
    private static let logger = Logger(label: "orchestra.keys")

    package private(set) var keys: [AccessKey] = []

    package init() {}

    package struct Add: GrainCommand {
        package typealias Reply = NoReply
        package var key: AccessKey

        package init(_ key: AccessKey) { self.key = key }
    }

    package struct Revoke: GrainCommand {
        /// The revoked key.
        package typealias Reply = AccessKey
        /// The key's identifier, or its name if no other key has the same name.
        package var key: String

        package init(_ key: String) { self.key = key }
    }

    package struct List: GrainQuery {
        package typealias Reply = [AccessKey]

        package init() {}
    }

    package static let handlers = Handlers<Self> {
        Command(Add.self) { keys, add, turn in
            keys.keys.removeAll { $0.expiresAt.map { $0.advanced(by: expiredKeyRetention) < turn.now } ?? false }
            guard keys.keys.count < maximumCount else {
                throw OrchestraError(
                    .tooLarge, "The cluster has reached the limit of \(maximumCount) API keys.",
                    nextStep: "Revoke unused keys.")
            }
            keys.keys.append(add.key)
            audit("createKey", of: add.key, by: turn.caller)
            return NoReply()
        }
        Command(Revoke.self) { keys, revoke, turn in
            let found = keys.keys.filter { $0.id == revoke.key || $0.name == revoke.key }
            guard found.count == 1 else {
                throw OrchestraError(
                    found.isEmpty ? .notFound : .conflict, "\(found.count) keys are named \"\(revoke.key)\".",
                    nextStep: "Specify the key by its id. Run `keys list` to see the ids.")
            }
            keys.keys.removeAll { $0.id == found[0].id }
            audit("revokeKey", of: found[0], by: turn.caller)
            return found[0]
        }
        Query(IsKeyActive.self) { keys, query in
            keys.keys.contains { key in key.id == query.id && key.expiresAt.map { $0 > query.at } ?? true }
        }
        Query(List.self) { keys, _ in keys.keys }
    }

    /// Logs a change of the keys. A turn that is retried logs it again.
    private static func audit(_ action: String, of key: AccessKey, by caller: Caller) {
        logger.audit(
            action, by: caller, workflow: nil,
            [
                "key": "\(key.id)", "name": "\(key.name)", "tenant": "\(key.tenant == .none ? "-" : key.tenant.name)",
                "scopes": "\(key.scopes.map(\.rawValue).joined(separator: ","))",
            ])
    }
}
