/// Exponential backoff. The delay starts at a minimum and doubles after each failure, up to a maximum.
///
/// A backoff only computes delays. Its user decides which errors to retry, and does the waiting.
public struct Backoff: Sendable, Hashable {
    package var minimum: Duration
    package var maximum: Duration
    /// The number of consecutive failures.
    package private(set) var failures: Int

    /// Creates a backoff. By default, the delay grows from 100 milliseconds to 5 seconds.
    ///
    /// - Parameters:
    ///   - minimum: The delay after the first failure.
    ///   - maximum: The longest delay.
    ///   - failures: The number of consecutive failures so far. Negative numbers count as 0.
    public init(minimum: Duration = .milliseconds(100), maximum: Duration = .seconds(5), failures: Int = 0) {
        self.minimum = minimum
        self.maximum = maximum
        self.failures = max(failures, 0)
    }

    /// Records a failure and returns the delay before the next attempt.
    ///
    /// - Parameter fraction: A random number from 0 to 1 that scales the delay to between 50% and 100% of its full
    ///   length ("equal jitter"), so that clients do not all retry at the same moment. The default, 1, disables jitter.
    public mutating func next(fraction: Double = 1) -> Duration {
        // Cap the exponent to prevent overflow. 2^20 times the minimum already exceeds any maximum in use.
        let bound = min(minimum * (1 << min(failures, 20)), maximum)
        failures += 1
        // Without jitter, the delay must be exact because workflows record their delays.
        return fraction == 1 ? bound : bound * (0.5 + fraction / 2)
    }

    /// Resets the delay to the minimum. Call this after a success.
    public mutating func reset() { failures = 0 }
}
