import Metrics
import Synchronization

/// The statistics of a server's or client's connections since startup.
///
/// Health endpoints and tests read them. They are also reported to swift-metrics as `orchestra_transport_*`.
package final class TransportCounters: Sendable {
    package struct Snapshot: Sendable, Hashable {
        /// The number of connections whose handshake succeeded.
        package var connections = 0
        /// The number of connections that were rejected because of the connection limit.
        package var rejected = 0
        /// The number of connections that were evicted because too many handshakes were pending.
        package var evicted = 0
        /// The number of connections that were closed because of a protocol violation or a timeout, by kind.
        package var violations: [WireError.Kind: Int] = [:]
        /// The number of accepted calls.
        package var calls = 0
        /// The number of calls that were rejected with `overloaded`.
        package var overloaded = 0
        /// The number of calls that the caller abandoned, or whose deadline passed on the server.
        package var abandoned = 0
    }

    private let state = Mutex(Snapshot())
    private let side: String
    private let callCounter: Counter
    private let overloadedCounter: Counter
    private let connectionCounter: Counter

    /// Creates the counters.
    ///
    /// - Parameter side: The value of the `side` label on every metric, either "server" or "client".
    package init(side: String) {
        self.side = side
        callCounter = Counter(label: "orchestra_transport_calls_total", dimensions: [("side", side)])
        overloadedCounter = Counter(label: "orchestra_transport_overloaded_total", dimensions: [("side", side)])
        connectionCounter = Counter(label: "orchestra_transport_connections_total", dimensions: [("side", side)])
    }

    package var snapshot: Snapshot { state.withLock { $0 } }

    func countConnection() {
        state.withLock { $0.connections += 1 }
        connectionCounter.increment()
    }

    func countRejected() {
        state.withLock { $0.rejected += 1 }
        Counter(label: "orchestra_transport_turned_away_total", dimensions: [("side", side)]).increment()
    }

    func countEvicted() {
        state.withLock { $0.evicted += 1 }
        Counter(label: "orchestra_transport_evicted_total", dimensions: [("side", side)]).increment()
    }

    func count(_ violation: WireError.Kind) {
        state.withLock { $0.violations[violation, default: 0] += 1 }
        Counter(
            label: "orchestra_transport_violations_total", dimensions: [("side", side), ("kind", violation.rawValue)]
        ).increment()
    }

    func count(calls: Int, overloaded: Int) {
        guard calls + overloaded > 0 else { return }
        state.withLock { state in
            state.calls += calls
            state.overloaded += overloaded
        }
        if calls > 0 { callCounter.increment(by: calls) }
        if overloaded > 0 { overloadedCounter.increment(by: overloaded) }
    }

    func countAbandoned(_ count: Int) {
        guard count > 0 else { return }
        state.withLock { $0.abandoned += count }
    }
}
