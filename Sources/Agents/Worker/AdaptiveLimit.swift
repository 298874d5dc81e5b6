/// The concurrency limit of one agent, which adapts to the rate limits of its model. It performs no I/O.
///
/// The algorithm follows TCP's congestion control (RFC 5681). A rate limit halves the limit, once for all tasks that
/// were running. Each round of successful tasks then raises it by one task or a tenth, whichever is more. After a quiet
/// period, each round doubles it.
struct AdaptiveLimit: Sendable {
    private static let quietPeriod = Duration.seconds(10)

    /// The configured limit.
    let maximum: Int
    private var limit: Double
    private var lastRejection: ContinuousClock.Instant?
    /// The number of decreases so far. A task remembers the generation in which it started.
    private(set) var generation = 0

    init(maximum: Int) {
        self.maximum = max(maximum, 1)
        limit = Double(max(maximum, 1))
    }

    /// The number of tasks that may run now.
    var current: Int { Int(limit) }

    /// Records that a provider has answered a task's request with a rate limit error.
    ///
    /// - Parameters:
    ///   - generation: The generation in which the task started.
    ///   - running: The number of running tasks.
    mutating func recordRejection(generation: Int, running: Int, at now: ContinuousClock.Instant) {
        lastRejection = now
        guard generation == self.generation else { return }
        self.generation += 1
        limit = max(min(limit, Double(running)) / 2, 1)
    }

    mutating func recordSuccess(at now: ContinuousClock.Instant) {
        guard let lastRejection else { return }
        let isQuiet = now >= lastRejection + AdaptiveLimit.quietPeriod
        limit = min(limit + (isQuiet ? 1 : max(1 / limit, 0.1)), Double(maximum))
    }
}
