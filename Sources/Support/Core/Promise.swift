import Synchronization

/// A result that is set once and can be awaited by any number of tasks.
package final class Promise<Value: Sendable>: Sendable {
    private struct State {
        var result: Result<Value, any Error>?
        var waiting: [OneShot<Result<Value, any Error>>] = []
    }

    private let state = Mutex(State())

    package init() {}

    /// Sets the result and resumes all waiting tasks. Later calls are ignored.
    package func finish(_ result: Result<Value, any Error>) {
        let waiting = state.withLock { state in
            state.result = state.result ?? result
            defer { state.waiting = [] }
            return state.waiting
        }
        for wait in waiting { wait.resolve(result) }
    }

    /// Waits for the result.
    ///
    /// - Throws: The promise's error, or `CancellationError` if the waiting task is cancelled.
    package func value() async throws -> Value {
        let wait = OneShot<Result<Value, any Error>>()
        let known = state.withLock { state in
            if state.result == nil { state.waiting.append(wait) }
            return state.result
        }
        if let known { return try known.get() }
        return try await wait.value(ifCancelled: .failure(CancellationError())).get()
    }
}
