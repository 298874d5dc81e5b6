package import OrchestraCore

extension OrchestraClient {
    /// Throws `forbidden` if a direct caller lacks the permission. Calls from application code are not checked.
    package func require(_ permission: Caller.Permission, to action: String) throws(OrchestraError) {
        guard caller.isDirect, !caller.has(permission), !caller.has(.manage) else { return }
        throw OrchestraError(
            .forbidden, "You need the scope workflows:\(permission.rawValue) to \(action).",
            nextStep: "Use a key or a token with that scope.")
    }

    /// Returns a client for one tenant, which is the client's own or none unless `name` chooses one.
    package func restricted(to name: String?) throws(OrchestraError) -> OrchestraClient {
        var client = self
        client.tenant = tenant ?? Tenant.none
        guard let name else { return client }
        guard let named = Tenant(name) else {
            throw OrchestraError(
                .invalidArgument, "\"\(name.prefix(100))\" is not a valid tenant name.",
                nextStep: "Use 1 to 40 of the characters a-z 0-9 -")
        }
        guard tenant ?? named == named else {
            throw OrchestraError(.forbidden, "This client cannot reach the tenant \"\(name)\".")
        }
        client.tenant = named
        return client
    }
}
