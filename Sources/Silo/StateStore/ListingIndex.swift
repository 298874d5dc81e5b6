import GRDB
import OrchestraCore
import OrchestraSQLite

/// The entries of an index that have one value, in the order of their times. A search scans one such range.
enum ListingIndex {
    case attribute(name: String, value: String)
    case column(name: String, value: String)

    /// The number of entries in a page. Skipping them takes well under a millisecond.
    private static let pageSize = 2_000

    /// Chooses the index whose first page reaches the furthest. SQLite cannot choose well, because the store keeps no
    /// statistics.
    ///
    /// - Returns: The index, and the time at which its first page ends. The time is `nil` if there is no further page.
    static func best(for filter: ListingFilter, in database: Database) throws -> (
        index: ListingIndex, endOfPage: Timestamp?
    ) {
        var best: (index: ListingIndex, endOfPage: Timestamp)?
        for index in candidates(for: filter) {
            guard let end = try index.endOfPage(filter, in: database) else { return (index, nil) }
            if let best, filter.isOldestFirst ? end <= best.endOfPage : end >= best.endOfPage { continue }
            best = (index, end)
        }
        if let best { return best }
        let all = ListingIndex.column(name: "type", value: filter.type)
        return (all, try all.endOfPage(filter, in: database))
    }

    /// Returns the indexes that narrow a search, with those that are usually the most selective first.
    private static func candidates(for filter: ListingFilter) -> [ListingIndex] {
        // Grains without a tenant are not in the index of tenants.
        let tenant = filter.tenant == Tenant.none ? nil : filter.tenant?.name
        let columns = [("owner", filter.owner), ("status", filter.status), ("tenant", tenant), ("name", filter.name)]
        return filter.attributes.sorted { $0.key < $1.key }.map { .attribute(name: $0.key, value: $0.value) }
            + columns.compactMap { name, value in value.map { .column(name: name, value: $0) } }
    }

    /// Returns the query for the keys and the times of all grains that match a filter.
    func query(for filter: ListingFilter) -> (text: String, values: StatementArguments) {
        var (conditions, values) = range(of: filter)
        for (name, value) in filter.attributes {
            conditions.append(
                """
                EXISTS (SELECT 1 FROM attributes
                WHERE grain = g.id AND name = CAST(? AS TEXT) AND value = CAST(? AS TEXT))
                """)
            values += [name.sqlText, value.sqlText]
        }
        let columns = [
            ("type", filter.type), ("tenant", filter.tenant?.name), ("name", filter.name), ("status", filter.status),
            ("owner", filter.owner),
        ]
        for case (let column, let value?) in columns {
            conditions.append("g.\(column) = CAST(? AS TEXT)")
            values += [value.sqlText]
        }
        let join = if case .attribute = self { "CROSS JOIN grains g ON g.id = a.grain" } else { "" }
        let condition = conditions.joined(separator: " AND ")
        return ("SELECT g.key, \(time) FROM \(table) \(join) WHERE \(condition) \(order(of: filter))", values)
    }

    private func endOfPage(_ filter: ListingFilter, in database: Database) throws -> Timestamp? {
        let (conditions, values) = range(of: filter)
        let query = """
            SELECT \(time) FROM \(table) WHERE \(conditions.joined(separator: " AND ")) \(order(of: filter))
            LIMIT 1 OFFSET \(ListingIndex.pageSize)
            """
        return try database.rows(query, values) { try $0.time(0) }.first
    }

    /// Returns the conditions that select this index's entries within the times of a filter.
    private func range(of filter: ListingFilter) -> (conditions: [String], values: StatementArguments) {
        var conditions = ["\(time) >= ?", "\(time) <= ?"]
        var values: StatementArguments = [filter.earliest.millisecondsSinceEpoch, filter.latest.millisecondsSinceEpoch]
        switch self {
        case .attribute(let name, let value):
            conditions.append("a.name = CAST(? AS TEXT) AND a.value = CAST(? AS TEXT)")
            values += [name.sqlText, value.sqlText]
        case .column(let name, let value):
            conditions.append("g.\(name) = CAST(? AS TEXT)")
            values += [value.sqlText]
            // SQLite uses a partial index only if the query repeats its condition.
            if name == "tenant" { conditions.append("tenant <> ''") }
        }
        return (conditions, values)
    }

    private var table: String {
        switch self {
        case .attribute: "attributes a INDEXED BY by_attribute"
        case .column("type", _): "grains g INDEXED BY by_time"
        case .column(let name, _): "grains g INDEXED BY by_\(name)"
        }
    }

    private var time: String {
        switch self {
        case .attribute: "a.at"
        case .column: "g.at"
        }
    }

    private func order(of filter: ListingFilter) -> String {
        "ORDER BY \(time) \(filter.isOldestFirst ? "ASC" : "DESC")"
    }
}
