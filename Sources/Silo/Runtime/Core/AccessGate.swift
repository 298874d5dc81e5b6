package import OrchestraCore
package import OrchestraGrains

/// Decides whether a user may send a call to the grains of one type. This type performs no I/O.
///
/// Every command, query, list read and search passes the gate of its grain type, whichever route, batch or channel it
/// comes from. The gate confines a user to their tenant. For a built-in grain, it then refuses everything that the
/// grain's ``AccessPolicy`` does not allow.
package struct AccessGate: Sendable {
    private let type: GrainType
    /// The policy of a built-in grain, or `nil` for a grain of the application.
    private let rules: AccessRules?

    init(type: GrainType, rules: AccessRules?) {
        self.type = type
        self.rules = rules
    }

    /// Checks a call against the state that its handler will see.
    ///
    /// - Parameter request: Describes the call. It is evaluated only for a user's call.
    /// - Throws: ``OrchestraError`` with `notFound` or `forbidden`, or the error of the policy's rule.
    func authorize(
        _ operation: GrainOperation, payload: Bytes, from caller: Caller, on grain: any Grain,
        request: () -> AccessRequest
    ) throws {
        guard caller.authority == .user else { return }
        let request = request()
        if rules?.isShared != true { try AccessGate.checkTenant(of: request.grain, operation, caller) }
        guard let rules else { return }
        guard let check = rules.checks[operation] else { throw refusal(of: "the \(operation)") }
        try check(grain, payload, request)
    }

    /// Limits a search to the grains that its caller may read.
    ///
    /// - Returns: `nil` if the search asks only for the grains of other users.
    /// - Throws: ``OrchestraError`` with `forbidden` if the caller may not search.
    package func narrow(_ original: GrainSearch, for caller: Caller) throws(OrchestraError) -> GrainSearch? {
        guard caller.authority == .user else { return original }
        guard let rule = rules?.search else { throw refusal(of: "a search") }
        var search = original
        if !caller.has(anyOf: [.readCluster, .operateCluster]) {
            if let tenant = search.tenant, tenant != caller.homeTenant { return nil }
            search.tenant = caller.homeTenant
        }
        if caller.has(anyOf: rule.all) { return search }
        guard caller.has(anyOf: rule.own), let owner = caller.ownerID else { throw .missing(rule.own + rule.all) }
        guard search.owners.isEmpty || search.owners.contains(owner) else { return nil }
        search.owners = [owner]
        return search
    }

    /// Checks that a user stays in their own tenant, unless they have a permission for the whole cluster.
    static func checkTenant(of grain: GrainID, _ operation: GrainOperation, _ caller: Caller) throws(OrchestraError) {
        if caller.authority != .user || caller.homeTenant.owns(grain.key) || caller.isOperator { return }
        guard caller.has(.readCluster) else { throw OrchestraError(.notFound, "\(grain) was not found.") }
        if case .command = operation { throw .missing([.operateCluster]) }
    }

    private func refusal(of what: String) -> OrchestraError {
        OrchestraError(.forbidden, "Only the runtime and application code can use \(what) of the grain type \(type).")
    }
}

extension GrainCatalog {
    /// Passes a search through the gate of its grain type. See ``AccessGate/narrow(_:for:)``.
    func narrow(_ search: GrainSearch, for caller: Caller) throws(OrchestraError) -> GrainSearch? {
        let type = try GrainType(search.type)
        return try (kinds[type]?.gate ?? AccessGate(type: type, rules: nil)).narrow(search, for: caller)
    }
}

extension SiloMessage {
    /// Checks that a user may send the message to a silo.
    func authorize(_ caller: Caller) throws(OrchestraError) {
        guard caller.authority == .user else { return }
        switch self {
        // The gate of the grain type limits the search.
        case .search: return
        case .drain, .describePartitions: guard caller.isOperator else { throw .missing([.operateCluster]) }
        case .release, .pause: throw OrchestraError(.forbidden, "Only nodes can send this message to a silo.")
        }
    }
}
