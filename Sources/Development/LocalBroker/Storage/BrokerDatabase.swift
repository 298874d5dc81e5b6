import Foundation
import GRDB
import OrchestraCore
import OrchestraSQLite

// The data directory contains `broker.sqlite`, SQLite's own -wal and -shm files, and `broker.lock`. The database has
// these tables:
//
//     topic, topic_config         Topics and their settings.
//     log_partition               One row per partition, with its log start offset. The row also records the log end
//                                 offset for the case that all of the partition's batches have been deleted.
//     batch                       One row per record batch. These rows are the log.
//     producer, aborted           Producer state and aborted transactions per partition (ProducerLedger).
//     transaction_state           The state of each transactional ID (TransactionCoordinator).
//     consumer_group              Consumer groups and their members (GroupCoordinator).
//     group_offset                Committed offsets (GroupCoordinator).
//     pending_offset              Offsets committed in transactions that are still open (GroupCoordinator).
//     garbage                     Partitions of deleted topics, whose batches are being deleted in the background.
//     setting                     The cluster ID and the next producer ID.
//     last_vacuum                 The time at which the file was last rewritten (Maintenance).
//
// The Schema Registry keeps its own tables, with its own migrations, in the same database.

/// The broker's open database, together with the lock on its data directory.
struct BrokerDatabase: Sendable {
    /// The SQLite application ID, "OrB1" in ASCII, which distinguishes a broker database from other SQLite files.
    static let applicationID: Int32 = 0x4f72_4231
    static let fileName = "broker.sqlite"

    let pool: DatabasePool
    let lock: DirectoryLock

