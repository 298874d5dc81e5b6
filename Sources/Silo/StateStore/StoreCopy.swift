import Foundation
import GRDB

/// The copy of a store's live rows that replaces the store's file in a vacuum.
///
/// A plain `VACUUM` would block reads, and would need a second copy in memory or in the system's temporary directory.
/// This copy has its own connection and thread. Its file is deleted with this object, unless it has replaced the store.
package final class StoreCopy: Sendable {
    private let source: DatabaseQueue
    private let storePath: String

    /// Opens the store at a path for copying. Its write-ahead log must be empty.
    init(of storePath: String) throws(StoreError) {
        var configuration = Configuration()
        configuration.label = "state vacuum"
        configuration.readonly = true
        do {
            // The store's own connection has an exclusive lock, which only an immutable connection ignores.
            let uri = URL(filePath: storePath).absoluteString + "?immutable=1"
            source = try DatabaseQueue(path: uri, configuration: configuration)
        } catch {
            throw StoreError(.unavailable, "Cannot open the store for copying: \(error)")
        }
        self.storePath = storePath
    }

    deinit { StoreCopy.delete(of: storePath) }

    var path: String { StoreCopy.path(forCopyOf: storePath) }

    /// Writes the copy. SQLite 3.40 and later also flush it to the disk.
    ///
    /// - Throws: ``StoreError`` with `unavailable`, because no failure of the copy harms the store.
    package func write() async throws(StoreError) {
        do {
            try await source.writeWithoutTransaction { [path] in
                try $0.execute(sql: "VACUUM INTO ?", arguments: [path])
            }
        } catch {
            throw StoreError(.unavailable, "Cannot copy the store: \(error)")
        }
    }

    /// Makes a ``write()`` that is in progress fail.
    package func interrupt() { source.interrupt() }

    /// Deletes the files of an unfinished copy of the store at a path.
    static func delete(of storePath: String) {
        for suffix in ["", "-journal"] { unlink(path(forCopyOf: storePath) + suffix) }
    }

    private static func path(forCopyOf storePath: String) -> String { storePath + ".copy" }
}
