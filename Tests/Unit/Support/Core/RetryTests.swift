import OrchestraCore
import Synchronization
import Testing

/// A clock whose sleeps end at once. It records their durations.
private final class RecordingClock: Clock {
    let now = ContinuousClock.now
    let minimumResolution = Duration.zero
    private let recorded = Mutex<[Duration]>([])

    var sleeps: [Duration] { recorded.withLock { $0 } }

    func sleep(until deadline: ContinuousClock.Instant, tolerance: Duration?) async throws {
        try Task.checkCancellation()
        recorded.withLock { $0.append(deadline - now) }
    }
}

private struct AttemptFailed: Error, Equatable {
    var attempt = 0
}

private func cancelCurrentTask() { withUnsafeCurrentTask { $0?.cancel() } }

@Suite struct RetryTests {
    private let clock = RecordingClock()

    @Test func waitsWithBackoffUntilAnAttemptSucceeds() async throws {
        var attempts = 0
        let result = try await retry(Backoff(minimum: .seconds(1), maximum: .seconds(3)), clock: clock) {
            attempts += 1
            guard attempts == 4 else { throw AttemptFailed() }
            return "done"
        } delay: { _, backoff in
            backoff.next()
        }
        #expect(result == "done")
        #expect(clock.sleeps == [.seconds(1), .seconds(2), .seconds(3)])
    }

    @Test func throwsTheLastErrorWhenThereIsNoFurtherDelay() async {
        var attempts = 0
        await #expect(throws: AttemptFailed(attempt: 3)) {
            try await retry(clock: clock) { () async throws(AttemptFailed) -> Void in
                attempts += 1
                throw AttemptFailed(attempt: attempts)
            } delay: { error, backoff in
                error.attempt < 3 ? backoff.next() : nil
            }
        }
        #expect(clock.sleeps.count == 2)
    }

    @Test func cancellationThrowsCancellationErrorIfErrorsAreUntyped() async {
        let task = Task {
            cancelCurrentTask()
            try await retry(operation: { () throws -> Void in throw AttemptFailed() }, delay: { _, _ in .hours(1) })
        }
        await #expect(throws: CancellationError.self) { try await task.value }
    }

    @Test(arguments: [nil, 7])
    func cancellationThrowsTheGivenOrTheLastErrorIfErrorsAreTyped(given: Int?) async {
        let task = Task {
            cancelCurrentTask()
            try await retry(ifCancelled: given.map { AttemptFailed(attempt: $0) }) { () throws(AttemptFailed) -> Void in
                throw AttemptFailed(attempt: 1)
            } delay: { _, _ in
                .hours(1)
            }
        }
        await #expect(throws: AttemptFailed(attempt: given ?? 1)) { try await task.value }
    }

    @MainActor @Test func attemptsRunInTheCallersIsolation() async throws {
        var attempts = 0
        try await retry(clock: clock) {
            MainActor.assertIsolated()
            attempts += 1
            if attempts == 1 { throw AttemptFailed() }
        } delay: { _, backoff in
            MainActor.assertIsolated()
            return backoff.next()
        }
        #expect(attempts == 2)
    }
}

@Suite struct TimeoutTests {
    @Test func returnsTheResultOfATimelyOperation() async {
        let result = await withTimeout(.hours(1)) { 5 }
        #expect(result == 5)
    }

    @Test func rethrowsTheErrorOfATimelyOperation() async {
        await #expect(throws: AttemptFailed()) {
            try await withTimeout(.hours(1)) { () throws(AttemptFailed) -> Int in throw AttemptFailed() }
        }
    }

    @Test func cancelsALateOperationAndWaitsForIt() async {
        let clock = RecordingClock()
        let never = OneShot<Bool>()
        let result = await withTimeout(.hours(1), clock: clock) { await never.value(ifCancelled: false) }
        #expect(result == nil)
        #expect(never.isResolved)
        #expect(clock.sleeps == [.hours(1)])
    }

    @Test func cancellationOfTheCallerCancelsTheOperation() async {
        let never = OneShot<Bool>()
        let task = Task { await withTimeout(.hours(1)) { await never.value(ifCancelled: false) } }
        task.cancel()
        _ = await task.value
        #expect(never.isResolved)
    }
}