    /// Locks a data directory, opens its database and applies any pending migrations.
    ///
    /// - Parameters:
    ///   - directory: The data directory. It is created if it does not exist.
    ///   - syncsToDisk: Whether each commit is flushed to the disk, so that it also survives a power failure.
    /// - Throws: ``OrchestraError`` with the code `unavailable` if another broker is using the directory,
    ///   `badConfiguration` if the directory cannot be used, or `quarantined` if the database is damaged, belongs to
    ///   another program or was written by a newer version.
    static func open(directory: String, syncsToDisk: Bool) throws(OrchestraError) -> BrokerDatabase {
        do {
            try FileManager.default.createDirectory(
                atPath: directory, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o700])
        } catch {
            throw OrchestraError(
                .badConfiguration, "Cannot create the data directory \(directory).",
                nextStep: "Choose a directory that the current user can write to.", cause: error)
        }
        let lock = try DirectoryLock(directory: directory)
        let path = directory + "/" + fileName
        try validateFileHeader(path)
        do {
            let pool = try DatabasePool(path: path, configuration: configuration(syncsToDisk: syncsToDisk))
            try migrate(pool)
            return BrokerDatabase(pool: pool, lock: lock)
        } catch let error as OrchestraError {
            throw error
        } catch {
            throw damaged(path, error)
        }
    }

    /// Loads the stored state. A new database is first assigned a cluster ID.
    func loadState() throws(OrchestraError) -> LoadedState {
        do {
            try pool.write { database in
                try database.execute(
                    sql: "INSERT OR IGNORE INTO setting (name, value) VALUES ('cluster_id', ?)",
                    arguments: [UUID().uuidString])
            }
            return try pool.read { try StateLoader.load(from: $0) }
        } catch let error as OrchestraError {
            throw error
        } catch {
            throw Self.damaged(pool.path, error)
        }
    }

    private static func configuration(syncsToDisk: Bool) -> Configuration {
        var configuration = Configuration()
        configuration.label = "broker"
        configuration.maximumReaderCount = 4
        configuration.busyMode = .timeout(10)
        configuration.prepareDatabase { database in
            // In WAL mode, NORMAL is enough to survive a process crash, because each commit has been handed to the
            // operating system.
            try database.execute(sql: "PRAGMA synchronous = \(syncsToDisk ? "FULL" : "NORMAL")")
            // `Checkpointer` normally runs the checkpoints. This threshold is a fallback for writes that it does not
            // count, such as when only the Schema Registry writes.
            try database.execute(sql: "PRAGMA wal_autocheckpoint = 100000")
            // SQLite reuses the write-ahead log from its beginning. The limit is high so that the file keeps its size,
            // because truncating it delays commits by 340 ms on file systems that discard freed blocks.
            try database.execute(sql: "PRAGMA journal_size_limit = \(2 * Checkpointer.hardLimitBytes)")
            // A negative size is in KiB. The caches can be small, because appending touches few pages and readers scan
            // the log only once.
            try database.execute(sql: "PRAGMA cache_size = \(database.configuration.readonly ? -1000 : -8000)")
            try database.applyCommonSettings()
        }
        return configuration
    }

    /// Throws an error if a file exists at `path` and is not a broker database.
    private static func validateFileHeader(_ path: String) throws(OrchestraError) {
        guard let file = FileHandle(forReadingAtPath: path) else { return }
        defer { try? file.close() }
        let header: [UInt8]
        do {
            header = Array(try file.read(upToCount: 100) ?? Data())
        } catch {
            throw damaged(path, error)
        }
        guard !header.isEmpty else { return }
        guard header.count == 100, header.starts(with: Array("SQLite format 3\0".utf8)) else {
            throw OrchestraError(
                .quarantined, "\(path) is not a SQLite database.",
                nextStep: "Move the file elsewhere, or choose another data directory.")
        }
        let found = header[68..<72].reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
        // The ID is 0 if the process exited before the first migration completed. In that case the database has no
        // broker tables either.
        guard found == UInt32(applicationID) || found == 0 else {
            throw OrchestraError(
                .quarantined, "The database \(path) belongs to another program (application ID \(found)).",
                nextStep: "Choose another data directory.")
        }
    }

    static func damaged(_ path: String, _ cause: any Error) -> OrchestraError {
        OrchestraError(
            .quarantined, "Cannot read the database \(path).",
            nextStep: "Restore it from a backup, or move the data directory elsewhere to start empty.", cause: cause)
    }

    /// Opens an existing database in read-only mode.
    ///
    /// - Throws: ``OrchestraError`` with the code `quarantined` if the database belongs to another program or has a
    ///   different schema version. SQLite errors are rethrown.
    static func openForReading(_ path: String) throws -> DatabaseQueue {
        try validateFileHeader(path)
        var configuration = Configuration()
        configuration.label = "broker check"
        configuration.readonly = true
        let queue = try DatabaseQueue(path: path, configuration: configuration)
        let applied = try validateSchema(queue, path)
        guard applied.isSuperset(of: BrokerSchema.migrator.migrations) else {
            throw OrchestraError(
                .quarantined, "The database \(path) was written by an older version or was never fully initialized.",
                nextStep: "Start the broker on this data directory once, then run the check again.")
        }
        return queue
    }

    private static func migrate(_ pool: DatabasePool) throws {
        try validateSchema(pool, pool.path)
        try BrokerSchema.migrator.migrate(pool)
    }

    /// Throws an error if the schema belongs to another program or to a newer version of the broker.
    ///
    /// - Returns: The identifiers of the migrations that have been applied.
    @discardableResult
    private static func validateSchema(_ reader: some DatabaseReader, _ path: String) throws -> Set<String> {
        let migrator = BrokerSchema.migrator
        let (applied, foreignTables, applicationID) = try reader.read { database in
            (
                try migrator.appliedIdentifiers(database),
                try Int.fetchOne(database, sql: "SELECT COUNT(*) FROM sqlite_master WHERE type = 'table'") ?? 0,
                try Int32.fetchOne(database, sql: "PRAGMA application_id") ?? 0
            )
        }
        if applicationID == 0, foreignTables > 0 {
            throw OrchestraError(
                .quarantined, "The database \(path) belongs to another program.",
                nextStep: "Choose another data directory.")
        }
        let newer = applied.filter { $0.hasPrefix(BrokerSchema.prefix) }.subtracting(migrator.migrations)
        guard newer.isEmpty else {
            throw OrchestraError(
                .quarantined,
                "The database \(path) was written by a newer version "
                    + "(schema \(newer.sorted().joined(separator: ", "))).",
                nextStep: "Use that version of Orchestra, or choose another data directory.")
        }
        return applied
    }
}

