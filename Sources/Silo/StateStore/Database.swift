import GRDBSQLite
import OrchestraCore

/// A failure of a ``StateStore``.
package struct StoreError: Error, CustomStringConvertible {
    package enum Kind: Sendable {
        /// The file is damaged or has another format. The store must be discarded.
        case corrupt
        /// The disk is full. The store is intact.
        case full
        /// The store is closed, another process has it, or the file cannot be opened.
        case unavailable
    }

    package var kind: Kind
    package var description: String

    package init(_ kind: Kind, _ description: String) {
        self.kind = kind
        self.description = description
    }
}

/// One SQLite connection with its prepared statements. It uses the C API, because a silo writes every record here.
final class Database {
    enum Value {
        case integer(Int64?)
        case text(String?)
        case blob(Bytes?)
    }

    /// The current row of a statement.
    struct Row {
        fileprivate let statement: OpaquePointer

        func integer(_ column: Int32) -> Int64 { sqlite3_column_int64(statement, column) }
        func optionalInteger(_ column: Int32) -> Int64? { isNull(column) ? nil : integer(column) }
        func text(_ column: Int32) -> String { String(decoding: blob(column) ?? [], as: UTF8.self) }
        func isNull(_ column: Int32) -> Bool { sqlite3_column_type(statement, column) == SQLITE_NULL }

        func blob(_ column: Int32) -> Bytes? {
            guard !isNull(column) else { return nil }
            let start = sqlite3_column_blob(statement, column)
            return Array(UnsafeRawBufferPointer(start: start, count: Int(sqlite3_column_bytes(statement, column))))[...]
        }
    }

    /// Tells SQLite to copy a parameter. It is the macro `SQLITE_TRANSIENT`, which Swift cannot import.
    private static var transient: sqlite3_destructor_type { unsafeBitCast(-1, to: sqlite3_destructor_type.self) }

    private var handle: OpaquePointer?
    private var statements: [String: OpaquePointer] = [:]

    init(path: String) throws(StoreError) {
        try check(sqlite3_open_v2(path, &handle, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX, nil))
    }

    deinit {
        for statement in statements.values { sqlite3_finalize(statement) }
        sqlite3_close_v2(handle)
    }

    var lastRowID: Int64 { sqlite3_last_insert_rowid(handle) }

    /// Runs statements that have no parameters.
    func execute(_ script: String) throws(StoreError) { try check(sqlite3_exec(handle, script, nil, nil, nil)) }

    /// Runs one statement, and passes each row to `read` until that returns `false`.
    func run(
        _ sql: String, _ values: [Value] = [], read: (Row) throws(StoreError) -> Bool = { _ in true }
    ) throws(StoreError) {
        var prepared = statements[sql]
        if prepared == nil {
            try check(sqlite3_prepare_v2(handle, sql, -1, &prepared, nil))
            statements[sql] = prepared
        }
        guard let statement = prepared else { return }
        defer {
            sqlite3_reset(statement)
            sqlite3_clear_bindings(statement)
        }
        for (value, index) in zip(values, Int32(1)...) { try check(bind(value, at: index, of: statement)) }
        var status = sqlite3_step(statement)
        while status == SQLITE_ROW {
            guard try read(Row(statement: statement)) else { return }
            status = sqlite3_step(statement)
        }
        if status != SQLITE_DONE { try check(status) }
    }

    /// Runs one statement, and converts its rows.
    func rows<Element>(
        _ sql: String, _ values: [Value] = [], _ convert: (Row) throws(StoreError) -> Element
    ) throws(StoreError) -> [Element] {
        var elements: [Element] = []
        try run(sql, values) { row throws(StoreError) in
            elements.append(try convert(row))
            return true
        }
        return elements
    }

    private func bind(_ value: Value, at index: Int32, of statement: OpaquePointer) -> Int32 {
        switch value {
        case .integer(let number?): sqlite3_bind_int64(statement, index, number)
        case .text(let text?): sqlite3_bind_text(statement, index, text, Int32(text.utf8.count), Database.transient)
        case .blob(let bytes?) where bytes.isEmpty: sqlite3_bind_zeroblob(statement, index, 0)
        case .blob(let bytes?):
            bytes.withUnsafeBytes {
                sqlite3_bind_blob(statement, index, $0.baseAddress, Int32($0.count), Database.transient)
            }
        case .integer(nil), .text(nil), .blob(nil): sqlite3_bind_null(statement, index)
        }
    }

    private func check(_ status: Int32) throws(StoreError) {
        guard status != SQLITE_OK else { return }
        let kind: StoreError.Kind =
            switch status & 0xff {
            case SQLITE_FULL: .full
            case SQLITE_BUSY, SQLITE_LOCKED, SQLITE_CANTOPEN, SQLITE_READONLY, SQLITE_PERM, SQLITE_NOMEM: .unavailable
            default: .corrupt
            }
        throw StoreError(kind, String(cString: sqlite3_errmsg(handle)))
    }
}
