/// A collection of measurements from which quantiles are computed.
struct Samples {
    private var values: [Double] = []

    mutating func add(_ value: Double) { values.append(value) }

    /// Returns a quantile, such as 0.5 for the median. With fewer than 100 values, 0.99 returns the maximum.
    func quantile(_ part: Double) -> Double {
        guard !values.isEmpty else { return .nan }
        let sorted = values.sorted()
        return sorted[min(sorted.count - 1, Int(Double(sorted.count) * part))]
    }

    var largest: Double { values.max() ?? .nan }
}

/// Formats a number with a fixed number of decimal places, without using Foundation.
func text(_ value: Double, decimals: Int = 1) -> String {
    guard value.isFinite else { return value.isNaN ? "-" : "never" }
    var scale = 1.0
    for _ in 0..<decimals { scale *= 10 }
    let scaled = Int(value * scale + 0.5)
    guard decimals > 0 else { return "\(scaled)" }
    let whole = scaled / Int(scale)
    let rest = String(scaled % Int(scale))
    return "\(whole)." + String(repeating: "0", count: decimals - rest.count) + rest
}
