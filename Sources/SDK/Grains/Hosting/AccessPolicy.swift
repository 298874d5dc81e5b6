package import OrchestraCore

/// The calls that users may send to the grains of a built-in type. The silo refuses all others.
///
/// A rule runs on the same state as its handler, and directly before it. A handler checks only what depends on its own
/// work, such as the approvers of a request or the owner of a repeated start. Rules apply only to calls with the
/// authority of a user. See ``Caller/Authority``.
///
/// ```swift
/// static let access = AccessPolicy<Self>([
///     .query(List.self, requiring: [.read, .manage]),
///     .command(Forget.self) { bank, request in try bank.checkOwner(request) },
/// ])
/// ```
package struct AccessPolicy<G: Grain>: Sendable {
    /// One call that users may send.
    package struct Rule: Sendable {
        fileprivate let operation: GrainOperation
        fileprivate let check: AccessRules.Check
    }

    package private(set) var rules = AccessRules()

    /// Creates a policy.
    ///
    /// - Parameters:
    ///   - rules: The calls that users may send.
    ///   - search: The grains that a user's search finds. By default, users cannot search.
    ///   - isShared: Whether the grains serve all tenants. By default, a user reaches only those of their own tenant.
    package init(_ rules: [Rule], search: AccessRules.Search? = nil, isShared: Bool = false) {
        for rule in rules { self.rules.checks[rule.operation] = rule.check }
        self.rules.search = search
        self.rules.isShared = isShared
    }

    /// The policy of a grain that only the runtime and application code may call.
    package static var closed: AccessPolicy { AccessPolicy([]) }
}

extension AccessPolicy.Rule {
    /// Throws an error to refuse a call.
    package typealias Check = @Sendable (G, AccessRequest) throws -> Void
    /// Throws an error to refuse a call because of its contents.
    package typealias MessageCheck<Message> = @Sendable (G, Message, AccessRequest) throws -> Void

    private init(_ operation: GrainOperation, _ check: @escaping Check) {
        self.operation = operation
        self.check = { grain, _, request in try check(unwrapped(grain, G.self), request) }
    }

    private init<Message: Decodable & Sendable>(
        _ operation: GrainOperation, decoding _: Message.Type, _ check: @escaping MessageCheck<Message>
    ) {
        self.operation = operation
        self.check = { grain, payload, request in
            try check(unwrapped(grain, G.self), MessageCoding.decode(Message.self, from: payload), request)
        }
    }

    /// Allows a command for users who have one of the permissions.
    package static func command<C: GrainCommand>(_: C.Type, requiring permissions: [Caller.Permission]) -> Self {
        Self(.command(C.name)) { _, request in try request.require(anyOf: permissions) }
    }

    package static func command<C: GrainCommand>(_: C.Type, if check: @escaping Check) -> Self {
        Self(.command(C.name), check)
    }

    package static func command<C: GrainCommand>(_: C.Type, inspecting check: @escaping MessageCheck<C>) -> Self {
        Self(.command(C.name), decoding: C.self, check)
    }

    /// Allows a query for users who have one of the permissions.
    package static func query<Q: GrainQuery>(_: Q.Type, requiring permissions: [Caller.Permission]) -> Self {
        Self(.query(Q.name)) { _, request in try request.require(anyOf: permissions) }
    }

    package static func query<Q: GrainQuery>(_: Q.Type, if check: @escaping Check) -> Self {
        Self(.query(Q.name), check)
    }

    package static func query<Q: GrainQuery>(_: Q.Type, inspecting check: @escaping MessageCheck<Q>) -> Self {
        Self(.query(Q.name), decoding: Q.self, check)
    }

    package static func list<Element>(_ list: DurableList<Element>, if check: @escaping Check) -> Self {
        Self(.list(list.name), check)
    }
}

/// An ``AccessPolicy`` without its grain type.
package struct AccessRules: Sendable {
    package typealias Check = @Sendable (any Grain, _ payload: Bytes, AccessRequest) throws -> Void

    /// The grains that a user's search finds.
    package struct Search: Sendable {
        /// The permissions that each show all grains of the tenant.
        package let all: [Caller.Permission]
        /// The permissions that each show the user's own grains.
        package let own: [Caller.Permission]

        package init(all: [Caller.Permission], own: [Caller.Permission] = []) {
            self.all = all
            self.own = own
        }
    }

    package fileprivate(set) var checks: [GrainOperation: Check] = [:]
    package fileprivate(set) var search: Search?
    package fileprivate(set) var isShared = false
}

/// Something that a caller can ask of a grain, with the name of the command, the query or the list.
package enum GrainOperation: Sendable, Hashable, CustomStringConvertible {
    case command(String)
    case query(String)
    case list(String)

    package var description: String {
        switch self {
        case .command(let name): "command \(name)"
        case .query(let name): "query \(name)"
        case .list(let name): "list \(name)"
        }
    }
}

/// A user's call, as the rules of an ``AccessPolicy`` see it.
package struct AccessRequest {
    package let caller: Caller
    package let grain: GrainID
    /// The grain type's ``GrainOptions/dependency``.
    package let dependency: (any AnyObject & Sendable)?
    /// Returns an encoded element of one of the grain's lists. A query has only the list that its handler reads.
    package let element: (_ list: String, _ index: Int) -> Bytes?

    package init(
        caller: Caller, grain: GrainID, dependency: (any AnyObject & Sendable)?,
        element: @escaping (_ list: String, _ index: Int) -> Bytes? = { _, _ in nil }
    ) {
        self.caller = caller
        self.grain = grain
        self.dependency = dependency
        self.element = element
    }

    package var key: String { grain.key }

    /// Throws `forbidden` unless the caller has one of the permissions.
    package func require(anyOf permissions: [Caller.Permission]) throws(OrchestraError) {
        guard !caller.has(anyOf: permissions) else { return }
        throw .missing(permissions)
    }
}

extension [Caller.Permission] {
    /// The permissions that each let a user work with some workflows.
    package static var anyWorkflowAccess: Self { [.run, .read, .manage] }
    /// The permissions that each let a user read the data of the tenant's other users.
    package static var tenantReaders: Self { [.read, .manage] }
}

extension OrchestraError {
    /// Returns the error for a user who has none of the permissions.
    package static func missing(_ permissions: [Caller.Permission]) -> OrchestraError {
        OrchestraError(
            .forbidden, "This needs the scope \(permissions.map(\.scope).joined(separator: " or ")).",
            nextStep: "Use a key or a token with that scope.")
    }
}
