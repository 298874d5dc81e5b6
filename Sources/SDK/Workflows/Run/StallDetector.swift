#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

/// Determines whether a thread is stalled, as opposed to waiting for a processor.
///
/// The elapsed time alone cannot tell these apart. Replacing busy threads would make each of them slower, so that ever
/// more would be replaced. This type therefore compares the elapsed time with the thread's processor time.
struct StallDetector {
    /// The processor time without progress after which a thread may be in an endless loop.
    private static let maximumProcessorTime = Duration.seconds(1)
    /// A thread that has run for less than this fraction of the time is considered asleep.
    private static let sleepingFraction = 0.05

    private struct Sample {
        var lastProgress: ContinuousClock.Instant
        var takenAt: ContinuousClock.Instant
        var processorTime: Duration
    }

    /// The thread's clock, or `nil` if the platform has none. The thread then always counts as asleep.
    private var clock: clockid_t?
    /// The first sample after the latest progress.
    private var baseline: Sample?

    /// Creates a detector for the current thread. Use it only while that thread exists.
    init() {
        #if os(Linux)
            var clock = clockid_t()
            if pthread_getcpuclockid(pthread_self(), &clock) == 0 { self.clock = clock }
        #endif
    }

    /// Returns whether the thread has slept or looped since its last progress. Call it periodically.
    ///
    /// - Parameters:
    ///   - lastProgress: The time at which the thread's work has started or last made progress.
    ///   - timeout: The time without progress before which the result is always `false`.
    mutating func isStalled(since lastProgress: ContinuousClock.Instant, timeout: Duration) -> Bool {
        let sample = Sample(lastProgress: lastProgress, takenAt: .now, processorTime: processorTime)
        guard let baseline, baseline.lastProgress == lastProgress else {
            baseline = sample
            return false
        }
        let elapsed = sample.takenAt - baseline.takenAt
        let used = sample.processorTime - baseline.processorTime
        guard sample.takenAt - lastProgress >= timeout, elapsed >= timeout / 2 else { return false }
        return used < elapsed * StallDetector.sleepingFraction || used >= StallDetector.maximumProcessorTime
    }

    private var processorTime: Duration {
        var time = timespec()
        guard let clock, clock_gettime(clock, &time) == 0 else { return .zero }
        return .seconds(time.tv_sec) + .nanoseconds(time.tv_nsec)
    }
}
