import GRDB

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

extension StoreError {
    /// Classifies an error that occurred while the database was in use.
    init(classifying error: any Error) {
        switch error {
        case let error as StoreError: self = error
        case let error as DatabaseError:
            self = StoreError(Kind(error.resultCode), error.message ?? "\(error.resultCode)")
        // GRDB's description of a row that it cannot decode would reveal the row's values.
        default: self = StoreError(.corrupt, "A row has an invalid value.")
        }
    }
}

extension StoreError.Kind {
    fileprivate init(_ code: ResultCode) {
        switch code {
        case .SQLITE_FULL: self = .full
        case .SQLITE_BUSY, .SQLITE_LOCKED, .SQLITE_CANTOPEN, .SQLITE_READONLY, .SQLITE_PERM, .SQLITE_NOMEM:
            self = .unavailable
        default: self = .corrupt
        }
    }
}
