/// The identity on whose behalf work runs.
///
/// A gateway records the caller when a workflow starts and for each message of a conversation. Child workflows, tasks,
/// tools and grain turns inherit it. The identity is stored separately from the input, so neither the input nor a model
/// can change it.
///
/// ```swift
/// func run(_ context: ToolContext) async throws -> Order {
///     let order = try await orders.find(id)
///     guard order.customer == context.caller.user else { throw ToolError("There is no order \(id).") }
///     return order
/// }
/// ```
public struct Caller: Sendable, Hashable {
    /// The way in which a caller proved its identity.
    public enum Authentication: String, Sendable, Hashable {
        /// An API key of the cluster.
        case key
        /// A JSON Web Token of the configured issuer.
        case token
        /// The configured service identity of records that arrive through Kafka.
        case service
        /// An account in an external system, such as Discord, that a gateway extension has identified.
        case channel
    }

    /// The operations that a user may perform.
    package enum Permission: String, Sendable, CaseIterable {
        /// Start workflows, and use the caller's own workflows and memories.
        case run
        /// Read the workflows of other users.
        case read
        /// Fork and reset workflows, and change other users' workflows.
        case manage
        /// Decide approval requests of the caller's groups.
        case decide
        /// Count as a member of every group.
        case anyGroup
        /// Use the other permissions to read in every tenant.
        case readCluster
        /// Operate the cluster, and use the other permissions to make changes in every tenant.
        case operateCluster

        /// The scope of a key or a token that grants the permission.
        package var scope: String {
            switch self {
            case .run, .read, .manage, .decide: "workflows:\(rawValue)"
            case .anyGroup: "workflows:decide"
            case .readCluster: "cluster:read"
            case .operateCluster: "cluster:operate"
            }
        }
    }

    /// The authority with which a call is made. A silo applies its access policies to the calls of users.
    package enum Authority: Sendable {
        /// A user has asked for exactly this call, through a gateway or a batch operation.
        case user
        /// Code of the application or the runtime makes the call while it works for a user.
        case application
        /// The call comes from a node, from a program with the cluster secret, or through an open gateway.
        case system
    }

    package struct Fields: Sendable, Hashable {
        package var authentication: Authentication?
        /// The tenant that issued the credential.
        package var homeTenant: String?
        /// The tenant in which a caller without a home tenant acts.
        package var visitedTenant: String?
        package var user: String?
        package var groups: Set<String> = []
        package var claims: [String: JSONValue] = [:]
        package var keyID: String?
        package var permissions: Set<Permission> = []
        /// Whether the caller sent this call itself. It is `false` for calls that application code makes on its behalf.
        package var isDirect = false
        /// The ``Caller/requesterID`` of each other user who asked for this work. None of them may approve it.
        package var otherRequesters: Set<String> = []
        /// Whether this work has another user's text, such as a signal, the note of an approval or earlier messages.
        package var hasForeignInput = false

        package init() {}
    }

    /// Every call and turn carries a caller, so the value is one pointer, and `nil` when there is no identity.
    private final class Storage: Sendable {
        let fields: Fields
        let encoded: String

        init(_ fields: Fields, encoded: String) {
            self.fields = fields
            self.encoded = encoded
        }
    }

    private let storage: Storage?

    /// The caller of an open gateway, or a program that connects with the cluster secret. It has no tenant and no user.
    public static let anonymous = Caller(Fields())

    /// Creates an identity, typically for `TestCluster.client(as:)`.
    ///
    /// - Parameters:
    ///   - tenant: The tenant's name: 1 to 40 of the characters `a-z 0-9 -`. The default is no tenant.
    ///   - user: The user's name.
    ///   - groups: The groups that the user belongs to. The default is none.
    ///   - claims: The claims of the user's token. The default is none.
    public init(tenant: String? = nil, user: String, groups: Set<String> = [], claims: [String: JSONValue] = [:]) {
        var fields = Fields()
        fields.authentication = .token
        fields.homeTenant = tenant
        fields.user = user
        fields.groups = groups
        fields.claims = claims
        self.init(fields)
    }

    package init(_ fields: Fields) {
        storage = fields == Fields() ? nil : Storage(fields, encoded: fields.json.jsonText)
    }

    /// The tenant for which the work runs, or `nil` if it belongs to no tenant.
    public var tenant: String? { storage.flatMap { $0.fields.homeTenant ?? $0.fields.visitedTenant } }
    /// The name of the API key, the token's `sub` claim or the name of the service identity. It is `nil` for
    /// ``anonymous``.
    public var user: String? { storage?.fields.user }
    /// The groups that the key, the token or the service identity names.
    public var groups: Set<String> { storage?.fields.groups ?? [] }
    /// The claims of the caller's token. Other callers have none.
    public var claims: [String: JSONValue] { storage?.fields.claims ?? [:] }
    /// How the caller proved its identity. It is `nil` for ``anonymous``.
    public var authentication: Authentication? { storage?.fields.authentication }

    public static func == (left: Caller, right: Caller) -> Bool { left.storage?.fields == right.storage?.fields }
    public func hash(into hasher: inout Hasher) { hasher.combine(user) }

    // MARK: Access control

    package var fields: Fields { storage?.fields ?? Fields() }
    package var keyID: String? { storage?.fields.keyID }
    /// The tenant that has issued the caller's credential.
    package var homeTenant: Tenant { storage?.fields.homeTenant.flatMap { Tenant($0) } ?? .none }
    private var isDirect: Bool { storage?.fields.isDirect ?? false }

