import OrchestraCore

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
    }

    let tenant: Tenant
    private(set) var addedGrains = 0
    private(set) var addedBytes = 0

    private let id: GrainID
    private let database: Database
    private let old: Row?

    init(_ id: GrainID, _ database: Database) throws(StoreError) {
        self.id = id
        self.database = database
        tenant = Tenant(owning: id.key)
        old = try database.rows(
            "SELECT id, has_orphans, due, lists, size, checksum, has_attributes FROM grains WHERE key = ?",
            [.key(of: id)]
        ) {
            Row(
                number: $0.integer(0), hasOrphans: $0.integer(1) != 0, due: $0.optionalInteger(2), lists: $0.text(3),
                size: Int($0.integer(4)), exists: !$0.isNull(5), hasAttributes: $0.integer(6) != 0)
        }.first
    }

    mutating func apply(_ write: GrainWrite) throws(StoreError) {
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
                "SELECT DISTINCT list, life FROM pages WHERE grain = ?", [.integer(old.number)]
            ) {
                ListName(name: $0.text(0), life: $0.integer(1))
            }.contains(where: isOrphan)
        }
        if !row.exists, !row.hasOrphans {
            try deleteAttributes()
            try database.run("DELETE FROM grains WHERE id = ?", [.integer(old.number)])
        } else if case .none = write.record {
            try database.run(
                "UPDATE grains SET has_orphans = ?, wake = ? WHERE id = ?", schedule(of: row) + [.integer(old.number)])
        } else {
            _ = try put(row, record)
        }
    }

    private func schedule(of row: Row) -> [Database.Value] {
        [.integer(row.hasOrphans ? 1 : 0), .integer(row.hasOrphans ? 0 : row.due)]
    }

    private func deleteAttributes() throws(StoreError) {
        guard let old, old.hasAttributes else { return }
        try database.run("DELETE FROM attributes WHERE grain = ?", [.integer(old.number)])
    }

    /// Writes the grain's row and its search attributes, and returns the row's id.
    private func put(_ row: Row, _ record: GrainWrite.Record?) throws(StoreError) -> Int64 {
        let listing = record?.listing
        let attributes = listing?.attributes ?? [:]
        var values: [Database.Value] = [.integer(old?.number), .key(of: id), .text(id.type.name), .text(tenant.name)]
        values += schedule(of: row)
        values += [.integer(row.due), .text(row.lists), .integer(Int64(row.size))]
        values += [.text(listing?.name), .text(listing?.status), .text(listing?.owner), .time(listing?.at)]
        values += [.integer(listing?.awaitsApproval == true ? 1 : 0), .integer(attributes.isEmpty ? 0 : 1)]
        values += .checked(record?.value)
        try database.run("REPLACE INTO grains VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", values)
        let number = database.lastRowID
        try deleteAttributes()
        for (name, value) in attributes {
            try database.run(
                "INSERT INTO attributes VALUES (?, ?, ?, ?)",
                [.integer(number), .text(name), .text(value), .time(listing?.at)])
        }
        return number
    }

    private mutating func writePages(_ pages: [PageKey: (value: Bytes, size: Int)?], of grain: Int64) throws(StoreError)
    {
        for (key, page) in pages {
            let place: [Database.Value] = [
                .integer(grain), .text(key.list.name), .integer(key.list.life), .integer(key.first),
            ]
            if old != nil {
                let condition = "grain = ? AND list = ? AND life = ? AND first = ?"
                for size in try database.rows("SELECT size FROM pages WHERE \(condition)", place, { $0.integer(0) }) {
                    try database.run("DELETE FROM pages WHERE \(condition)", place)
                    addedBytes -= Int(size)
                }
            }
            guard let page else { continue }
            try database.run(
                "INSERT INTO pages VALUES (?, ?, ?, ?, ?, ?, ?)",
                place + [.integer(Int64(page.size))] + .checked(page.value))
            addedBytes += page.size
        }
    }
}
