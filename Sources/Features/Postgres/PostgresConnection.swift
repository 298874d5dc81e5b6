import Dispatch
import OrchestraCLibPQ
import OrchestraCore
import Synchronization

/// One libpq connection. Its calls block, so a ``PostgresPool`` makes them on a dedicated queue.
final class PostgresConnection {
    /// The classes and codes of errors that a retry can fix: connection failures, deadlocks, missing resources, server
    /// shutdowns, and a table that a concurrent transaction has dropped.
    private static let temporaryStates = ["08", "40", "53", "57", "42P01"]

    private let handle: OpaquePointer?

    /// Connects to a server.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable`.
    init(_ url: String) throws(OrchestraError) {
        // The URL comes last, so that its parameters override these defaults.
        let settings = [
            ("connect_timeout", "10"), ("keepalives_idle", "30"), ("tcp_user_timeout", "60000"),
            ("fallback_application_name", "orchestra"), ("client_encoding", "UTF8"), ("dbname", url),
        ]
        handle = withCStrings(settings.map(\.0)) { names in
            withCStrings(settings.map(\.1)) { values in PQconnectdbParams(names, values, 1) }
        }
        guard isOpen else {
            throw OrchestraError(
                .unavailable, "Cannot connect to PostgreSQL: \(lastError)",
                nextStep: "Check the URL of the PostgresVectorStore, and that the server is running.")
        }
        PQsetNoticeProcessor(handle, { _, _ in }, nil)
    }

    deinit { PQfinish(handle) }

    var isOpen: Bool { PQstatus(handle) == CONNECTION_OK }

    private var lastError: String {
        Secrets.shared.redacting(String(cString: PQerrorMessage(handle))).trimmingWhiteSpace()
    }

    /// Runs one statement with text parameters, and returns its rows as text. A null becomes an empty string.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if a retry may succeed, and otherwise with `badConfiguration`.
    @discardableResult
    func run(_ statement: String, _ parameters: String...) throws(OrchestraError) -> [[String]] {
        guard !parameters.contains(where: { $0.utf8.contains(0) }) else {
            throw OrchestraError(.invalidArgument, "PostgreSQL cannot store the NUL character.")
        }
        let result = withCStrings(parameters) {
            PQexecParams(handle, statement, Int32(parameters.count), nil, $0, nil, nil, 0)
        }
        defer { PQclear(result) }
        guard [PGRES_COMMAND_OK, PGRES_TUPLES_OK].contains(PQresultStatus(result)) else {
            // `C` is PG_DIAG_SQLSTATE, a macro that Swift cannot import.
            let state = PQresultErrorField(result, Int32(UInt8(ascii: "C"))).map { String(cString: $0) } ?? "08"
            let isTemporary = !isOpen || PostgresConnection.temporaryStates.contains(where: state.hasPrefix)
            // Class 22 reports a value that the server cannot accept.
            let code: OrchestraError.Code =
                isTemporary ? .unavailable : state.hasPrefix("22") ? .invalidArgument : .badConfiguration
            throw OrchestraError(
                code, "PostgreSQL reported: \(lastError.truncated(toBytes: 1_000))",
                // These states report a missing feature, privilege, function, type or extension file.
                nextStep: ["0A000", "42501", "42883", "42704", "58P01", "42602"].contains(state)
                    ? "Install pgvector 0.8 or later, and allow the user to create tables." : nil)
        }
        return (0..<PQntuples(result)).map { row in
            (0..<PQnfields(result)).map { String(cString: PQgetvalue(result, row, $0)) }
        }
    }

    /// Runs statements in one transaction.
    func transaction<Value>(_ body: () throws -> Value) throws -> Value {
        try run("BEGIN")
        do {
            let value = try body()
            try run("COMMIT")
            return value
        } catch {
            // A rollback fails if the connection is lost, and the server then rolls back by itself.
            _ = try? run("ROLLBACK")
            throw error
        }
    }
}

/// Passes strings to a C function as an array that ends with a null pointer.
private func withCStrings<Value>(_ strings: [String], _ body: ([UnsafePointer<CChar>?]) -> Value) -> Value {
    let copies = strings.map { string in
        let copy = UnsafeMutableBufferPointer<CChar>.allocate(capacity: string.utf8.count + 1)
        _ = copy.initialize(from: string.utf8CString)
        return copy
    }
    defer { for copy in copies { copy.deallocate() } }
    return body(copies.map { UnsafePointer($0.baseAddress) } + [nil])
}

/// A fixed number of connections, which are opened when they are first needed.
final class PostgresPool: Sendable {
    private final class Slot: Sendable {
        let queue = DispatchQueue(label: "orchestra.postgres")
        let connection = Mutex<PostgresConnection?>(nil)
    }

    private let url: String
    private let prepare: @Sendable (PostgresConnection) throws -> Void
    private let slots: [Slot]
    /// The number of operations that each slot is running or has queued.
    private let loads: Mutex<[Int]>

    /// Creates a pool whose connections each run `prepare` first.
    init(url: String, size: Int, prepare: @escaping @Sendable (PostgresConnection) throws -> Void) {
        self.url = url
        self.prepare = prepare
        slots = (0..<size).map { _ in Slot() }
        loads = Mutex(Array(repeating: 0, count: size))
    }

    /// Runs an idempotent operation on the least busy connection. If that connection has been closed, for example by a
    /// restart of the server, the operation runs again on a new one.
    func perform<Value: Sendable>(_ operation: @escaping @Sendable (PostgresConnection) throws -> Value) async throws
        -> Value
    {
        try Task.checkCancellation()
        let index = loads.withLock { loads in
            let index = loads.indices.min { loads[$0] < loads[$1] } ?? 0
            loads[index] += 1
            return index
        }
        defer { loads.withLock { $0[index] -= 1 } }
        return try await withCheckedThrowingContinuation { continuation in
            slots[index].queue.async {
                continuation.resume(with: Result { try self.run(operation, in: self.slots[index]) })
            }
        }
    }

    private func run<Value: Sendable>(_ operation: @Sendable (PostgresConnection) throws -> Value, in slot: Slot) throws
        -> Value
    {
        try slot.connection.withLock { stored in
            if let connection = stored, connection.isOpen {
                do { return try operation(connection) } catch { if connection.isOpen { throw error } }
            }
            let connection = try PostgresConnection(url)
            try prepare(connection)
            stored = connection
            return try operation(connection)
        }
    }
}
