import OrchestraCore

/// Repeats an operation until the cluster responds to it. Use it in long-running services and for long polls.
///
/// The operation is retried after an `OrchestraError` with the code `unavailable`, `notOwner`, `overloaded`,
/// `deadlineExceeded`, `outcomeUnknown` or `circuitOpen`. The delay grows from 100 milliseconds to one second.
///
/// - Parameter operation: An idempotent operation.
/// - Returns: The operation's result.
/// - Throws: Any other error of the operation, or `CancellationError` if the task is cancelled.
public func retryingOutages<Value>(_ operation: () async throws -> Value) async throws -> Value {
    var start = ContinuousClock.now
    return try await retry(Backoff(maximum: .seconds(1))) { () async throws -> Value in
        try Task.checkCancellation()
        start = .now
        return try await operation()
    } delay: { error, backoff in
        guard let error = error as? OrchestraError,
            error.isUnanswered || [.outcomeUnknown, .circuitOpen].contains(error.code)
        else { return nil }
        // The delay counts from the start of the attempt, so a long poll that has timed out is repeated at once.
        return max(backoff.nextWithJitter() - start.duration(to: .now), .zero)
    }
}
