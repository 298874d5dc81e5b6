import Foundation
import GRDB

/// The copy of a store's live rows that replaces the store's file in a vacuum.
///
/// A plain `VACUUM` would block reads, and would need a second copy in memory or in the system's temporary directory.
/// This copy has its own connection and thread. Call ``close()`` when the vacuum has ended.
package final class StoreCopy: Sendable {
    private let source: DatabaseQueue
    private let storePath: String

    /// Opens the store at a path for copying. Its write-ahead log must be empty.
    init(of storePath: String) throws(StoreError) {
        var configuration = Configuration()
        configuration.label = "state vacuum"
        configuration.readonly = true
        do {
            // The store's own connection has an exclusive lock, which only an immutable connection ignores. This needs
            // a build of SQLite that accepts URIs by default, such as Debian's.
            let uri = URL(filePath: storePath).absoluteString + "?immutable=1"
            source = try DatabaseQueue(path: uri, configuration: configuration)
        } catch {
            throw StoreError(.unavailable, "Cannot open the store for copying: \(error)")
        }
        self.storePath = storePath
    }

    var path: String { StoreCopy.path(forCopyOf: storePath) }

    /// Writes the copy. SQLite 3.40 and later also flush it to the disk.
    ///
    /// - Throws: ``StoreError`` with `corrupt` if the store is damaged, and otherwise with `unavailable`.
    package func write() async throws(StoreError) {
        do {
            try await source.writeWithoutTransaction { [path] in
                try $0.execute(sql: "VACUUM INTO ?", arguments: [path])
            }
        } catch let error as DatabaseError where error.resultCode == .SQLITE_CORRUPT {
            throw StoreError(classifying: error)
        } catch {
            throw StoreError(.unavailable, "Cannot copy the store: \(error)")
        }
    }

    /// Makes a ``write()`` that is in progress fail.
    package func interrupt() { source.interrupt() }

    /// Frees the disk space of the replaced store, or of a copy that has not replaced it. This can take a while.
    package func close() {
        // The connection only reads, and is closed again when it is released.
        try? source.close()
        StoreCopy.delete(of: storePath)
    }

    /// Deletes the files of an unfinished copy of the store at a path.
    static func delete(of storePath: String) {
        for suffix in ["", "-journal"] { unlink(path(forCopyOf: storePath) + suffix) }
    }

    private static func path(forCopyOf storePath: String) -> String { storePath + ".copy" }
}
