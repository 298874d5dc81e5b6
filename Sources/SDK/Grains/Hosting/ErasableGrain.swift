package import OrchestraCore
package import OrchestraRecords

/// A built-in grain with JSON state that stores data from the workflows of users. It handles ``EraseData``.
///
/// The deletion of a user or a tenant finds these grains by their listings. For the deletion of one workflow, a grain
/// registers with that workflow when it stores data from it.
package protocol ErasableGrain: BuiltInGrain {
    /// The values by which a deletion finds the grain, or `nil` if it has nothing to erase.
    var listing: GrainListing? { get }
    /// Whether one grain can have the data of several users. The deletion of a user then visits all grains of the
    /// tenant, and otherwise only those whose listing names the user as its owner.
    static var hasSeveralUsers: Bool { get }
}

extension GrainListing {
    /// Creates the listing of an ``ErasableGrain``.
    ///
    /// - Parameters:
    ///   - owner: The owner id of the user whose data the grain has, if there is only one.
    ///   - time: The time by which searches order the grain.
    package static func erasable(owner: String? = nil, at time: Timestamp) -> GrainListing {
        GrainListing(name: "", status: "", at: time, owner: owner)
    }
}

/// Tells a grain to remove the data that came from a workflow or a user. The command is idempotent.
package struct EraseData: GrainCommand {
    package typealias Reply = NoReply
    package static let name = "EraseData"

    package enum Source: Codable, Sendable {
        case workflow(id: String)
        /// The user with any of these owner ids.
        case user(owners: [String])
        case everything
    }

    package var source: Source

    package init(_ source: Source) { self.source = source }
}
