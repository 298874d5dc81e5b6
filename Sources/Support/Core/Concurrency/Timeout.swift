/// Runs an operation in a child task, and cancels it if it does not finish in time.
///
/// The function returns only after the operation has ended, so the operation must respond to cancellation.
///
/// - Parameters:
///   - timeout: The time that the operation may take.
///   - clock: The clock that measures the timeout.
///   - operation: The work to perform.
/// - Returns: The operation's result, or `nil` if the timeout expired or the calling task was cancelled first.
/// - Throws: The operation's error, if the operation failed first.
@discardableResult
package func withTimeout<Value: Sendable, Failure: Error>(
    _ timeout: Duration,
    clock: some Clock<Duration> = ContinuousClock(),
    operation: @escaping @Sendable () async throws(Failure) -> Value
) async throws(Failure) -> Value? {
    let outcome = await withTaskGroup(of: Result<Value, Failure>?.self) { group in
        group.addTask {
            do throws(Failure) {
                return .success(try await operation())
            } catch {
                return .failure(error)
            }
        }
        group.addTask {
            // The sleep fails only if it is cancelled, which also ends the wait.
            try? await clock.sleep(for: timeout)
            return nil
        }
        defer { group.cancelAll() }
        return await group.next() ?? nil
    }
    return try outcome?.get()
}
