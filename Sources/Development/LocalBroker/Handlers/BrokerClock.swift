import NIOCore
import OrchestraCore

/// A monotonic clock for session timeouts, transaction timeouts and expiry.
///
/// The clock starts at the wall-clock time and then advances only by elapsed time. Changing the system time therefore
/// does not evict members or abort transactions. Record timestamps use the wall clock instead.
struct BrokerClock {
    private let startedAt: Timestamp
    private let start: NIODeadline

    init(startedAt: Timestamp = .now, start: NIODeadline = .now()) {
        self.startedAt = startedAt
        self.start = start
    }

    var now: Timestamp { time(at: .now()) }

    func time(at instant: NIODeadline) -> Timestamp {
        startedAt.advanced(by: .nanoseconds((instant - start).nanoseconds))
    }
}
