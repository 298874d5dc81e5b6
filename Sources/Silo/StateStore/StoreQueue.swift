import Dispatch

/// Gives asynchronous code access to one ``StateStore``, whose methods block.
///
/// `@unchecked Sendable` is safe because the store is used only on the serial queue, or by a simulation's only thread.
package final class StoreQueue: @unchecked Sendable {
    private let queue: DispatchQueue?
    private var store: StateStore?

    /// Creates a queue without a store.
    ///
    /// - Parameter isInline: Whether operations run on the caller's thread, as a deterministic simulation requires.
    package init(isInline: Bool = false) { queue = isInline ? nil : DispatchQueue(label: "orchestra.state") }

    /// Runs an operation that can open, replace or close the store.
    package func change<Value: Sendable>(
        _ operation: @escaping @Sendable (inout StateStore?) throws(StoreError) -> Value
    ) async throws(StoreError) -> Value {
        guard let queue else { return try operation(&store) }
        return try await withCheckedContinuation { continuation in
            queue.async {
                continuation.resume(returning: Result { () throws(StoreError) in try operation(&self.store) })
            }
        }.get()
    }

    /// Runs an operation on the open store.
    ///
    /// - Throws: The operation's error, or ``StoreError`` with `unavailable` if the store is closed.
    package func use<Value: Sendable>(
        _ operation: @escaping @Sendable (StateStore) throws(StoreError) -> Value
    ) async throws(StoreError) -> Value {
        try await change { store throws(StoreError) in
            guard let store else { throw StoreError(.unavailable, "The store is closed.") }
            return try operation(store)
        }
    }
}