    package var authority: Authority { isDirect ? .user : isRestricted ? .application : .system }

    /// Whether access rules apply. Anonymous callers and the service identity are as trusted as the cluster itself.
    package var isRestricted: Bool { authentication != nil && authentication != .service }

    /// Identifies the owner of a workflow. A key and a token with the same name are different owners.
    package var ownerID: String? { requesterID.flatMap { person in authentication.map { "\($0.rawValue):\(person)" } } }

    /// Identifies a requester. A key and a token with the same name may be one person, so neither may approve for the
    /// other.
    package var requesterID: String? {
        guard isRestricted, let user else { return nil }
        // Swift compares strings by canonical equivalence, which would merge two different subjects of an issuer.
        return "\(storage?.fields.homeTenant ?? "")/\(user.percentEncoded())"
    }

    /// The users who asked for the work that runs under this identity.
    package var requesters: Set<String> { fields.otherRequesters.union(requesterID.map { [$0] } ?? []) }

    package func has(_ permission: Permission) -> Bool {
        !isRestricted || storage?.fields.permissions.contains(permission) == true
    }

    package func has(anyOf permissions: [Permission]) -> Bool { permissions.contains(where: has) }

    /// Whether the caller runs the cluster. A tenant's administrator does not, whichever scopes its key has.
    package var isOperator: Bool { has(.operateCluster) }

    /// This identity with the authority of a user, for code that only relays a user's request.
    package var asUser: Caller { isDirect ? self : changing { $0.isDirect = true } }

    /// The identity that work inherits from this caller. It has the authority of the application.
    package var inherited: Caller { isDirect ? changing { $0.isDirect = false } : self }

    /// Returns this identity as the grain with the given key sees it: a caller without a tenant adopts the grain's
    /// tenant.
    package func visiting(_ key: String) -> Caller {
        guard tenant == nil else { return self }
        let owner = Tenant(owning: key)
        return owner == .none ? self : changing { $0.visitedTenant = owner.name }
    }

    /// Returns this identity with more users who must not approve its work.
    package func addingRequesters(_ others: Set<String>) -> Caller {
        let new = others.subtracting(requesters)
        return new.isEmpty ? self : changing { $0.otherRequesters.formUnion(new) }
    }

    package func changing(_ change: (inout Fields) -> Void) -> Caller {
        var fields = fields
        change(&fields)
        return Caller(fields)
    }

    /// Returns the identity of records that other programs write to Kafka.
    package static func service(_ user: String, groups: Set<String> = []) -> Caller {
        anonymous.changing {
            $0.authentication = .service
            $0.user = user
            $0.groups = groups
        }
    }

    // MARK: Encoding

    /// The JSON object that records and calls carry, or `nil` for ``anonymous``.
    package var encoded: String? { storage?.encoded }

    /// The encoding for a field in which `nil` means that no identity was recorded. It is `{}` for ``anonymous``.
    package var recorded: String { encoded ?? "{}" }

    /// Decodes the result of ``encoded``.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the text is not an encoded caller.
    package init(encoded text: String?) throws(OrchestraError) {
        guard let text, text != "{}" else {
            storage = nil
            return
        }
        guard let json = try? JSONValue(parsing: text), let fields = Fields(json) else {
            throw OrchestraError(
                .invalidArgument, "The caller identity cannot be decoded.",
                nextStep: "Leave the caller field of the record empty.")
        }
        storage = Storage(fields, encoded: text)
    }
}

extension Caller: CustomStringConvertible {
    /// The tenant and the user, such as `acme/ada`. Claims are left out so that they do not reach logs.
    public var description: String { (tenant.map { "\($0)/" } ?? "") + (user ?? "anonymous") }
}

extension Caller.Fields {
    fileprivate var json: JSONValue {
        func list(_ texts: some Sequence<String>) -> JSONValue { .array(texts.sorted().map(JSONValue.string)) }
        let members: [JSONValue.Member] = [
            ("authentication", .string(authentication?.rawValue)), ("tenant", .string(homeTenant)),
            ("visitedTenant", .string(visitedTenant)), ("user", .string(user)), ("groups", list(groups)),
            ("claims", .object(claims)), ("keyId", .string(keyID)), ("permissions", list(permissions.map(\.rawValue))),
            ("direct", .bool(isDirect)), ("otherRequesters", list(otherRequesters)),
            ("foreignInput", .bool(hasForeignInput)),
        ]
        let defaults: [JSONValue] = [.null, false, [], [:]]
        return .object(members.filter { !defaults.contains($0.value) })
    }

    fileprivate init?(_ json: JSONValue) {
        guard case .object = json else { return nil }
        func list(_ name: String) -> [String] { json[name]?.arrayValue?.compactMap(\.stringValue) ?? [] }
        self.init()
        if let name = json["authentication"] {
            // An unknown kind must not be mistaken for the trusted anonymous caller.
            guard let kind = name.stringValue.flatMap(Caller.Authentication.init) else { return nil }
            authentication = kind
        }
        homeTenant = json["tenant"]?.stringValue
        visitedTenant = json["visitedTenant"]?.stringValue
        user = json["user"]?.stringValue
        keyID = json["keyId"]?.stringValue
        groups = Set(list("groups"))
        otherRequesters = Set(list("otherRequesters"))
        claims = json["claims"]?.objectValue ?? [:]
        permissions = Set(list("permissions").compactMap(Caller.Permission.init))
        isDirect = json["direct"]?.boolValue ?? false
        hasForeignInput = json["foreignInput"]?.boolValue ?? false
    }
}
