import Foundation
import GRDB
import OrchestraCore
import OrchestraSQLite

/// Applies the changes of one grain to the tables.
///
/// A page of a list that its grain no longer uses is an *orphan*. The partition's owner must delete it from the
/// changelog, so a grain with orphans counts as due. A deleted grain keeps a row without a value while it has orphans.
struct GrainWriter {
    private struct Row {
        var number: Int64
        var hasOrphans: Bool
        var due: Int64?
        /// The names of the lists, separated by spaces, or `*` for all.
        var lists: String
        var size: Int
        var exists: Bool
        var hasAttributes = false

        /// The time at which the grain needs attention. Orphans need it at once.
        var wake: Int64? { hasOrphans ? 0 : due }
    }

    let tenant: Tenant
    private(set) var addedGrains = 0
    private(set) var addedBytes = 0

    private let id: GrainID
    private let database: Database
    private let old: Row?

    init(_ id: GrainID, _ database: Database) throws {
        self.id = id
        self.database = database
        tenant = Tenant(owning: id.key)
        old = try database.rows(
            "SELECT id, has_orphans, due, lists, size, checksum, has_attributes FROM grains WHERE key = ?",
            [id.storedKey]
        ) {
            try Row(
                number: $0.integer(0), hasOrphans: $0.integer(1) != 0, due: $0.optionalInteger(2), lists: $0.text(3),
                size: Int($0.integer(4)), exists: !$0.hasNull(atIndex: 5), hasAttributes: $0.integer(6) != 0)
        }.first
    }

    mutating func apply(_ write: GrainWrite) throws {
        var row = old ?? Row(number: 0, hasOrphans: false, due: nil, lists: "", size: 0, exists: false)
        var record: GrainWrite.Record?
        switch write.record {
        case .none: break
        case .delete:
            row.due = nil
            row.lists = ""
            row.size = 0
            row.exists = false
        case .put(let new):
            record = new
            row.due = new.due?.millisecondsSinceEpoch
            row.size = new.size
            row.exists = true
            row.lists = new.lists?.map(\.text).joined(separator: " ") ?? "*"
        }
        addedGrains = (row.exists ? 1 : 0) - (old?.exists == true ? 1 : 0)
        addedBytes = row.size - (old?.size ?? 0)
        let kept = row.lists.split(separator: " ")
        func isOrphan(_ list: ListName) -> Bool { kept != ["*"] && !kept.contains(list.text[...]) }
        row.hasOrphans = Set(write.pages.lazy.filter { $0.value != nil }.map(\.key.list)).contains(where: isOrphan)
        guard let old else {
            guard row.exists || row.hasOrphans else { return }
            return try writePages(write.pages, of: put(row, record))
        }
        try writePages(write.pages, of: old.number)
        if !row.hasOrphans, old.hasOrphans || !old.lists.split(separator: " ").allSatisfy(kept.contains) {
            row.hasOrphans = try database.rows(
                "SELECT DISTINCT list, life FROM pages WHERE grain = ?", [old.number]
            ) {
                try ListName(name: $0.text(0), life: $0.integer(1))
            }.contains(where: isOrphan)
        }
        if !row.exists, !row.hasOrphans {
            try deleteAttributes()
            try database.run("DELETE FROM grains WHERE id = ?", [old.number])
        } else if case .none = write.record {
            try database.run(
                "UPDATE grains SET has_orphans = ?, wake = ? WHERE id = ?", [row.hasOrphans, row.wake, old.number])
        } else {
            _ = try put(row, record)
        }
    }

    private func deleteAttributes() throws {
        guard let old, old.hasAttributes else { return }
        try database.run("DELETE FROM attributes WHERE grain = ?", [old.number])
    }

    /// Writes the grain's row and its search attributes, and returns the row's id.
    private func put(_ row: Row, _ record: GrainWrite.Record?) throws -> Int64 {
        let listing = record?.listing
        let attributes = listing?.attributes ?? [:]
        let time = listing?.at.millisecondsSinceEpoch
        let value = record?.value
        let hasAttributes = !attributes.isEmpty
        try database.run(
            """
            REPLACE INTO grains VALUES (
                ?, ?, CAST(? AS TEXT), CAST(? AS TEXT), ?, ?, ?, CAST(? AS TEXT), ?,
                CAST(? AS TEXT), CAST(? AS TEXT), CAST(? AS TEXT), ?, ?, ?, ?)
            """,
            [
                old?.number, id.storedKey, id.type.name.sqlText, tenant.name.sqlText, row.hasOrphans, row.wake, row.due,
                row.lists.sqlText, row.size, listing?.name.sqlText, listing?.status.sqlText, listing?.owner?.sqlText,
                time, hasAttributes, value?.checksum, value?.blob,
            ])
        let number = database.lastInsertedRowID
        try deleteAttributes()
        for (name, value) in attributes {
            try database.run(
                "INSERT INTO attributes VALUES (?, CAST(? AS TEXT), CAST(? AS TEXT), ?)",
                [number, name.sqlText, value.sqlText, time])
        }
        return number
    }

    private mutating func writePages(_ pages: [PageKey: (value: Bytes, size: Int)?], of grain: Int64) throws {
        for (key, page) in pages {
            let list = key.list.name.sqlText
            if old != nil {
                let place: StatementArguments = [grain, list, key.list.life, key.first]
                let source = "FROM pages WHERE grain = ? AND list = CAST(? AS TEXT) AND life = ? AND first = ?"
                for size in try database.rows("SELECT size \(source)", place, convert: { try $0.integer(0) }) {
                    try database.run("DELETE \(source)", place)
                    addedBytes -= Int(size)
                }
            }
            guard let page else { continue }
            try database.run(
                "INSERT INTO pages VALUES (?, CAST(? AS TEXT), ?, ?, ?, ?, ?)",
                [grain, list, key.list.life, key.first, page.size, page.value.checksum, page.value.blob])
            addedBytes += page.size
        }
    }
}
