package import GRDB
package import OrchestraCore

// When SQLite moves a row to another page, it can leave a copy in the unused part of the old page. `secure_delete` does
// not erase that copy when the row is deleted. Only a vacuum does, because it writes all pages again. The time of the
// last vacuum is stored in the database, so that restarts neither postpone nor repeat it.

extension Database {
    /// Returns whether the last vacuum was at least `interval` ago. The first call records its time as the start.
    package func needsVacuum(every interval: Duration, at now: Timestamp) throws -> Bool {
        guard try tableExists("last_vacuum"), let stored = try Int64.fetchOne(self, sql: "SELECT at FROM last_vacuum")
        else {
            try recordVacuum(at: now)
            return false
        }
        let age = now.duration(since: Timestamp(millisecondsSinceEpoch: stored))
        // A time far in the future comes from a wrong clock, and must not postpone the vacuum.
        return age >= interval || age <= .zero - interval
    }

    /// Starts the next interval between two vacuums.
    package func recordVacuum(at now: Timestamp) throws {
        try execute(
            sql: "CREATE TABLE IF NOT EXISTS last_vacuum (at INT); REPLACE INTO last_vacuum (rowid, at) VALUES (1, ?)",
            arguments: [now.millisecondsSinceEpoch])
    }
}
