package import OrchestraTesting

extension TestCluster {
    /// Returns the client of a user of the tenant `acme`.
    package func user(_ name: String, in groups: Set<String> = [], canManage: Bool = false) throws -> OrchestraClient {
        try client(as: Caller(tenant: "acme", user: name, groups: groups), canManage: canManage)
    }
}
