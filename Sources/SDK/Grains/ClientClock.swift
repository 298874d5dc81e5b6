/// The clock of the timeouts that a client enforces itself. A test cluster replaces it.
package struct ClientClock: Sendable {
    /// The system's clock.
    package static let system = ClientClock(
        now: { ContinuousClock.now }, waitForTimeout: { try await Task.sleep(for: $0) })

    package let now: @Sendable () -> ContinuousClock.Instant
    /// Returns when a timeout has expired. It throws `CancellationError` if the task is cancelled first.
    package let waitForTimeout: @Sendable (Duration) async throws -> Void

    package init(
        now: @escaping @Sendable () -> ContinuousClock.Instant,
        waitForTimeout: @escaping @Sendable (Duration) async throws -> Void
    ) {
        self.now = now
        self.waitForTimeout = waitForTimeout
    }
}
