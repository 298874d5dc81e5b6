import OrchestraCore

/// The rules for retrying a request to a model server. The caller supplies the time and the randomness.
package struct RequestRetryPolicy: Sendable, Hashable {
    /// The maximum number of attempts, including the first. The default is 3.
    package var maximumAttempts: Int
    /// The initial backoff if the server requests no delay. It doubles with each attempt. The default is 0.5 seconds.
    package var firstDelay: Duration
    /// The maximum backoff if the server requests no delay. The default is 8 seconds.
    package var maximumDelay: Duration
    /// The maximum delay that a server may request. If it requests more, the request fails. The default is 120 seconds.
    package var maximumServerDelay: Duration

    package init(
        maximumAttempts: Int = 3, firstDelay: Duration = .milliseconds(500), maximumDelay: Duration = .seconds(8),
        maximumServerDelay: Duration = .seconds(120)
    ) {
        self.maximumAttempts = maximumAttempts
        self.firstDelay = firstDelay
        self.maximumDelay = maximumDelay
        self.maximumServerDelay = maximumServerDelay
    }

    /// Returns whether a response with this status should be retried. The `x-should-retry` header overrides the status.
    static func isRetriable(status: Int, shouldRetry: String?) -> Bool {
        switch shouldRetry?.lowercased() {
        case "true": true
        case "false": false
        default: [408, 409, 429].contains(status) || status >= 500
        }
    }

    /// Returns the delay before the next attempt, or `nil` if the request must not be retried.
    ///
    /// - Parameters:
    ///   - attempt: The number of the failed attempt, starting at 1.
    ///   - serverDelay: The delay that the server requested, if any.
    ///   - timeLeft: The time until the caller's deadline. There is no retry if the delay would reach the deadline.
    ///   - jitter: A random value from 0 to 1, which shortens the backoff by up to a quarter.
    package func delay(after attempt: Int, serverDelay: Duration?, timeLeft: Duration?, jitter: Double) -> Duration? {
        guard attempt < maximumAttempts else { return nil }
        let delay: Duration
        if let serverDelay {
            guard serverDelay <= maximumServerDelay else { return nil }
            delay = max(serverDelay, .zero)
        } else {
            var backoff = Backoff(minimum: firstDelay, maximum: maximumDelay, failures: attempt - 1)
            delay = backoff.next(fraction: 1 - jitter / 2)
        }
        if let timeLeft, delay >= timeLeft { return nil }
        return delay
    }

    /// Returns the delay from the `retry-after-ms` header or else from `retry-after`, which contains seconds or an HTTP
    /// date.
    ///
    /// `now` is the current time in seconds since 1970. It is used to convert a date to a delay.
    static func serverDelay(milliseconds: String?, retryAfter: String?, now: Double) -> Duration? {
        if let value = milliseconds.flatMap({ Double($0.trimmingWhiteSpace()) }), value.isFinite, value >= 0 {
            return .seconds(min(value / 1000, 1e9))
        }
        guard let text = retryAfter?.trimmingWhiteSpace() else { return nil }
        if let value = Double(text), value.isFinite { return .seconds(min(max(value, 0), 1e9)) }
        guard let date = Timestamp(httpDate: text) else { return nil }
        return .seconds(max(Double(date.millisecondsSinceEpoch / 1_000) - now, 0))
    }
}
