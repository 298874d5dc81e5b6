import CoreMetrics
import Synchronization

/// A single time series, or all the series of one histogram.
protocol PrometheusInstrument: AnyObject, Sendable {
    /// Appends the lines of this series.
    func write(_ name: String, _ labels: String, to text: inout String)
}

/// An integer counter.
final class PrometheusCounter: PrometheusInstrument, CounterHandler {
    private let value = Atomic<Int64>(0)

    func increment(by amount: Int64) { value.wrappingAdd(amount, ordering: .relaxed) }
    func reset() { value.store(0, ordering: .relaxed) }

    func write(_ name: String, _ labels: String, to text: inout String) {
        text += PrometheusText.line(name, labels: labels, value: "\(value.load(ordering: .relaxed))")
    }
}

/// A floating-point counter.
final class PrometheusSum: PrometheusInstrument, FloatingPointCounterHandler {
    private let value = Mutex(0.0)

    func increment(by amount: Double) { value.withLock { $0 += amount } }
    func reset() { value.withLock { $0 = 0 } }

    func write(_ name: String, _ labels: String, to text: inout String) {
        text += PrometheusText.line(name, labels: labels, value: PrometheusText.number(value.withLock { $0 }))
    }
}

/// A value that can increase and decrease.
final class PrometheusGauge: PrometheusInstrument, MeterHandler, RecorderHandler {
    private let value = Mutex(0.0)

    func set(_ new: Int64) { set(Double(new)) }
    func set(_ new: Double) { value.withLock { $0 = new } }
    func increment(by amount: Double) { value.withLock { $0 += amount } }
    func decrement(by amount: Double) { value.withLock { $0 -= amount } }
    func record(_ new: Int64) { set(Double(new)) }
    func record(_ new: Double) { set(new) }

    func write(_ name: String, _ labels: String, to text: inout String) {
        text += PrometheusText.line(name, labels: labels, value: PrometheusText.number(value.withLock { $0 }))
    }
}

/// A histogram with fixed buckets, a total count and a sum.
final class PrometheusHistogram: PrometheusInstrument, RecorderHandler, CoreMetrics.TimerHandler {
    /// The bucket bounds for durations, from half a millisecond to five minutes.
    static let seconds = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300]
    /// The bucket bounds for all other values, in powers of four.
    static let sizes: [Double] = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384, 65_536]

    private struct State: Sendable {
        /// The non-cumulative count of each bucket, followed by the count of values above the last bound.
        var counts: [Int64]
        var sum = 0.0
    }

    private let bounds: [Double]
    private let state: Mutex<State>

    /// Creates a histogram with the given inclusive upper bounds, which must be in ascending order.
    init(bounds: [Double]) {
        self.bounds = bounds
        state = Mutex(State(counts: Array(repeating: 0, count: bounds.count + 1)))
    }

    func record(_ value: Int64) { record(Double(value)) }
    func recordNanoseconds(_ duration: Int64) { record(Double(duration) / 1e9) }

    func record(_ value: Double) {
        let bucket = bounds.firstIndex { value <= $0 } ?? bounds.count
        state.withLock { state in
            state.counts[bucket] += 1
            state.sum += value
        }
    }

    func write(_ name: String, _ labels: String, to text: inout String) {
        let state = state.withLock { $0 }
        let prefix = labels.isEmpty ? "" : labels + ","
        var count: Int64 = 0
        for (bound, inBucket) in zip(bounds + [.infinity], state.counts) {
            count += inBucket
            text += PrometheusText.line(
                name + "_bucket", labels: "\(prefix)le=\"\(PrometheusText.number(bound))\"", value: "\(count)")
        }
        text += PrometheusText.line(name + "_sum", labels: labels, value: PrometheusText.number(state.sum))
        text += PrometheusText.line(name + "_count", labels: labels, value: "\(count)")
    }
}
