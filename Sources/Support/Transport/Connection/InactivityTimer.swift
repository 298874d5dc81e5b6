package import NIOCore

/// Measures the time since the last activity by sampling the clock at a regular interval.
///
/// Each sample adds at most two intervals. A process that was stopped or starved, for example by system sleep,
/// `SIGSTOP` or CPU contention, therefore does not mistake its own pause for silence from its peers. The data that they
/// sent in the meantime is in the socket buffer, and is read before the next sample.
package struct InactivityTimer: Sendable {
    private let step: TimeAmount
    private var lastSample: NIODeadline
    /// The time without activity, as of the last sample.
    private(set) package var elapsed = TimeAmount.zero

    /// Creates a timer.
    ///
    /// - Parameter step: The interval between calls to ``advance(to:)``.
    package init(step: TimeAmount, now: NIODeadline) {
        self.step = step
        lastSample = now
    }

    /// Adds the time since the last sample to ``elapsed``, and returns the total.
    package mutating func advance(to now: NIODeadline) -> TimeAmount {
        elapsed = elapsed + min(now - lastSample, step + step)
        lastSample = now
        return elapsed
    }

    /// Records activity, which resets the elapsed time to zero.
    package mutating func reset() {
        elapsed = .zero
    }
}
