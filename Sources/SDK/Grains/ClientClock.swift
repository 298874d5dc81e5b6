/// The clock of the timeouts that a client enforces itself. A test cluster replaces it.
package struct ClientClock: Clock {
    /// The system's clock.
    package static let system = ClientClock(
        now: { ContinuousClock.now }, waitForTimeout: { try await Task.sleep(for: $0) })

    private let currentTime: @Sendable () -> ContinuousClock.Instant
    private let waitForTimeout: @Sendable (Swift.Duration) async throws -> Void

    /// Creates a clock.
    ///
    /// - Parameters:
    ///   - now: Returns the current time.
    ///   - waitForTimeout: Returns when a timeout has expired, or throws `CancellationError` if the task is cancelled.
    package init(
        now: @escaping @Sendable () -> ContinuousClock.Instant,
        waitForTimeout: @escaping @Sendable (Swift.Duration) async throws -> Void
    ) {
        currentTime = now
        self.waitForTimeout = waitForTimeout
    }

    package var now: ContinuousClock.Instant { currentTime() }
    package var minimumResolution: Swift.Duration { .nanoseconds(1) }

    package func sleep(until deadline: ContinuousClock.Instant, tolerance: Swift.Duration?) async throws {
        try await waitForTimeout(deadline - now)
    }
}
