/// Runs an operation until it succeeds, and waits between the attempts.
///
/// Both closures run in the caller's isolation.
///
/// ```swift
/// let reply = try await retry(Backoff(maximum: .seconds(2))) { () async throws(OrchestraError) in
///     try await registry.send(request)
/// } delay: { error, backoff in
///     error.code == .unavailable ? backoff.nextWithJitter() : nil
/// }
/// ```
///
/// - Parameters:
///   - backoff: The initial state of the backoff that `delay` receives.
///   - clock: The clock that measures the delays.
///   - cancellationError: The error to throw if the task is cancelled during a delay. The default is
///     `CancellationError` if the operation can throw any error, and otherwise the error of the last attempt.
///   - operation: Makes one attempt.
///   - delay: Returns the time to wait after a failed attempt, or `nil` to give up.
/// - Returns: The result of the first successful attempt.
/// - Throws: The error of the last attempt if `delay` returns `nil`, or `cancellationError`.
package func retry<Value, Failure: Error>(
    _ backoff: Backoff = Backoff(),
    clock: some Clock<Duration> = ContinuousClock(),
    ifCancelled cancellationError: @autoclosure () -> Failure? = nil,
    operation: () async throws(Failure) -> Value,
    delay: (_ error: Failure, _ backoff: inout Backoff) -> Duration?
) async throws(Failure) -> Value {
    var backoff = backoff
    while true {
        let failure: Failure
        do throws(Failure) {
            return try await operation()
        } catch {
            failure = error
        }
        guard let pause = delay(failure, &backoff) else { throw failure }
        do {
            try await clock.sleep(for: pause)
        } catch {
            throw cancellationError() ?? (error as? Failure) ?? failure
        }
    }
}

extension Backoff {
    /// Records a failure and returns a random delay between 50% and 100% of the full delay.
    package mutating func nextWithJitter() -> Duration { next(fraction: .random(in: 0...1)) }
}
