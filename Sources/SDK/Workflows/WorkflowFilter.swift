import Foundation
public import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// The conditions that a workflow must all meet to appear in a list or to be part of a batch operation.
///
/// ```swift
/// let filter = WorkflowFilter(name: "Order", statuses: [.failed], attributes: ["customer": "acme"])
/// let page = try await cluster.workflows(matching: filter)
/// ```
public struct WorkflowFilter: Codable, Sendable, Hashable {
    /// The maximum number of characters in ``name`` and ``owner``.
    package static let maximumNameLength = 200

    /// The name of the workflow type, or `nil` for any.
    public var name: String?
    /// The statuses to match. An empty set matches any status.
    public var statuses: Set<WorkflowSnapshot.Status>
    /// The name of the tenant's user who started the workflow, or `nil` for any.
    public var owner: String?
    /// The earliest acceptance time, or `nil` for no limit.
    public var since: Timestamp?
    /// The time before which the workflow was accepted, or `nil` for no limit.
    public var until: Timestamp?
    /// The values of search attributes, by name. They must be equal, byte for byte.
    public var attributes: [String: String]

    /// Creates a filter. Each parameter sets the property of the same name, and by default matches every workflow.
    public init(
        name: String? = nil, statuses: Set<WorkflowSnapshot.Status> = [], owner: String? = nil, since: Timestamp? = nil,
        until: Timestamp? = nil, attributes: [String: String] = [:]
    ) {
        self.name = name
        self.statuses = statuses
        self.owner = owner
        self.since = since
        self.until = until
        self.attributes = attributes
    }

    /// Returns the search for the matching workflows.
    ///
    /// - Parameter tenant: The tenant to which ``owner`` belongs.
    /// - Throws: ``OrchestraError`` with `invalidArgument` for an invalid search attribute.
    package func search(in tenant: Tenant, query: String?, limit: Int) throws(OrchestraError) -> GrainSearch {
        guard [name, owner].allSatisfy({ $0?.unicodeScalars.count ?? 0 <= WorkflowFilter.maximumNameLength }) else {
            throw OrchestraError(
                .invalidArgument, "The name of the filter's workflow or owner is too long.",
                nextStep: "Use at most \(WorkflowFilter.maximumNameLength) characters.")
        }
        var checked = SearchAttributes()
        for (name, value) in attributes { try checked.set(value, for: name) }
        var search = GrainSearch(WorkflowGrain.type, query: query, limit: limit)
        search.name = name
        search.statuses = statuses.map(\.rawValue).sorted()
        search.attributes = attributes
        search.since = since
        search.until = until
        search.owners = owner.map { Caller.identities(named: $0, in: tenant).compactMap(\.ownerID) } ?? []
        return search
    }
}

extension Caller {
    /// Returns the identities that a user name can stand for: an API key, a token's subject and an external account.
    package static func identities(named user: String, in tenant: Tenant) -> [Caller] {
        [Authentication.key, .token, .channel].map { kind in
            Caller(tenant: tenant == .none ? nil : tenant.name, user: user).changing { $0.authentication = kind }
        }
    }
}

/// The search attributes that one execution of a workflow has set.
struct SearchAttributes {
    private static let maximumCount = 20

    private(set) var values: [String: String] = [:]

    mutating func set(_ value: String?, for name: String) throws(OrchestraError) {
        let count = values.count + (values[name] == nil && value != nil ? 1 : 0)
        guard NotificationEvent.isValid(topic: name), value?.utf8.count ?? 0 <= 200,
            count <= SearchAttributes.maximumCount
        else {
            throw OrchestraError(
                .invalidArgument, "The search attribute \"\(name.prefix(100))\" is invalid.",
                nextStep: "Use at most \(SearchAttributes.maximumCount) attributes, names with 1 to 100 of the "
                    + "characters A-Z a-z 0-9 . _ -, and values of at most 200 bytes.")
        }
        values[name] = value
    }
}

extension Caller {
    /// Returns the names of the other users who have asked for a tenant's work that runs under this identity.
    ///
    /// An external account adds every user to whom it has been linked, so users outside the tenant are left out.
    package func otherRequesterNames(in tenant: Tenant) -> [String] {
        fields.otherRequesters.compactMap { id in
            guard let user = Caller.userName(inRequesterID: id) else { return nil }
            return id == Caller.requesterID(of: user, in: tenant) ? user : nil
        }.sorted()
    }

    /// Returns the requester id that a user has with every kind of credential.
    package static func requesterID(of user: String, in tenant: Tenant) -> String {
        Caller(tenant: tenant == .none ? nil : tenant.name, user: user).requesterID ?? ""
    }

    /// Returns the user's name in a requester id, which is a tenant, a slash and the percent-encoded name.
    package static func userName(inRequesterID id: String) -> String? {
        id.split(atLast: "/")?.tail.removingPercentEncoding
    }
}

extension GrainListing {
    /// Returns the attributes of the workflows that have copied a user's data. Applications cannot set this name.
    package static func attributes(ofCopiesFrom requesterID: String) -> [String: String] {
        ["$copyOf." + shortDigest(of: requesterID): "true"]
    }
}
