/// A value that is delivered once to one waiting task. Unlike `OneShot`, it needs no lock, because a world has one
/// thread.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class SimulatedPromise<Value: Sendable>: @unchecked Sendable {
    private var result: Value?
    private var waiter: CheckedContinuation<Value, Never>?

    /// Sets the value. Later calls are ignored.
    func resolve(_ value: Value) {
        guard result == nil else { return }
        result = value
        waiter?.resume(returning: value)
        waiter = nil
    }

    /// Waits for the value. Only one task may wait.
    ///
    /// - Parameter cancelled: The value to return if the waiting task is cancelled first.
    func value(ifCancelled cancelled: Value) async -> Value {
        if let result { return result }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                if let result { continuation.resume(returning: result) } else { waiter = continuation }
            }
        } onCancel: {
            resolve(cancelled)
        }
    }
}
