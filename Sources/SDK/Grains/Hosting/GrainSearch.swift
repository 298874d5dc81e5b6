package import OrchestraCore
import OrchestraRecords

/// A search that filters grains by their ``GrainListing`` and runs a query on each match.
package struct GrainSearch: Sendable, Equatable, Codable {
    /// The sort key of a grain in the results.
    package struct Place: Sendable, Hashable, Codable, Comparable {
        package var at: Timestamp
        package var key: String

        package init(at: Timestamp, key: String) {
            self.at = at
            self.key = key
        }

        package static func < (left: Place, right: Place) -> Bool {
            left.at == right.at ? left.key.utf8.lexicographicallyPrecedes(right.key.utf8) : left.at < right.at
        }
    }

    package var type: String
    package var name: String?
    /// The statuses to match. An empty array matches any status.
    package var statuses: [String] = []
    /// Whether to sort the oldest grains first instead of the newest.
    package var isOldestFirst = false
    package var since: Timestamp?
    /// The tenant to match, or `nil` for all tenants.
    package var tenant: Tenant?
    /// The time before which a grain must have been listed, or `nil` for no limit.
    package var until: Timestamp?
    /// The owner ids to match. An empty array matches any owner.
    package var owners: [String] = []
    /// The search attributes that a grain must all have.
    package var attributes: [String: String] = [:]
    /// The pagination cursor. Results start after this position.
    package var after: Place?
    package var limit: Int
    /// Whether the receiving silo forwards the search to all other silos.
    package var isEverywhere = true
    /// The name of the query to run on each match. The query must have no properties. If it is `nil`, the
    /// results have only keys.
    package var query: String?

    package init(_ type: GrainType, query: String?, limit: Int) {
        self.type = type.name
        self.query = query
        self.limit = limit
    }

    /// Returns whether `left` comes before `right` in the results.
    package func isOrdered(_ left: Place, _ right: Place) -> Bool { isOldestFirst ? left < right : right < left }
}

/// The result of a ``GrainSearch``.
package struct FoundGrains: Sendable, Equatable, Codable {
    package struct Element: Sendable, Equatable, Codable {
        package var place: GrainSearch.Place
        /// The query's reply as JSON, or `nil` if the grain has since been deleted or cannot be decoded.
        package var reply: String?

        package init(place: GrainSearch.Place, reply: String? = nil) {
            self.place = place
            self.reply = reply
        }
    }

    package var grains: [Element] = []
    /// The partitions that were searched.
    package var partitions: Set<Int32> = []
    /// Whether all partitions were searched. A partition is briefly unavailable while it moves between silos.
    package var isComplete = false
    /// Whether a silo that was searched is full, and therefore runs no workflows.
    package var hasFullSilo: Bool?
    /// The last position of a result that was cut short by ``maximumBytes``. Later grains may be missing.
    package var cutAfter: GrainSearch.Place?

    package init() {}

    /// The size of the replies at which a result ends early, so that it fits into one message.
    package static let maximumBytes = 2 << 20

    /// Merges the results of another silo into these results.
    package mutating func merge(_ other: FoundGrains, _ wanted: GrainSearch) {
        // Keys are compared by byte, because Swift treats the two encodings of "é" as one string.
        let known = Set(grains.map { Array($0.place.key.utf8) })
        grains += other.grains.filter { !known.contains(Array($0.place.key.utf8)) }
        grains.sort { wanted.isOrdered($0.place, $1.place) }
        grains.removeLast(max(grains.count - wanted.limit, 0))
        partitions.formUnion(other.partitions)
        hasFullSilo = hasFullSilo ?? other.hasFullSilo
        cutAfter = [cutAfter, other.cutAfter].compactMap(\.self).min(by: wanted.isOrdered)
        var bytes = 0
        for (index, grain) in grains.enumerated() {
            bytes += grain.reply?.utf8.count ?? 0
            guard bytes > FoundGrains.maximumBytes || grain.place == cutAfter else { continue }
            cutAfter = grain.place
            return grains.removeSubrange((index + 1)...)
        }
    }
}