/// The broker's database schema, as a sequence of migrations.
enum BrokerSchema {
    static let prefix = "broker-"

    static var migrator: DatabaseMigrator {
        var migrator = DatabaseMigrator()
        migrator.registerMigration("broker-1") { database in
            try database.execute(sql: "PRAGMA application_id = \(BrokerDatabase.applicationID)")
            try database.execute(sql: version1)
        }
        return migrator
    }

    private static let version1 = """
        CREATE TABLE topic (
            id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE,
            id_high INTEGER NOT NULL, id_low INTEGER NOT NULL
        );
        CREATE TABLE topic_config (
            topic_id INTEGER NOT NULL, name TEXT NOT NULL, value TEXT NOT NULL, PRIMARY KEY (topic_id, name)
        ) WITHOUT ROWID;
        CREATE TABLE log_partition (
            id INTEGER PRIMARY KEY AUTOINCREMENT, topic_id INTEGER NOT NULL, number INTEGER NOT NULL,
            log_start_offset INTEGER NOT NULL DEFAULT 0, next_offset INTEGER NOT NULL DEFAULT 0,
            compacted_offset INTEGER NOT NULL DEFAULT 0,
            UNIQUE (topic_id, number)
        );
        CREATE TABLE batch (
            id INTEGER PRIMARY KEY, partition_id INTEGER NOT NULL, base_offset INTEGER NOT NULL,
            last_offset INTEGER NOT NULL, max_timestamp INTEGER NOT NULL, size INTEGER NOT NULL,
            attributes INTEGER NOT NULL, producer_id INTEGER NOT NULL, producer_epoch INTEGER NOT NULL,
            base_sequence INTEGER NOT NULL, delete_horizon INTEGER, records BLOB NOT NULL
        );
        CREATE INDEX batch_horizon ON batch (partition_id, delete_horizon) WHERE delete_horizon IS NOT NULL;
        CREATE INDEX batch_place ON batch (partition_id, last_offset, base_offset, max_timestamp, size);
        CREATE TABLE producer (
            partition_id INTEGER NOT NULL, producer_id INTEGER NOT NULL, epoch INTEGER NOT NULL,
            transaction_first_offset INTEGER, last_timestamp INTEGER NOT NULL, batches BLOB NOT NULL,
            PRIMARY KEY (partition_id, producer_id)
        ) WITHOUT ROWID;
        CREATE TABLE aborted (
            partition_id INTEGER NOT NULL, last_offset INTEGER NOT NULL, producer_id INTEGER NOT NULL,
            first_offset INTEGER NOT NULL, last_stable_offset INTEGER NOT NULL,
            PRIMARY KEY (partition_id, last_offset)
        ) WITHOUT ROWID;
        CREATE TABLE transaction_state (
            transactional_id TEXT PRIMARY KEY, producer_id INTEGER NOT NULL, epoch INTEGER NOT NULL,
            state TEXT NOT NULL, details BLOB NOT NULL
        ) WITHOUT ROWID;
        CREATE TABLE consumer_group (
            group_id TEXT PRIMARY KEY, generation INTEGER NOT NULL, details BLOB NOT NULL
        ) WITHOUT ROWID;
        CREATE TABLE group_offset (
            group_id TEXT NOT NULL, topic TEXT NOT NULL, partition INTEGER NOT NULL, next_offset INTEGER NOT NULL,
            leader_epoch INTEGER NOT NULL, metadata TEXT NOT NULL, commit_time INTEGER NOT NULL,
            PRIMARY KEY (group_id, topic, partition)
        ) WITHOUT ROWID;
        CREATE TABLE pending_offset (
            producer_id INTEGER NOT NULL, group_id TEXT NOT NULL, topic TEXT NOT NULL, partition INTEGER NOT NULL,
            next_offset INTEGER NOT NULL, leader_epoch INTEGER NOT NULL, metadata TEXT NOT NULL,
            commit_time INTEGER NOT NULL,
            PRIMARY KEY (producer_id, group_id, topic, partition)
        ) WITHOUT ROWID;
        CREATE TABLE garbage (partition_id INTEGER PRIMARY KEY);
        CREATE TABLE setting (name TEXT PRIMARY KEY, value) WITHOUT ROWID;
        """
}
