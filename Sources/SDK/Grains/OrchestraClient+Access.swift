package import OrchestraCore

extension OrchestraClient {
    /// A client for the same user that has the authority of the application, to which no access policy applies.
    ///
    /// The silo does not check its calls, so each use must say why the user may make them.
    package var asApplication: OrchestraClient { acting(as: caller.inherited, in: tenant) }

    /// Returns a client for a user's tenant, and the user's name without that tenant's prefix.
    ///
    /// - Parameters:
    ///   - user: A name such as `ada`, or `~acme~ada` for a user of the tenant `acme`.
    ///   - name: The tenant's name, if the caller has given it separately.
    /// - Throws: ``OrchestraError`` with `forbidden` if the client cannot reach the tenant, or with `invalidArgument`
    ///   if the two tenants differ.
    package func resolve(user: String, tenant name: String? = nil) throws(OrchestraError) -> (
        cluster: OrchestraClient, user: String
    ) {
        let prefixed = Tenant(owning: user)
        guard prefixed != .none else { return (try restricted(to: name), user) }
        guard name ?? prefixed.name == prefixed.name else {
            throw OrchestraError(
                .invalidArgument, "The user \"\(user.prefix(100))\" belongs to another tenant.",
                nextStep: "Name the tenant only once.")
        }
        return (try restricted(to: prefixed.name), prefixed.localName(of: user))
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
