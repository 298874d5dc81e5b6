import Synchronization

/// A value that is set once and awaited by a single task.
package final class OneShot<Value: Sendable>: Sendable {
    private enum State {
        case empty
        case awaited(CheckedContinuation<Value, Never>)
        case resolved(Value)
    }

    private let state = Mutex(State.empty)

    package init() {}

    package var isResolved: Bool {
        state.withLock { if case .resolved = $0 { true } else { false } }
    }

    /// Sets the value unless it is already set.
    ///
    /// - Returns: Whether this call set the value.
    @discardableResult
    package func resolve(_ value: Value) -> Bool {
        let (isFirst, continuation) = state.withLock { state -> (Bool, CheckedContinuation<Value, Never>?) in
            switch state {
            case .resolved: return (false, nil)
            case .empty:
                state = .resolved(value)
                return (true, nil)
            case .awaited(let continuation):
                state = .resolved(value)
                return (true, continuation)
            }
        }
        continuation?.resume(returning: value)
        return isFirst
    }

    /// Waits for the value, ignoring cancellation. Only one task may wait.
    package func value() async -> Value {
        await withCheckedContinuation { continuation in
            let early: Value? = state.withLock { state in
                guard case .resolved(let value) = state else {
                    state = .awaited(continuation)
                    return nil
                }
                return value
            }
            if let early { continuation.resume(returning: early) }
        }
    }

    /// Waits for the value. Only one task may wait.
    ///
    /// If the task is cancelled first, the value is set to `cancelled`.
    package func value(ifCancelled cancelled: Value, isolation: isolated (any Actor)? = #isolation) async -> Value {
        await withTaskCancellationHandler {
            // Keeps the closure on the caller's executor.
            _ = isolation
            return await value()
        } onCancel: {
            resolve(cancelled)
        }
    }
}
