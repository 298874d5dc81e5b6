import OrchestraCore

/// One task's share of the memory that a worker has for large values. It only grows, and ends with its task.
package protocol TaskMemory: Sendable {
    /// Makes the share at least as large as `total` bytes. It waits briefly for room, and then throws an error.
    func grow(to total: Int) async throws

    /// Makes the share at least as large as `total` bytes if there is room, and returns whether it is that large.
    func growIfAvailable(to total: Int) throws -> Bool
}

extension TaskMemory {
    /// Makes the share at least as large as `total` bytes, and waits for longer than ``grow(to:)`` does.
    ///
    /// - Parameter timeout: The maximum time to wait. Tasks that wait for each other's memory give up after it.
    /// - Returns: Whether the share has that size.
    package func waitToGrow(to total: Int, timeout: Duration) async throws -> Bool {
        let deadline = ContinuousClock.now + timeout
        var backoff = Backoff(minimum: .milliseconds(50), maximum: .seconds(2))
        while try !growIfAvailable(to: total) {
            guard ContinuousClock.now < deadline else { return false }
            // Thousands of tasks can wait. Waking all of them whenever another one ends would take quadratic time.
            try await Task.sleep(for: backoff.nextWithJitter())
        }
        return true
    }
}
