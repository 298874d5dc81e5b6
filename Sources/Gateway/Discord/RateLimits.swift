/// Tracks Discord's rate limits and decides when a request may be sent. It performs no I/O.
///
/// Discord assigns each route to a bucket, and limits each bucket separately for each resource, such as a channel. The
/// caller sends the requests of one resource one at a time, so the last response always tells what is left.
struct RateLimits {
    /// Discord allows 50 requests per second. This spacing leaves room for varying network latency.
    private static let globalSpacing = Duration.seconds(1) / 40

    private var buckets: [String: String] = [:]
    /// The time until which each exhausted bucket of a resource is blocked.
    private var blocked: [String: ContinuousClock.Instant] = [:]
    private var nextGlobalSlot: ContinuousClock.Instant?
    private(set) var globalPauseEnd: ContinuousClock.Instant?

    /// Returns the time until which a route is blocked for a resource, or `nil` if it is not blocked.
    func blockEnd(of route: String, resource: String) -> ContinuousClock.Instant? { blocked[key(route, resource)] }

    /// Reserves the next free slot of the global limit, and returns its time.
    mutating func reserveGlobalSlot(now: ContinuousClock.Instant) -> ContinuousClock.Instant {
        let slot = max(now, nextGlobalSlot ?? now, globalPauseEnd ?? now)
        nextGlobalSlot = slot + RateLimits.globalSpacing
        return slot
    }

    /// Records the rate limit headers of a response.
    ///
    /// - Parameter delay: The time for which the bucket is exhausted, or `nil` if it has requests left.
    mutating func record(
        _ route: String, resource: String, bucket: String?, delay: Duration?, now: ContinuousClock.Instant
    ) {
        if let bucket { buckets[route] = bucket }
        guard let delay else { return }
        blocked = blocked.filter { $0.value > now }
        blocked[key(route, resource)] = now + delay
    }

    /// Pauses all requests after a global 429 response.
    mutating func pause(until end: ContinuousClock.Instant) { globalPauseEnd = max(end, globalPauseEnd ?? end) }

    private func key(_ route: String, _ resource: String) -> String { "\(buckets[route] ?? route) \(resource)" }
}
