package import Foundation
package import GRDB

// The state store and the local broker use GRDB through these extensions. Statements are prepared once per connection,
// rows are read through cursors and by position, and a damaged row causes an error instead of a trap.

extension Database {
    /// Applies the settings that every database with application data needs. Call it for each new connection.
    package func applyCommonSettings() throws {
        // Deleted data must not remain in free pages or in temporary files.
        try execute(sql: "PRAGMA secure_delete = ON; PRAGMA temp_store = MEMORY")
    }

    /// Runs a cached statement that returns no rows.
    package func run(_ sql: String, _ arguments: StatementArguments = []) throws {
        try cachedStatement(sql: sql).execute(arguments: arguments)
    }

    /// Runs a cached query, and passes each row to `read` until that returns `false`. A row is valid only during the
    /// call.
    package func scan(_ sql: String, _ arguments: StatementArguments = [], read: (Row) throws -> Bool) throws {
        let cursor = try Row.fetchCursor(cachedStatement(sql: sql), arguments: arguments)
        // Releasing the cursor resets the statement.
        defer { withExtendedLifetime(cursor) {} }
        while let row = try cursor.next(), try read(row) {}
    }

    /// Runs a cached query, and passes each row to `read`. A row is valid only during the call.
    package func forEachRow(_ sql: String, _ arguments: StatementArguments = [], read: (Row) throws -> Void) throws {
        try Row.fetchCursor(cachedStatement(sql: sql), arguments: arguments).forEach(read)
    }

    /// Runs a cached query, and converts its rows. A row is valid only during the call of `convert`.
    package func rows<Element>(
        _ sql: String, _ arguments: StatementArguments = [], convert: (Row) throws -> Element
    ) throws -> [Element] {
        var elements: [Element] = []
        try forEachRow(sql, arguments) { elements.append(try convert($0)) }
        return elements
    }
}

extension Row {
    /// Returns an integer column, and throws an error if it is NULL.
    package func integer(_ column: Int) throws -> Int64 { try decode(Int64.self, atIndex: column) }

    /// Returns an integer column, or `nil` if it is NULL.
    package func optionalInteger(_ column: Int) throws -> Int64? { try decode(Int64?.self, atIndex: column) }

    /// Returns a text column including any NUL characters, or an empty string if it is NULL.
    package func text(_ column: Int) throws -> String { String(decoding: try bytes(column), as: UTF8.self) }

    /// Returns a blob column, or no bytes if it is NULL.
    package func bytes(_ column: Int) throws -> [UInt8] {
        try withUnsafeData(atIndex: column) { data in data?.withUnsafeBytes { [UInt8]($0) } ?? [] }
    }
}

extension String {
    /// The argument for the parameter `CAST(? AS TEXT)`. Use it for text that comes from clients or applications.
    ///
    /// GRDB cuts a string argument off at its first NUL character, so different names could become the same key.
    package var sqlText: Data { Data(utf8) }
}
