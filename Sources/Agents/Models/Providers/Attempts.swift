import OrchestraCore
import OrchestraHTTPClient

extension ModelError {
    /// Creates an error from a failed HTTP request.
    init(_ error: HTTPError) {
        switch error.kind {
        case .cancelled:
            self.init(.cancelled, "The request to the model server was cancelled.", cause: error)
        case .tooLarge:
            self.init(.badResponse, "The model server's response is too large: \(error.message)", cause: error)
        case .timedOut:
            self.init(
                .timedOut, "The model did not complete its response in time: \(error.message)",
                nextStep: "Raise model.NAME.timeout.total if the model needs more time.", cause: error,
                isRetriable: true)
        default:
            self.init(
                .connectionFailed, "The model server cannot be reached: \(error.message)",
                nextStep: "Check the model's URL and the network.", cause: error, isRetriable: error.isRetriable)
        }
    }
}

/// Counts the attempts of one request and waits between them.
struct Attempts {
    private let policy: RequestRetryPolicy
    private let deadline: ContinuousClock.Instant?
    private var attempt = 1

    init(_ policy: RequestRetryPolicy, _ timeLeft: Duration?) {
        self.policy = policy
        deadline = timeLeft.map { ContinuousClock.now.advanced(by: $0) }
    }

    /// The time until the caller's deadline, or `nil` if there is no deadline.
    var timeLeft: Duration? { deadline.map { ContinuousClock.now.duration(to: $0) } }

    /// Sleeps until the next attempt is due.
    ///
    /// - Throws: The failed attempt's error if the request must not be retried.
    mutating func wait(after error: any Error) async throws(ModelError) {
        let failure = ModelError.wrapping(error, in: "The model request")
        let delay = policy.delay(
            after: attempt, serverDelay: failure.retryAfter, timeLeft: timeLeft, jitter: .random(in: 0...1))
        // A timeout has already taken long, so the caller decides whether to retry or to use a fallback.
        guard failure.isRetriable, failure.code != .timedOut, let delay else {
            var error = failure
            if attempt > 1 { error.message += " (after \(attempt) attempts)" }
            throw error
        }
        attempt += 1
        do {
            try await Task.sleep(for: delay)
        } catch {
            throw ModelError(.cancelled, "The model request was cancelled while it waited for a retry.")
        }
    }
}
