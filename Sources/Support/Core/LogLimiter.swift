import Synchronization

/// Limits each kind of log message to one per minute, so that a misbehaving peer or an unavailable broker cannot fill
/// the disk.
package final class LogLimiter: Sendable {
    private static let interval = Duration.seconds(60)
    private static let maximumKinds = 1024
    private let lastLines = Mutex<[String: (at: ContinuousClock.Instant, suppressed: Int)]>([:])

    package init() {}

    /// Returns the number of messages suppressed since the last one of this kind, or `nil` if this message must be
    /// suppressed.
    package func admit(_ kind: String, now: ContinuousClock.Instant) -> Int? {
        lastLines.withLock { lines in
            if let last = lines[kind], now - last.at < LogLimiter.interval {
                lines[kind] = (last.at, last.suppressed + 1)
                return nil
            }
            let suppressed = lines[kind]?.suppressed ?? 0
            // Clearing the table keeps it bounded and costs at most one extra message per kind.
            if lines.count >= LogLimiter.maximumKinds { lines = [:] }
            lines[kind] = (now, 0)
            return suppressed
        }
    }

    /// Rate-limits a library's log line. Lines that differ only in numbers, such as times or ports, count as one kind.
    package func admit(line: String, now: ContinuousClock.Instant) -> Int? {
        admit(String(line.lazy.filter { !$0.isNumber }.prefix(200)), now: now)
    }
}
