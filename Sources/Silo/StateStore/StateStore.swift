import Foundation
import GRDB
package import OrchestraCore
import OrchestraSQLite

/// A local copy of one partition's changelog in SQLite, with indexes of the grains' reminders and listings.
///
/// The changelog remains the source of truth, so a store can be discarded at any time. Every value has a checksum,
/// which is verified when the value is read. The methods block, and only one thread may use a store at a time.
package final class StateStore {
    /// The version of the tables. A store with another version is discarded.
    private static let formatVersion = 3

    private static let schema = """
        CREATE TABLE checkpoint (identity TEXT, next INT, complete_at INT, required_sequence INT);
        CREATE TABLE totals (tenant TEXT PRIMARY KEY, grains INT, bytes INT) WITHOUT ROWID;
        CREATE TABLE own (key BLOB PRIMARY KEY, position INT, checksum INT, value BLOB);
        CREATE TABLE grains (
            id INTEGER PRIMARY KEY, key BLOB UNIQUE, type TEXT, tenant TEXT, has_orphans INT, wake INT, due INT,
            lists TEXT, size INT, name TEXT, status TEXT, owner TEXT, at INT, has_attributes INT,
            checksum INT, value BLOB);
        CREATE TABLE attributes (grain INT, name TEXT, value TEXT, at INT, PRIMARY KEY (grain, name)) WITHOUT ROWID;
        CREATE INDEX by_attribute ON attributes (name, value, at);
        CREATE TABLE pages (grain INT, list TEXT, life INT, first INT, size INT, checksum INT, value BLOB);
        CREATE UNIQUE INDEX pages_by_grain ON pages (grain, list, life, first);
        CREATE INDEX by_wake ON grains (wake) WHERE wake IS NOT NULL;
        CREATE INDEX by_time ON grains (type, at) WHERE at IS NOT NULL;
        CREATE INDEX by_name ON grains (name, at, status) WHERE name IS NOT NULL;
        CREATE INDEX by_status ON grains (status, at, name) WHERE status IS NOT NULL;
        CREATE INDEX by_owner ON grains (owner, at) WHERE owner IS NOT NULL;
        CREATE INDEX by_tenant ON grains (tenant, at) WHERE tenant <> '' AND at IS NOT NULL;
        PRAGMA user_version = \(formatVersion);
        """

    private var queue: DatabaseQueue
    /// The number of rows that the connection had changed when the current vacuum began.
    private var changeCountAtVacuum: Int?
    private let identity: String
    /// The position of the latest write, or `nil` if the store is new.
    package private(set) var checkpoint: Checkpoint?

    /// Opens or creates the store in a directory.
    ///
    /// - Parameters:
    ///   - identity: Identifies the incarnation of the changelog.
    ///   - isDurable: Whether the store must remain intact when the machine crashes.
    /// - Throws: ``StoreError`` with `corrupt` if the store is damaged or belongs to another format or changelog.
    package init(directory: String, identity: String, isDurable: Bool = true) throws(StoreError) {
        do {
            try FileManager.default.createDirectory(
                atPath: directory, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o700])
        } catch {
            throw StoreError(.unavailable, "Cannot create \(directory): \(error.localizedDescription)")
        }
        var configuration = Configuration()
        configuration.label = "state"
        configuration.foreignKeysEnabled = false
        // If a rollback fails, the store must report an error instead of trapping.
        configuration.allowsUnsafeTransactions = true
        configuration.prepareDatabase { database in
            try database.execute(
                sql: """
                    PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = \(isDurable ? "NORMAL" : "OFF");
                    PRAGMA journal_mode = WAL; PRAGMA journal_size_limit = 8388608; PRAGMA cache_size = -2000;
                    PRAGMA cell_size_check = ON;
                    """)
            try database.applyCommonSettings()
        }
        do {
            queue = try DatabaseQueue(path: directory + "/state.sqlite", configuration: configuration)
        } catch {
            throw StoreError(classifying: error)
        }
        self.identity = identity
        switch try access({ try Int.fetchOne($0, sql: "PRAGMA user_version") ?? 0 }) {
        case 0: try transaction { try $0.execute(sql: StateStore.schema) }
        case StateStore.formatVersion: break
        default: throw StoreError(.corrupt, "The store was written by another version.")
        }
        // A crash may have interrupted a vacuum.
        StoreCopy.delete(of: queue.path)
        checkpoint = try access { database in
            try database.rows("SELECT identity, next, complete_at, required_sequence FROM checkpoint") { row in
                guard try row.text(0) == identity else {
                    throw StoreError(.corrupt, "The store belongs to another changelog.")
                }
                return try Checkpoint(offset: row.integer(1), completeAt: row.time(2), requiredSequence: row.integer(3))
            }.first
        }
    }

    /// Deletes the store in a directory. It must not be open.
    package static func delete(directory: String) { try? FileManager.default.removeItem(atPath: directory) }

    // MARK: Writing

    /// Applies changes and moves the checkpoint, in one transaction.
    ///
    /// - Returns: The amount by which the store's totals have changed.
    package func write(
        _ grains: [GrainID: GrainWrite], own: some Sequence<PartitionRecord>, at checkpoint: Checkpoint
    ) throws(StoreError) -> StoredTotals {
        var growth: [Tenant: (grains: Int, bytes: Int)] = [:]
        try transaction { database in
            for (id, write) in grains {
                var writer = try GrainWriter(id, database)
                try writer.apply(write)
                let sum = growth[writer.tenant] ?? (0, 0)
                growth[writer.tenant] = (sum.grains + writer.addedGrains, sum.bytes + writer.addedBytes)
            }
            for (tenant, added) in growth where added != (0, 0) {
                try database.run(
                    """
                    INSERT INTO totals VALUES (CAST(?1 AS TEXT), ?2, ?3)
                    ON CONFLICT DO UPDATE SET grains = grains + ?2, bytes = bytes + ?3
                    """, [tenant.name.sqlText, added.grains, added.bytes])
                try database.run(
                    "DELETE FROM totals WHERE tenant = CAST(? AS TEXT) AND grains = 0 AND bytes = 0",
                    [tenant.name.sqlText])
            }
            for record in own {
                guard let value = record.value else {
                    try database.run("DELETE FROM own WHERE key = ?", [record.key.blob])
                    continue
                }
                try database.run(
                    "REPLACE INTO own VALUES (?, ?, ?, ?)",
                    [record.key.blob, record.offset, value.checksum, value.blob])
            }
            try database.run(
                """
                REPLACE INTO checkpoint (rowid, identity, next, complete_at, required_sequence)
                VALUES (1, CAST(? AS TEXT), ?, ?, ?)
                """,
                [
                    identity.sqlText, checkpoint.offset, checkpoint.completeAt.millisecondsSinceEpoch,
                    checkpoint.requiredSequence,
                ])
        }
        self.checkpoint = checkpoint
        return StoredTotals(growth.map { ($0.key, $0.value.grains, $0.value.bytes) })
    }

    private func transaction(_ body: (Database) throws -> Void) throws(StoreError) {
        try access { database in
            try database.inTransaction(.immediate) {
                try body(database)
                return .commit
            }
        }
    }

    /// Provides the connection, and classifies the errors that occur.
    private func access<Value>(_ body: (Database) throws -> Value) throws(StoreError) -> Value {
        do {
            return try queue.inDatabase(body)
        } catch {
            throw StoreError(classifying: error)
        }
    }

    // MARK: Purging deleted data

    /// Empties the write-ahead log, which still has the earlier contents of changed pages.
    package func truncateLog() throws(StoreError) {
        try access { try $0.execute(sql: "PRAGMA wal_checkpoint(TRUNCATE)") }
    }

    /// Prepares a vacuum if the last one was at least `interval` ago.
    ///
    /// The store can be read while the returned copy is written, but it must not be changed.
    package func beginVacuum(every interval: Duration, at now: Timestamp) throws(StoreError) -> StoreCopy? {
        guard try access({ try $0.needsVacuum(every: interval, at: now) }) else { return nil }
        // The copy reads only the main file. The log must also be empty when that file is replaced.
        try truncateLog()
        changeCountAtVacuum = try access(\.totalChangesCount)
        return try StoreCopy(of: queue.path)
    }

    /// Replaces the store's file with a copy that has been written completely.
    ///
    /// - Throws: ``StoreError`` with `unavailable` if the store has changed since the vacuum began.
    package func finishVacuum(with copy: StoreCopy, at now: Timestamp) throws(StoreError) {
        guard try access(\.totalChangesCount) == changeCountAtVacuum.take() else {
            throw StoreError(.unavailable, "The store has changed during its vacuum.")
        }
        do {
            try queue.close()
            let wasReplaced = rename(copy.path, queue.path) == 0
            queue = try DatabaseQueue(path: queue.path, configuration: queue.configuration)
            guard wasReplaced else { throw StoreError(.unavailable, "Cannot replace \(queue.path).") }
        } catch {
            throw StoreError(classifying: error)
        }
        try access { try $0.recordVacuum(at: now) }
    }

    // MARK: Reading

    package func totals() throws(StoreError) -> StoredTotals {
        let tenants = try access { database in
            try database.rows("SELECT tenant, grains, bytes FROM totals") { row in
                let name = try row.text(0)
                return try (
                    tenant: Tenant(owning: "~\(name)~"), grains: Int(row.integer(1)), bytes: Int(row.integer(2))
                )
            }
        }
        return StoredTotals(tenants)
    }

    package func partitionRecords() throws(StoreError) -> [PartitionRecord] {
        try access { database in
            try database.rows("SELECT key, position, checksum, value FROM own") { row in
                try PartitionRecord(key: row.bytes(0)[...], value: row.checkedValue(2), offset: row.integer(1))
            }
        }
    }

    /// Passes the id of every stored grain to a closure, which must not use the store.
    package func forEachGrain(_ body: (GrainID) -> Void) throws(StoreError) {
        try access { database in
            try database.forEachRow("SELECT key FROM grains") { body(try $0.grain(0)) }
        }
    }

    /// Reads a grain, or one part of it.
    ///
    /// - Parameters:
    ///   - id: The grain.
    ///   - lastPage: The last page of the previous part. Only the first part has the grain's own record.
    ///   - maximumBytes: The size of the pages after which the part ends.
    package func read(_ id: GrainID, after lastPage: PageKey? = nil, maximumBytes: Int = .max) throws(StoreError)
        -> StoredGrain
    {
        try access { database in
            let rows = try database.rows("SELECT id, checksum, value FROM grains WHERE key = ?", [id.storedKey]) {
                row in
                try (number: row.integer(0), record: row.checkedValue(1))
            }
            guard let grain = rows.first else { return StoredGrain(id: id) }
            var part = StoredGrain(id: id, record: lastPage == nil ? grain.record : nil)
            var size = 0
            // No list has an empty name.
            let start = lastPage ?? PageKey(list: ListName(name: "", life: .min), first: .min)
            try database.scan(
                """
                SELECT list, life, first, checksum, value FROM pages
                WHERE grain = ? AND (list, life, first) > (CAST(? AS TEXT), ?, ?) ORDER BY list, life, first
                """, [grain.number, start.list.name.sqlText, start.list.life, start.first]
            ) { row in
                part.hasMorePages = size >= maximumBytes
                guard !part.hasMorePages else { return false }
                let key = try PageKey(list: ListName(name: row.text(0), life: row.integer(1)), first: row.integer(2))
                let value: Bytes = try row.checkedValue(3) ?? []
                part.pages.append((key, value))
                size += value.count
                return true
            }
            return part
        }
    }

    /// Returns the grains that have a reminder that is due, or pages that must be deleted.
    ///
    /// - Returns: Up to `limit` grains from the cursor on, and the position of the next grain if there is one.
    package func grains(
        dueBy time: Timestamp, from cursor: TimerCursor, limit: Int
    ) throws(StoreError) -> (due: [(grain: GrainID, position: TimerCursor)], next: TimerCursor?) {
        var due: [(grain: GrainID, position: TimerCursor)] = []
        var next: TimerCursor? = nil
        try access { database in
            try database.scan(
                """
                SELECT wake, id, key FROM grains INDEXED BY by_wake WHERE wake >= ?1 AND (wake > ?1 OR id >= ?2)
                ORDER BY wake, id
                """, [cursor.due.millisecondsSinceEpoch, cursor.row]
            ) { row in
                var position = TimerCursor(due: try row.time(0))
                position.row = try row.integer(1)
                guard position.due <= time, due.count < limit else {
                    next = position
                    return false
                }
                due.append((try row.grain(2), position))
                return true
            }
        }
        return (due, next)
    }

    /// Passes the matching grains to a closure in the order of their times, until it returns `false`. The closure
    /// must not use the store.
    package func search(_ filter: ListingFilter, _ receive: (GrainID, Timestamp) -> Bool) throws(StoreError) {
        try access { database in
            let (query, values) = try ListingIndex.best(for: filter, in: database).index.query(for: filter)
            try database.scan(query, values) { try receive($0.grain(0), $0.time(1)) }
        }
    }

    /// Returns the time up to which a search examines only a few thousand entries, or `nil` if the whole search does.
    package func endOfPage(_ filter: ListingFilter) throws(StoreError) -> Timestamp? {
        try access { try ListingIndex.best(for: filter, in: $0).endOfPage }
    }
}

