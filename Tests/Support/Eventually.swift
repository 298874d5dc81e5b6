/// An error that fails a test with a message.
package struct TestFailure: Error, CustomStringConvertible {
    package let description: String

    package init(_ description: String) {
        self.description = description
    }
}

/// Polls a condition until it is true.
///
/// - Parameters:
///   - expectation: A description of the condition, for the error message.
///   - timeout: How long to wait. The default is generous because only a failing test waits that long. Pass a shorter
///     timeout only if the test must prove that the condition holds within that time.
///   - file: The file of the call, for the error message.
///   - line: The line of the call, for the error message.
///   - condition: The condition. An error that it throws ends the wait.
/// - Throws: ``TestFailure`` if the timeout expires.
package func eventually(
    _ expectation: String, timeout: Duration = .seconds(60), file: String = #fileID, line: Int = #line,
    _ condition: () async throws -> Bool
) async throws {
    let deadline = ContinuousClock.now + timeout
    while true {
        // Read the clock first, so that a process that was paused checks the condition once more.
        let isLastAttempt = ContinuousClock.now >= deadline
        if try await condition() { return }
        if isLastAttempt {
            throw TestFailure("\(file):\(line): Timed out after \(timeout) waiting until: \(expectation)")
        }
        try await Task.sleep(for: .milliseconds(2))
    }
}
