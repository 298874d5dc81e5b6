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
    var backoff = Backoff(maximum: .seconds(1))
    while true {
        try Task.checkCancellation()
        let start = ContinuousClock.now
        do {
            return try await operation()
        } catch let error as OrchestraError
            where error.isUnanswered || [.outcomeUnknown, .circuitOpen].contains(error.code)
        {
            // The delay counts from the start of the attempt, so a long poll that has timed out is repeated at once.
            try await Task.sleep(until: start + backoff.next(fraction: .random(in: 0...1)))
        }
    }
}