extension StoredTotals {
    fileprivate init(_ tenants: [(tenant: Tenant, grains: Int, bytes: Int)]) {
        self.init()
        for (tenant, count, size) in tenants {
            grains = grains + count
            bytes = bytes + size
            bytesByTenant[tenant, default: 0] += size
        }
    }
}

extension GrainID {
    /// The value of the `key` column.
    var storedKey: Data { Data(description.utf8) }
}

extension ArraySlice<UInt8> {
    var blob: Data { Data(self) }
    var checksum: Int64 { Int64(murmur2(self)) }
}

extension Row {
    func time(_ column: Int) throws -> Timestamp { Timestamp(millisecondsSinceEpoch: try integer(column)) }

    fileprivate func grain(_ column: Int) throws -> GrainID {
        let key = try text(column)
        do {
            return try GrainID(parsing: key)
        } catch {
            throw StoreError(.corrupt, "A grain's key is invalid.")
        }
    }

    /// Returns the value that follows its checksum.
    fileprivate func checkedValue(_ column: Int) throws -> Bytes? {
        let value: Bytes? = try hasNull(atIndex: column + 1) ? nil : bytes(column + 1)[...]
        guard try optionalInteger(column) == value?.checksum else {
            throw StoreError(.corrupt, "A value does not match its checksum.")
        }
        return value
    }
}
