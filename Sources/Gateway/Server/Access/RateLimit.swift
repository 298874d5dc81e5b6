import Synchronization

/// A token-bucket rate limiter with one bucket for each name. A bucket holds one second's worth of tokens.
final class RateLimit: Sendable {
    private struct Bucket: Sendable {
        var left: Double
        var at: ContinuousClock.Instant
    }

    private static let maximumNames = 10_000

    private let perSecond: Double
    private let buckets = Mutex<[String: Bucket]>([:])

    init(perSecond: Int) { self.perSecond = Double(perSecond) }

    func admits(_ name: String, now: ContinuousClock.Instant = .now) -> Bool {
        buckets.withLock { buckets in
            // Clearing the table keeps it bounded. At worst, each name gets one extra burst.
            if buckets.count >= RateLimit.maximumNames, buckets[name] == nil { buckets = [:] }
            var bucket = buckets[name] ?? Bucket(left: perSecond, at: now)
            bucket.left = min(perSecond, bucket.left + (now - bucket.at) / .seconds(1) * perSecond)
            bucket.at = now
            defer { buckets[name] = bucket }
            guard bucket.left >= 1 else { return false }
            bucket.left -= 1
            return true
        }
    }
}
