import HTTPTypes
import OrchestraCore
import OrchestraWorkflows

/// A permission of an API key, a token or a user whom a gateway extension has identified.
public enum AccessScope: String, Codable, Sendable, Hashable, CaseIterable {
    /// Start workflows and conversations, and read, signal, resume and cancel the caller's own.
    case runWorkflows = "workflows:run"
    /// Read all workflows of the tenant.
    case readWorkflows = "workflows:read"
    /// Fork and reset workflows, and act on other users' workflows.
    case manageWorkflows = "workflows:manage"
    /// Decide approval requests.
    case decide = "workflows:decide"
    /// Call the application's grains.
    case callGrains = "grains:call"
    /// Inspect the cluster, and use the caller's other scopes to read in every tenant.
    case readCluster = "cluster:read"
    /// Drain silos, replay dead letters, and use the caller's other scopes to make changes in every tenant.
    case operateCluster = "cluster:operate"

    /// The scopes that a tenant's caller cannot have.
    package static let ofCluster: Set<AccessScope> = [.readCluster, .operateCluster]
}

/// The sender of a request, as its credential describes it.
struct Principal: Sendable {
    /// The identity that travels with the work.
    let caller: Caller
    let scopes: Set<AccessScope>
    let tenant: Tenant
    /// The time at which the credential expires, or `nil` if it never expires.
    let expiresAt: Timestamp?

    /// The unauthenticated caller of an open gateway. It has every scope.
    static let anonymous = Principal(unauthenticated: .anonymous, scopes: Set(AccessScope.allCases))

    /// The sender of a request to a public endpoint. It has no scope, and `channel` only makes the access rules apply.
    static let publicRequest = Principal(
        unauthenticated: Caller.anonymous.changing { $0.authentication = .channel }.asUser, scopes: [])

    private init(unauthenticated caller: Caller, scopes: Set<AccessScope>) {
        self.caller = caller
        self.scopes = scopes
        tenant = .none
        expiresAt = nil
    }

    /// Creates an authenticated principal.
    ///
    /// `groups` lists the groups whose approval requests the user may decide. Pass `nil` for all groups.
    /// `otherRequesters` has the requester ids of the same person's linked accounts.
    init(
        _ authentication: Caller.Authentication, user: String, tenant: Tenant, groups: Set<String>?,
        scopes: Set<AccessScope>,
        keyID: String? = nil, claims: [String: JSONValue] = [:], otherRequesters: Set<String> = [],
        expiresAt: Timestamp?
    ) {
        self.scopes = tenant == .none ? scopes : scopes.subtracting(AccessScope.ofCluster)
        self.tenant = tenant
        self.expiresAt = expiresAt
        let permissions: [AccessScope: Caller.Permission] = [
            .runWorkflows: .run, .readWorkflows: .read, .manageWorkflows: .manage, .decide: .decide,
            .readCluster: .readCluster, .operateCluster: .operateCluster,
        ]
        var fields = Caller.Fields()
        fields.authentication = authentication
        fields.user = user
        fields.keyID = keyID
        fields.claims = claims
        fields.homeTenant = tenant == .none ? nil : tenant.name
        fields.groups = groups ?? []
        fields.permissions = Set(self.scopes.compactMap { permissions[$0] } + (groups == nil ? [.anyGroup] : []))
        fields.isDirect = true
        fields.otherRequesters = otherRequesters
        caller = Caller(fields)
    }

    var hasExpired: Bool { expiresAt.map { $0 <= .now } ?? false }

    /// The tenant that the caller may read, or `nil` for all tenants.
    var readableTenant: Tenant? { scopes.isDisjoint(with: AccessScope.ofCluster) ? tenant : nil }

    /// Resolves a name that the caller uses to a key in the cluster.
    ///
    /// - Parameter isChange: Whether the request may change the grain or workflow.
    /// - Throws: ``Problem`` 400 for an empty name, 404 for a key of a tenant that the caller cannot read, and 403 for
    ///   a change in another tenant without `cluster:operate`.
    func key(_ name: String, isChange: Bool) throws(Problem) -> String {
        let key = tenant.key(name)
        guard key != tenant.key("") else {
            throw Problem(
                .badRequest, code: "invalidArgument", detail: "The id or key is empty.",
                nextStep: "Use 1 to \(GrainID.maximumKeyLength) bytes of UTF-8 without NUL.")
        }
        guard readableTenant?.owns(key) ?? true else {
            throw Problem(
                .notFound, code: "notFound", detail: "\"\(name.prefix(100))\" was not found.", nextStep: "Check the id."
            )
        }
        guard !isChange || tenant.owns(key) || scopes.contains(.operateCluster) else {
            throw Problem(
                .forbidden, code: "forbidden", detail: "Changes in another tenant need the scope cluster:operate.",
                nextStep: "Use a key of that tenant, or one with cluster:operate.")
        }
        return key
    }

    /// Returns the response body for a request that changed a workflow. It has details only for a caller with
    /// `workflows:read`.
    func shown(_ workflow: WorkflowSnapshot) -> API.Workflow {
        guard !scopes.contains(.readWorkflows) else { return API.Workflow(workflow) }
        return API.Workflow(id: workflow.workflowID, status: API.Workflow.Status(workflow.status))
    }
}
