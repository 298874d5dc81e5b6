import Synchronization

/// The period in which a client follows a conversation with several long polls at once.
///
/// A test cluster moves its clock when a call waits for a timer. One waiting poll does not prove that the client is
/// waiting, because another poll may just have returned the answer. Each call therefore carries its scope and its
/// reader in a task-local value, from which a test cluster learns what else the client is doing. Other call handlers
/// ignore that value.
package final class ListenerScope: Sendable {
    /// A task that repeats one long poll.
    package enum Reader: Sendable {
        case transcript, workflowEnd, tokens, approvals, status

        /// Whether the reader pauses and tries again after an error. The errors of the other readers end the scope.
        package var retriesErrors: Bool {
            switch self {
            case .transcript, .workflowEnd: false
            case .tokens, .approvals, .status: true
            }
        }
    }

    private struct State {
        var hasEnded = false
        var observers: [@Sendable () -> Void] = []
    }

    /// The scope of the current task.
    @TaskLocal package static var current: ListenerScope?
    /// The reader that the current task runs.
    @TaskLocal package static var currentReader: Reader?

    /// The readers that start in this scope.
    package let readers: Set<Reader>
    /// Whether the client receives events, to which it may react.
    package let reportsEvents: Bool
    private let state = Mutex(State())

    private init(readers: Set<Reader>, reportsEvents: Bool) {
        self.readers = readers
        self.reportsEvents = reportsEvents
    }

    /// Runs an operation in a new scope. The operation must start each of the readers with ``read(as:_:)``.
    static func run<Value: Sendable>(
        readers: Set<Reader>, reportsEvents: Bool, _ operation: () async throws -> Value
    ) async rethrows -> Value {
        let scope = ListenerScope(readers: readers, reportsEvents: reportsEvents)
        defer { scope.end() }
        return try await ListenerScope.$current.withValue(scope) {
            try await ListenerScope.$currentReader.withValue(nil) { try await operation() }
        }
    }

    /// Runs an operation as one of the current scope's readers.
    static func read(as reader: Reader, _ operation: () async throws -> Void) async rethrows {
        try await ListenerScope.$currentReader.withValue(reader) { try await operation() }
    }

    /// Registers a closure that is called when the scope ends.
    ///
    /// - Returns: `false` if the scope has already ended. The closure is then never called.
    package func observeEnd(_ observer: @escaping @Sendable () -> Void) -> Bool {
        state.withLock { state in
            guard !state.hasEnded else { return false }
            state.observers.append(observer)
            return true
        }
    }

    private func end() {
        let observers = state.withLock { state in
            let observers = state.observers
            state.observers = []
            state.hasEnded = true
            return observers
        }
        for observer in observers { observer() }
    }
}
